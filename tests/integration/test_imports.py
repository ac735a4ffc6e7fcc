"""Tools import lazily. A member imports everything before it serves, so no entry can pause or fail at an import."""

import http.client
import json
import os
import subprocess
import sys
from contextlib import closing

import pytest

from tests.import_export.newer_files import bitmap_payload
from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.support.ports import free_ports

pytestmark = pytest.mark.processes

ALL_LAZY = {"PYTHON_LAZY_IMPORTS": "all"}
REFUSAL = "Run Python without PYTHON_LAZY_IMPORTS=all"

AUDIT = """
import os, sys, threading

def record(event, arguments):
    if event == "import" and threading.current_thread() is threading.main_thread():
        os.write(1, f"imports {arguments[0]}\\n".encode())

sys.addaudithook(record)
"""

SCRIPT = "return cjson.encode({cmsgpack.unpack(cmsgpack.pack(redis.call('INCR', 'n'))), redis.sha1hex('a')})"
COMMANDS = [
    ("EVAL", SCRIPT, 0),
    ("FUNCTION", "LOAD", "#!lua name=own\nredis.register_function('f', function() return bit.tohex(1) end)"),
    ("FCALL", "f", 0),
    ("RESTORE", "bits", 0, bitmap_payload(2, [9])),
    ("JSON.SET", "doc:1", "$", '{"title": "caf\\u00e9s", "tags": ["a"], "vector": [1, 2]}'),
    *map(
        str.split,
        [
            "INFO everything",
            "COMMAND DOCS",
            "CONFIG GET *",
            "ACL SETUSER app on >secret +@all",
            "HSET h a 1",
            "XADD x * a 1",
            "GEOADD g 1 2 a",
            "PFADD p a",
            "DUMP x",
            'JSON.GET doc:1 $.tags[?(@=~"a")]',
            (
                "FT.CREATE docs ON JSON SCHEMA $.title AS title TEXT $.vector AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 2"
                " DISTANCE_METRIC L2"
            ),
            "FT.SEARCH docs café",
            "FT.AGGREGATE docs * APPLY timefmt(1) AS date GROUPBY 1 @date REDUCE COUNT 0",
            "SAVE",
        ],
    ),
    ("FT.SEARCH", "docs", "*=>[KNN 1 @v $v]", "PARAMS", 2, "v", "12345678", "DIALECT", 2),
]


def python(*arguments, **variables):
    return subprocess.run([sys.executable, *arguments], env=os.environ | variables, capture_output=True, text=True)


def answers(client, command):
    try:
        client(*command)
    except ReplyError as error:
        if not str(error).startswith("LOADING"):
            raise
        return False
    return True


def fetch(port, method, path, body=None, token=""):
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request(method, path, body, {"X-Raftkv-Token": token})
        answer = connection.getresponse()
        assert answer.status == 200, path
        return answer.read()


def test_the_event_loop_imports_nothing(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(AUDIT)
    [port] = free_ports(1)
    cluster = Cluster(tmp_path, 1, "--http-port", str(port))
    [member] = cluster
    member.env |= {"PYTHONPATH": str(tmp_path), "PYTHONHASHSEED": "random"}  # so that it is no fork of a template
    with cluster:
        wait_until("it listens", member.status)
        start = member.log_text()
        assert "imports raftkv.lua" in start
        assert [name for name in ("pyroaring", "cramjam") if f"imports {name}" in start] == []
        with cluster.wait_leader().client() as client:
            for command in COMMANDS:
                wait_until(command[0], lambda command=command: answers(client, command))
        token = json.loads(fetch(port, "POST", "/api/login", '{"password": ""}'))["token"]
        for path in ("/", "/metrics", "/readyz", "/api/state"):
            fetch(port, "GET", path, token=token)
        for path in ("/api/top-keys", "/api/backup"):
            fetch(port, "POST", path, "{}", token)
        assert [line for line in member.log_text().removeprefix(start).splitlines() if "imports " in line] == []


@pytest.mark.long
def test_nothing_replays_if_all_imports_are_lazy(tmp_path):
    cluster = Cluster(tmp_path, 1)
    [member] = cluster
    backup = str(tmp_path / "backup")
    with cluster:
        with cluster.wait_leader().client() as client:
            client("HSET", "h", "a", "1")
        for tool in (["status", f":{member.port}"], ["call", "--at", f":{member.port}", "PING"]):
            assert python("-m", "raftkv", *tool, **ALL_LAZY).returncode == 0
        assert python("-m", "raftkv", "backup", f":{member.port}", backup).returncode == 0
        member.kill()

        embedded = "import raftkv; raftkv.open_server()"
        server = "from raftkv.cli.redis_server.main import main; main()"
        new = tmp_path / "new"
        new.mkdir()
        for arguments in (
            ["-m", "raftkv", "serve", "--data", str(member.data), "--port", str(member.port)],
            ["-m", "raftkv", "restore", backup, "--data", new / "data"],
            ["-m", "raftkv", "export", new / "dump.rdb", "--backup", backup],
            ["-m", "raftkv", "check-code", str(member.data)],
            ["-c", server, "--dir", new, "--port", str(member.port)],
            ["-c", embedded],
        ):
            done = python(*arguments, **ALL_LAZY)
            assert (done.returncode, REFUSAL in done.stderr) == (1 if embedded in arguments else 2, True), done.stderr
            assert not any(new.iterdir())

        member.start()
        with cluster.wait_leader().client() as client:
            assert client("HGET", "h", "a") == b"1"


@pytest.mark.parametrize(
    ("code", "unneeded"),
    [
        ("import raftkv; raftkv.connect_sync", {"raftkv.settings", "raftkv.machine", "raftkv.server"}),
        ("from raftkv.cli.redis_server import main; main.translate, main.taking_over, main.app", {"typer"}),
    ],
    ids=["client", "raftkv-server"],
)
def test_a_program_imports_only_what_it_needs(code, unneeded):
    done = python("-c", f"{code}; import sys; print(*sys.modules)")
    assert (done.returncode, unneeded & set(done.stdout.split())) == (0, set()), done.stderr
