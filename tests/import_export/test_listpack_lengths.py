"""Elements whose lengths servers store differently in listpacks (`raftkv/redis/rdb/listpack.py`)."""

import shutil
import subprocess
from contextlib import closing
from functools import partial

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.redis.engine.versions import PORTABLE_LISTPACKS_SINCE
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb import listpack, type_numbers
from raftkv.redis.rdb.fields import encoded_string
from raftkv.redis.rdb.payload import with_footer
from tests.cli.redis_server.data.volume import Volume
from tests.import_export.files import rdb
from tests.redis_machine.casework import context
from tests.support import programs
from tests.support.forked import run_raftkv
from tests.support.server_programs import server_program

UNPADDED = {16_378: b"\x7f\xff", 2_097_146: b"\x7f\xff\xff"}
READS = {
    "list": ("LRANGE", 0, -1),
    "hash": ("HMGET", "long", "z"),
    "dated": ("HMGET", "long", "z"),
    "set": ("SORT", "ALPHA"),
    "zset": ("ZRANGE", 0, -1),
    "values": ("XRANGE", "-", "+"),
    "fields": ("XRANGE", "-", "+"),
}
STREAMS = ("values", "fields")
FLAGS = [word for name in ("hash-max-listpack-value", "zset-max-listpack-value") for word in (f"--{name}", 1 << 23)]


def execute(version, *commands):
    entry = context(1)
    entry.version = version
    return RedisMachine().handle_write(entry, list(commands))


@pytest.mark.parametrize("length", UNPADDED)
def test_only_new_entries_restore_both_forms(length):
    text = b"x" * length
    padded, unpadded = (
        [b"RESTORE", b"k", b"0", with_footer(b"\x12\x01\x02" + encoded_string(listpack.join([entry, b"\x07\x01"])))]
        for entry in (listpack.entry(text), b"\xf0" + length.to_bytes(4, "little") + text + UNPADDED[length])
    )
    for restore in (padded, unpadded):
        assert execute(PORTABLE_LISTPACKS_SINCE, restore, [b"LPOP", b"k", b"2"]) == [OK, [text, b"7"]]
    assert execute(PORTABLE_LISTPACKS_SINCE - 1, unpadded, padded) == [Error("ERR Bad data format"), OK]


def test_a_script_of_an_older_entry_gets_its_old_payload():
    commands = [b"RPUSH", b"k", b"x" * 16_378], [b"EVAL", b"return redis.call('DUMP', 'k'):byte(1)", b"0"]
    assert execute(PORTABLE_LISTPACKS_SINCE - 1, *commands) == [1, type_numbers.LIST_QUICKLIST_2]
    assert execute(PORTABLE_LISTPACKS_SINCE, *commands) == [1, type_numbers.LIST]


def fill(redis, length):
    """Return the names of the keys."""
    text = b"x" * length
    redis("RPUSH", f"list:{length}", "a", text, "z")
    redis("SADD", f"set:{length}", text, "z")
    redis("ZADD", f"zset:{length}", 1, text, 2, "z")
    for kind in ("hash", "dated"):
        redis("HSET", f"{kind}:{length}", text, 1, "long", text, "z", 2)
    if redis("COMMAND", "INFO", "HEXPIRE") != [None]:
        redis("HEXPIRE", f"dated:{length}", 90_000, "FIELDS", 1, "z")
    for kind, pair in zip(STREAMS, [("a", text), (text, "a")], strict=True):
        redis("XADD", f"{kind}:{length}", "1-1", *pair)
        redis("XADD", f"{kind}:{length}", "2-1", "z", 1)
    return [f"{kind}:{length}" for kind in READS]


def read(server, keys):
    return {key: server(name, key, *rest) for key in keys for name, *rest in [READS[key.partition(":")[0]]]}


def logged_by(server, action):
    before = server.output
    action()
    return server.output.removeprefix(before)


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.parametrize("length", [16_378, pytest.param(2_097_146, marks=pytest.mark.deep)])
@pytest.mark.parametrize(
    "name", ["redis-server", *(pytest.param(name, marks=pytest.mark.deep) for name in ("redis8", "valkey"))]
)
def test_every_type_goes_there_and_back(tmp_path, name, length):
    program = server_program(name, programs.directory().parent)
    with closing(Volume(tmp_path)) as volume:
        redis = volume.redis(*FLAGS, program=program).ready()
        if redis("CONFIG", "GET", "set-max-listpack-value"):
            redis("CONFIG", "SET", "set-max-listpack-value", 1 << 23)
        keys = [key for each in (length - 1, length, length + 1) for key in fill(redis, each)]
        streams = [f"{kind}:{length}" for kind in STREAMS]
        expected, payloads = read(redis, keys), {key: redis("DUMP", key) for key in keys}
        redis.stop()

        server = volume.server(*FLAGS).ready()
        assert read(server, keys) == expected
        for key in keys:
            server("RESTORE", key, 0, payloads[key], "REPLACE")
        assert read(server, keys) == expected
        code, printed = run_raftkv("export", tmp_path / "export.rdb", "--at", f":{server.port}")
        assert (code, (tmp_path / "export.rdb").exists()) == (1, True)
        copy = partial(subprocess.check_call, ["redis-cli", "-p", str(server.port), "--rdb", tmp_path / "copy.rdb"])
        for output in (printed, logged_by(server, copy)):
            assert [key for key in keys if key in output] == streams
            assert "XDEL of 1-1" in output
        assert "XDEL" not in logged_by(server, partial(server, "SAVE"))
        with closing(Volume(tmp_path / "saved")) as saved:
            shutil.copy(volume / "dump.rdb", saved.path)
            assert read(saved.redis(*FLAGS, program=program).ready(), keys) == expected
        assert "XDEL" not in logged_by(server, server.stop)
        redis = volume.redis(*FLAGS, "--save", "", program=program).ready()
        assert read(redis, keys) == expected
        redis.stop()

        server = volume.server(*FLAGS).ready()
        for key in streams:
            server("XDEL", key, "1-1")
            del expected[key][0]
        payloads = {key: server("DUMP", key) for key in keys if not (name == "valkey" and key.startswith("dated"))}
        assert "XDEL" not in server.stop().output

        redis = volume.redis(*FLAGS, program=program).ready()
        assert read(redis, keys) == expected
        for key, payload in payloads.items():
            redis("RESTORE", key, 0, payload, "REPLACE")
        assert read(redis, keys) == expected


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.parametrize(
    ("fields", "back", "code"),
    [
        ({b"redis-ver": b"8.6.3"}, b"\x00\xff\xff", 0),
        ({b"redis-ver": b"8.10.0"}, b"\x7f\xff", 0),
        ({b"redis-ver": b"7.2.4", b"valkey-ver": b"9.1.0"}, b"\x7f\xff", 0),
        ({}, b"\x00\xff\xff", 3),
    ],
)
def test_a_stop_writes_the_form_of_the_imported_file(tmp_path, fields, back, code):
    auxiliary = (b"\xfa" + encoded_string(name) + encoded_string(text) for name, text in fields.items())
    with closing(Volume(tmp_path)) as volume:
        (volume / "dump.rdb").write_bytes(rdb(10, *auxiliary))
        server = volume.server().ready()
        for entries in (1, 200):  # a large stream takes another way
            for _ in range(entries):
                server("XADD", entries, "*", "field", b"x" * 16_378)
        assert ("can crash" in server.stop(code).output) == bool(code)
        assert (volume / "dump.rdb").read_bytes().count(b"x" + back) == 201
        assert volume.server().ready()("XLEN", 200) == 200
