"""The limits of JSON. ``python -m tests.documents.test_limits`` prints the CPU time of extreme input."""

import resource
import subprocess
import sys
import time
from pathlib import Path

import pytest

from raftkv.errors import CommandError
from raftkv.machine.interface import DEFERRED
from raftkv.testing import Harness
from tests.support.allocations import traced_memory
from tests.support.limits import lower_transaction_limits

MB = 1 << 20


def array(item, count):
    return b"[" + (item + b",") * (count - 1) + item + b"]"


def string(length):
    return b'"' + b"x" * length + b'"'


def nested(depth, inner=b""):
    return b"[" * depth + inner + b"]" * depth


@pytest.mark.parametrize(
    ("setting", "largest", "too_large", "limit"),
    [
        ("json-values-max 5", b'[[ ],{"a,[":"\\\\"},"\\",{"]', b"[[1],[2],3]", "5 values"),
        ("json-values-max 3", b"[[%b]]" % string(200_000), b"[[%b],1]" % string(200_000), "3 values"),
        ("json-bytes-max 20", b"[%b]" % string(16), b"[%b]" % string(17), "20 bytes"),
    ],
    ids=["values", "values with a long string", "bytes"],
)
def test_the_exact_limit_applies_to_input_and_to_edits(make_cluster, setting, largest, too_large, limit):
    client = make_cluster().connect()
    client.ask(f"CONFIG SET {setting}")
    assert client.call(b"JSON.SET", b"k", b"$", largest).text == "OK"
    assert limit in client.call(b"JSON.SET", b"k", b"$", too_large).text
    assert limit in client.ask("JSON.ARRAPPEND k $ 1").text


def test_the_deepest_document_works_in_the_deepest_script():
    harness, deepest = Harness(), b'{"a":' * 128 + b"1" + b"}" * 128
    script = """local function descend()
        if not pcall(descend) then redis.call('JSON.MERGE', 'k', '$', ARGV[1]) end
    end
    descend()"""
    harness.call("JSON.SET", "k", "$", "{}")
    harness.call("EVAL", script, 0, deepest)
    assert harness.call("JSON.GET", "k", "SPACE", "") == deepest
    for path, text in (("$", nested(129)), ("$.a", deepest)):
        with pytest.raises(CommandError, match="128 levels"):
            harness.call("JSON.SET", "k", path, text)


def test_an_entry_defers_edits_by_the_size_of_the_document():
    harness = Harness()
    harness.call("JSON.SET", "k", "$", b"[true,%b]" % string(MB))
    replies = harness._write([[b"JSON.TOGGLE", b"k", b"$[0]"]] * 100)
    assert 90 < replies.count(DEFERRED) < 100


def test_a_transaction_of_too_many_large_edits_is_refused_whole(make_cluster, monkeypatch):
    lower_transaction_limits(monkeypatch)
    client = make_cluster().connect()
    client.ask("""EVAL redis.call('JSON.SET','k','$','[0,"'..('x'):rep(1e6)..'"]') 0""")
    assert "too much work" in client.pipeline("MULTI", *["JSON.NUMINCRBY k [0] 1"] * 100, "EXEC")[-1].text
    assert client.ask("JSON.GET k [0]") == b"0"


def test_a_document_holds_no_spare_memory():
    harness, text = Harness(), string(100_000)
    harness.call("JSON.SET", "first", "$", text)
    with traced_memory() as traced:
        harness.call("JSON.SET", "k", "$", text)
        assert traced()[0] < 1.3 * len(text)


def extreme_input():
    """Yield (document, command, the limit that refuses it)."""
    yield b"1", ["SET", "$", string(16 * MB)], "json-bytes-max"
    yield b"1", ["SET", "$", array(b"[]", 5 * MB)], "json-values-max"
    yield b"1", ["SET", "$", array(b'"ab"', 3 * MB)], "json-values-max"
    yield b"1", ["SET", "$", b"[]" * 8 * MB], "invalid JSON"
    yield b"1", ["SET", "$", nested(400_000)], "128 levels"
    yield b"1", ["GET", "$" + ".a" * MB], "4096 bytes"
    yield b"1", ["GET", "$" + "[?(@" * 1000], "16 levels"
    yield array(b"1", 10_000), ["SET", "$[*]", string(MB)], "json-bytes-max"
    yield array(b'""', 10_000), ["STRAPPEND", "$[*]", string(MB)], "json-bytes-max"
    yield array(b"[]", 10_000), ["ARRAPPEND", "$[*]", *["1"] * 1000], "json-values-max"
    yield array(b"{}", 10_000), ["MERGE", "$[*]", b'{"a":' * 100 + b"1" + b"}" * 100], "json-values-max"
    yield nested(100), ["DEL", "$" + "..*" * 10], "200000 steps"
    yield array(b"1", 10_000), ["DEL", "$[?($==$)]"], "200000 steps"
    yield nested(100, string(8 * MB)), ["GET", "$..*"], "64 MiB"
    yield nested(100), ["GET", "INDENT", " " * MB], "64 MiB"
    yield nested(1, string(8 * MB)), ["STRLEN", b"$" + array(b"0", 2000)], "too much work"
    yield string(MB), ["MGET", *["k"] * 10_000, "$.a"], "too much work"
    yield b"[1,%b]" % string(MB), ["MSET", "[0]", 2, *["k", "[0]", 2] * 10_000], "too much work"


def main():
    harness = Harness()
    used_bytes = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
    resource.setrlimit(resource.RLIMIT_AS, (used_bytes + 200 * MB,) * 2)
    for document, (name, *arguments), limit in extreme_input():
        harness.call("JSON.SET", "k", "$", document)
        began_s = time.process_time()
        with pytest.raises(CommandError, match=limit):
            harness.call(f"JSON.{name}", "k", *arguments)
        took_s = time.process_time() - began_s
        print(f"{took_s:6.3f} s  {name}: {limit}")
        assert took_s < 3
        assert harness.call("JSON.GET", "k") == document


@pytest.mark.long
def test_extreme_input_is_refused_quickly_under_a_memory_cap():
    done = subprocess.run([sys.executable, "-m", __name__], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr


if __name__ == "__main__":
    main()
