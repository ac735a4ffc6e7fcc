"""Input past each limit is refused with an error that names the limit, in a process with little memory."""

import resource
import subprocess
import sys
from itertools import count
from pathlib import Path

import pytest

from raftkv import ClientHandle
from raftkv.errors import CommandError
from raftkv.extensions.search import model
from raftkv.extensions.search.aggregation import values
from raftkv.testing import Harness, procedure_host

SPARE_MEMORY_BYTES = 300 << 20
CPU_SECONDS_MAX = 60


def repeated(template, times):
    return " ".join(template.format(number) for number in range(times)).split()


def excesses():
    create, search, aggregate = ["FT.CREATE", "x"], ["FT.SEARCH", "i", "*"], ["FT.AGGREGATE", "i", "*"]
    return [
        (["FT.CREATE", "x" * 1025, "SCHEMA", "a", "TAG"], "1024 bytes"),
        ([*create, "SCHEMA", *repeated("f{} TAG", 1025)], "1024 fields"),
        (["FT.ALTER", "i", "SCHEMA", "ADD", *repeated("f{} TAG", 1024)], "1024 fields"),
        ([*create, "SCHEMA", "f" * 10**6, "TAG"], "262144 bytes"),
        ([*create, "SCHEMA", "v", "VECTOR", "FLAT", 2, "DIM", 32769], "to 32768"),
        ([*create, "PREFIX", 10**12], "to 1024"),
        ([*search, *["VERBATIM"] * 20_001], "20000 arguments"),
        ([*search, "LIMIT", 1, 10**6], "1000000"),
        ([*search, "LIMIT", 0, "9" * 10**6], "1000000"),
        ([*search, "RETURN", 1025, *repeated("f{}", 1025)], "1024 fields"),
        ([*search, "RETURN", 3000, *repeated("large AS f{}", 1000)], "32 MiB"),
        ([*search, *repeated("FILTER n 0 {}", 129)], "128 FILTER"),
        ([*aggregate, *repeated("FILTER {}", 33)], "32 stages"),
        ([*aggregate, "FILTER", "(" * 5000], "128 levels"),
        ([*aggregate, "FILTER", "2^" * 4000], "128 levels"),
        ([*aggregate, "FILTER", "1+" * 50_000], "10000 tokens"),
        ([*aggregate, *["FILTER", "1+" * 4000 + "1"] * 32], "10000 tokens"),
        ([*aggregate, "FILTER", "'" * 10**6], "131072 bytes"),
        ([*aggregate, "SORTBY", 9, *["@n"] * 9], "8 properties"),
        ([*aggregate, "GROUPBY", 0, *repeated("REDUCE COUNT 0 AS c{}", 129)], "128 properties"),
        ([*aggregate, "LOAD", "*", "APPLY", "split(@large)"], "1000 items"),
        ([*aggregate, "LOAD", "*", "APPLY", "+".join(["strlen(upper(@large))"] * 1000)], "`large` can have at most"),
        ([*aggregate, "LOAD", "*", "GROUPBY", 0, *repeated("REDUCE TOLIST 1 large AS c{}", 128)], "128 MiB"),
        (
            [
                *aggregate,
                "TIMEOUT",
                0,
                "LOAD",
                "*",
                *repeated("APPLY split(@list) AS l{}", 20),
                "GROUPBY",
                20,
                *repeated("@l{}", 20),
            ],
            "128 MiB",
        ),
    ]


def numbered(documents):
    harness = Harness()
    harness.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
    for number in range(documents):
        harness.call("HSET", number, "n", number)
    harness.call("FT.SEARCH", "i", "*")
    return harness


def refuse_all():
    harness = numbered(1)
    harness.call("HSET", 0, "large", "a," * 10**6, "list", "a,b,c,d")
    used_bytes = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
    resource.setrlimit(resource.RLIMIT_AS, (used_bytes + SPARE_MEMORY_BYTES,) * 2)
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_SECONDS_MAX,) * 2)
    for command, limit in excesses():
        with pytest.raises(CommandError, match=limit):
            harness.call(*command)
    assert harness.call("FT._LIST") == [b"i"]


@pytest.mark.long
def test_input_past_each_limit_is_refused_under_a_memory_cap():
    subprocess.run([sys.executable, "-m", __name__], cwd=Path(__file__).parents[3], check=True)


def test_a_hash_with_too_many_fields_is_refused_unless_fields_are_named():
    harness = numbered(1)
    for start in range(1, 10_000, 5000):
        harness.call("HSET", 0, *(word for field in range(start, min(start + 5000, 10_000)) for word in (field, "x")))
    assert len(harness.call("FT.SEARCH", "i", "*")[b"results"][0][b"extra_attributes"]) == 10_000
    harness.call("HSET", 0, "one more", "x")
    for command in (["FT.SEARCH", "i", "*"], ["FT.AGGREGATE", "i", "*", "LOAD", "*"]):
        with pytest.raises(CommandError, match="10000 fields"):
            harness.call(*command)
    assert harness.call("FT.SEARCH", "i", "*", "RETURN", 1, "n")[b"results"][0][b"extra_attributes"] == {b"n": b"0"}


def test_a_sort_with_a_limit_keeps_only_its_best_rows(monkeypatch):
    monkeypatch.setattr(values, "MEMORY_BYTES_MAX", 10_000)
    harness, command = numbered(500), ["FT.AGGREGATE", "i", "*", "SORTBY", 2, "@n", "DESC"]
    assert harness.call(*command, "LIMIT", 2, 1)[b"results"][0][b"extra_attributes"] == {b"n": b"497"}
    with pytest.raises(CommandError, match="give SORTBY a MAX"):
        harness.call(*command)


def test_the_timeout_covers_the_stages(monkeypatch):
    harness, ticks = numbered(500), count()
    monkeypatch.setattr(ClientHandle, "now_ms", property(lambda _: next(ticks)))
    with pytest.raises(CommandError, match="Timeout limit was reached after 200 ms"):
        harness.call("FT.AGGREGATE", "i", "*", "FILTER", "1||" * 500 + "1", "TIMEOUT", 200)


def test_a_long_list_in_one_row_is_converted_in_slices(monkeypatch):
    harness, slices, resume = numbered(1), [], procedure_host.resume
    harness.call("HSET", 0, "list", "a," * 999)
    monkeypatch.setattr(procedure_host, "resume", lambda *arguments: slices.append(None) or resume(*arguments))
    harness.call("FT.AGGREGATE", "i", "*", "LOAD", "*", *repeated("APPLY split(@list) AS l{}", 20))
    assert len(slices) > 20


@pytest.mark.parametrize("command", [["FT.SEARCH", "i", "*"], ["FT.AGGREGATE", "i", "*", "LOAD", "*"]])
def test_hits_with_many_fields_are_decoded_in_separate_slices(monkeypatch, command):
    harness, events = numbered(8), []
    for key in range(8):
        harness.call("HSET", key, *repeated("f{} value", 2000))
    resume, decode = procedure_host.resume, model._decode_page
    monkeypatch.setattr(procedure_host, "resume", lambda *arguments: events.append("|") or resume(*arguments))
    monkeypatch.setattr(model, "_decode_page", lambda page: events.extend("h" * len(decode(page))) or decode(page))
    harness.call(*command)
    assert events.count("h") == 8
    assert "hhh" not in "".join(events)


if __name__ == "__main__":
    refuse_all()
