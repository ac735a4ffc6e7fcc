"""Load RDB files into a machine. A stand-in for the cluster executes each command at once."""

import gzip
import lzma
import struct
from pathlib import Path
from typing import cast

import pytest
import trio

from raftkv.commands.replies import Error
from raftkv.errors import InvalidRequest
from raftkv.import_export import values
from raftkv.import_export.carrier import Carrier
from raftkv.import_export.loading import EXISTS, EXPIRED, delete_half
from tests.import_export.files import key, rdb, store
from tests.redis_machine.casework import MachineClient
from tests.redis_machine.rdb import made
from tests.redis_machine.rdb.made import OLD_FORMS, length, listpack, payload, string, strings
from tests.redis_machine.rdb.test_streams import stream
from tests.support.carrier import MachineCarrier, load

LATE_MS = 9_999_999_999_999
WORD = payload(0, string(b"word"))


@pytest.mark.slow
@pytest.mark.parametrize("in_parts", [False, True], ids=["whole", "in parts"])
def test_values_of_all_versions(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_parts: bool) -> None:
    """The file gives the same keys as RESTORE. The large way gives the same content, if all values take it."""
    if in_parts:
        monkeypatch.setattr(values, "PART_BYTES", 2)
    payloads = {name.encode(): data for name, data in OLD_FORMS.items() if name != "a string with a footer in it"}
    carrier, expected = MachineCarrier(), MachineCarrier()
    report = load(carrier, store(tmp_path, rdb(9, *(key(name, data) for name, data in payloads.items()))))
    assert report.loaded.total() == len(payloads)
    assert report.is_complete
    assert any(step.position.half for step in carrier.steps) == in_parts
    for name, data in payloads.items():
        expected.call(0, "RESTORE", name, "0", data)
        commands = [["TYPE", name], ["LRANGE", name, "0", "-1"], ["SMEMBERS", name], ["HGETALL", name], ["GET", name]]
        commands.append(["ZRANGE", name, "0", "-1", "WITHSCORES"])
        if not in_parts:
            commands.append(["OBJECT", "ENCODING", name])
        for command in commands:
            assert str(carrier.call(0, *command)) == str(expected.call(0, *command)), command


def test_everything_that_is_no_value(tmp_path: Path) -> None:
    """Databases, times to live, and records that raftkv has no use for."""
    module_id = struct.pack(">BQ", 0x81, 0x1234567890ABC400)
    module_fields = b"\x02\x05\x04" + bytes(8) + b"\x03" + bytes(4) + b"\x05" + string(b"text") + b"\x00"
    content = rdb(
        11,
        b"\xfa" + string(b"redis-ver") + string(b"7.2.4"),
        b"\xfa" + string(b"lua") + string(b"return 1"),
        b"\xf7" + module_id + b"\x02\x01" + module_fields,
        b"\xf5" + string(b"#!lua name=lib\nredis.register_function('f', function() return 1 end)"),
        b"\xfe\x00\xfb\x05\x02",
        b"\xf4\x01\x02\x03",
        b"\xfc" + struct.pack("<q", LATE_MS) + b"\xf9\x07" + key(b"ms", WORD),
        b"\xfd" + struct.pack("<i", 2**31 - 1) + b"\xf8\x09" + key(b"s", WORD),
        b"\xfc" + struct.pack("<q", 5) + key(b"over", WORD),
        key(b"lasting", WORD),
        b"\x07" + string(b"module") + module_id + module_fields,
        b"\xfe\x05",
        key(b"small set", payload(20, string(listpack(b"\x01\x01", b"\x82ab\x03")))),
    )
    carrier = MachineCarrier()
    report = load(carrier, store(tmp_path, content))
    assert report.loaded == {"string": 3, "set": 1, "function library": 1, "script": 1}
    assert report.samples.pop(EXPIRED) == [b"over"]
    [reason] = report.samples
    assert reason.startswith("value of the module type ")
    assert not report.is_complete
    assert carrier.call(0, "PEXPIRETIME", "ms") == LATE_MS
    assert carrier.call(0, "EXPIRETIME", "s") == 2**31 - 1
    assert carrier.call(0, "TTL", "lasting") == -1
    assert carrier.call(5, "SMISMEMBER", "small set", "1", "ab", "2") == [1, 1, 0]
    assert carrier.call(0, "FCALL", "f", "0") == 1


def member_times(times: dict[bytes, bytes]) -> bytes:
    """Return the fields that KeyDB writes behind a key."""
    fields = [(b"keydb-subexpire-key", member, b"keydb-subexpire-when", date) for member, date in times.items()]
    return b"".join(b"\xfa%b%b\xfa%b%b" % tuple(map(string, each)) for each in fields)


def test_times_to_live_that_raftkv_cannot_have_are_named(tmp_path: Path) -> None:
    members = key(b"set", payload(2, strings(b"a", b"b"))) + member_times({b"a": b"%d" % LATE_MS})
    fields = b"\x16" + string(b"hash") + length(1) + string(b"f") + string(b"1") + struct.pack("<q", 2**50)
    report = load(MachineCarrier(), store(tmp_path, rdb(80, members, fields)))
    assert (report.loaded, report.is_complete) == ({"set": 1, "hash": 1}, False)
    assert report.samples == {
        "times to live of the members of a set: they never expire": [b"set"],
        "times to live of fields beyond the year 4199: they end in that year": [b"hash"],
    }


@pytest.mark.parametrize(
    ("version", "record"),
    [
        (80, b"\xf3" + string(b"job") + length(2) + length(0) + length(5) + length(16383) * 2),
        (13, b"\xf3" + length(1) + b"name" + b"\x02\x07\x05" + string(b"text") + b"\0"),
        (12, b"\x6b" + length(92)),
    ],
    ids=["slots that Valkey imports", "metadata of a module", "memory in Redis Enterprise"],
)
def test_records_of_other_writers(tmp_path: Path, version: int, record: bytes) -> None:
    report = load(MachineCarrier(), store(tmp_path, rdb(version, record, key(b"a", WORD), record, key(b"b", WORD))))
    assert (report.loaded, report.skipped) == ({"string": 2}, {})


@pytest.mark.parametrize("behind", [b"", b"5d1f0e57" * 5], ids=["alone", "with a mark"])
@pytest.mark.parametrize(
    "record",
    [b"\xf6\x01x", b"\x63\xc9", b"\x01\x01k\x3f", b"\x00\x01k\x01v\xff\x00", b"\x19\x01k" + bytes(8) + b"\x01x"],
    ids=["unknown kind", "no name", "too long", "too short", "wrong inside"],
)
def test_a_file_with_a_right_checksum_is_not_damaged(tmp_path: Path, record: bytes, behind: bytes) -> None:
    report = load(MachineCarrier(), store(tmp_path, rdb(12, key(b"a", WORD), record) + behind))
    [reason] = report.skipped
    assert f"of the type {record[0]} " in reason
    assert "damaged" not in reason
    assert report.loaded["string"]
    assert not report.is_complete


@pytest.mark.parametrize("in_parts", [False, True], ids=["whole", "in parts"])
def test_hashes_whose_fields_expire(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_parts: bool) -> None:
    """The type 22 of Valkey is not that of Redis. The cluster gets neither, so it needs no new version for them."""
    if in_parts:
        monkeypatch.setattr(values, "PART_BYTES", 2)
    one, two, ended = (string(field) + string(b"1") for field in (b"f", b"g", b"ended"))
    first, date = (5).to_bytes(8, "little"), LATE_MS.to_bytes(8, "little")
    late = b"\x81" + (1 + LATE_MS - 5).to_bytes(8, "big")
    small = listpack(b"\x81f\x02", b"\x01\x01", b"\xf4" + date + b"\x09", b"\x81g\x02", b"\x01\x01", b"\x00\x01")
    content = rdb(
        12,
        b"\x18" + string(b"large") + first + length(3) + b"\0" + two + late + one + b"\x01" + ended,
        b"\x19" + string(b"small") + date + string(small),
        b"\x16" + string(b"large candidate") + length(3) + b"\x81" + date[::-1] + one + b"\0" + two + b"\5" + ended,
        b"\x17" + string(b"small candidate") + string(small),
    )
    of_valkey = rdb(
        80,
        b"\x16" + string(b"of Valkey") + length(3) + one + date + two + b"\xff" * 8 + ended + first,
        b"\x16" + string(b"gone") + length(1) + ended + first,
    )
    times = {b"ended": b"5", b"f": b"%d" % LATE_MS}
    of_keydb = rdb(9, b"\x04" + string(b"of KeyDB") + length(3) + one + two + ended + member_times(times))
    carrier = MachineCarrier()
    for each in (content, of_valkey, of_keydb):
        assert load(carrier, store(tmp_path, each)).is_complete
    assert carrier.call(0, "DBSIZE") == 6
    assert not [step for step in carrier.steps if step.args[0] == b"RESTORE" and step.args[3][0] in (22, 23)]
    for name in ("large", "small", "large candidate", "small candidate", "of Valkey", "of KeyDB"):
        assert carrier.call(0, "HGETALL", name) == {b"f": b"1", b"g": b"1"}
        assert carrier.call(0, "HPEXPIRETIME", name, "FIELDS", 2, "f", "g") == [LATE_MS, -1]


@pytest.mark.parametrize("in_parts", [False, True], ids=["whole", "in parts"])
@pytest.mark.parametrize("type_number", [26, 27])
def test_streams_of_newer_versions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_parts: bool, type_number: int
) -> None:
    if in_parts:
        monkeypatch.setattr(values, "PART_BYTES", 2)
    carrier, expected, whole = MachineCarrier(), MachineCarrier(), stream(type_number)
    report = load(carrier, store(tmp_path, rdb(14, key(b"s", whole), key(b"a", WORD))))
    assert report.loaded == {"stream": 1, "string": 1}
    expected.call(0, "RESTORE", "s", "0", whole)
    for command in (["XRANGE", "s", "-", "+"], ["XPENDING", "s", "g"]):
        assert carrier.call(0, *command) == expected.call(0, *command)


def test_files_of_redis_8_and_valkey_9(tmp_path: Path) -> None:
    """A type that raftkv does not have does not spoil the rest."""
    numbers = b"\x05\x01" + bytes(8) + b"\x06\x02" + bytes(8)
    array = key(b"array", payload(28, b"\x04\x01\x02\x00\x03" + string(b"x") + numbers + b"\x09\x00" + string(b"y")))
    report = load(MachineCarrier(), store(tmp_path, rdb(14, array, key(b"a", WORD))))
    assert (report.loaded, report.samples) == ({"string": 1}, {"value of the type array": [b"array"]})
    assert load(MachineCarrier(), store(tmp_path, rdb(80, key(b"a", WORD)))).loaded == {"string": 1}


def test_keys_that_exist(tmp_path: Path) -> None:
    content = rdb(
        10,
        key(b"a", WORD),
        key(b"s", payload(2, strings(b"1", b"2"))),
        key(b"long", payload(0, string(b"x" * 300_000))),
    )
    path, carrier = store(tmp_path, content), MachineCarrier()
    for name in ("a", "s", "long"):
        carrier.call(0, "SET", name, "old")
    assert load(carrier, path).skipped == {EXISTS: 3}
    assert carrier.call(0, "MGET", "a", "s", "long") == [b"old"] * 3
    assert load(carrier, path, replace=True).loaded == {"string": 2, "set": 1}
    assert carrier.call(0, "STRLEN", "long") == 300_000
    assert carrier.call(0, "SCARD", "s") == 2


@pytest.mark.long
def test_a_half_key_is_deleted(tmp_path: Path) -> None:
    """The import dies within a long value. The next one begins by deleting what is there of it."""
    many = payload(1, strings(*(b"element %d" % number for number in range(60_000))))
    path, carrier = store(tmp_path, rdb(10, key(b"long", many))), MachineCarrier()
    load(carrier, path)
    halves = [step.position for step in carrier.steps if step.position.half]
    assert len(halves) > 2
    assert carrier.steps[-1].position.half is None
    assert carrier.call(0, "LLEN", "long") == 60_000
    carrier.call(0, "RPUSH", halves[-1].half[1], "element 0")
    trio.run(delete_half, cast(Carrier, carrier), halves[-1])
    assert carrier.call(0, "KEYS", "*") == [b"long"]


@pytest.mark.long
def test_a_large_stream(tmp_path: Path) -> None:
    """It comes in parts, with its groups."""
    source, carrier = MachineClient(), MachineCarrier()
    for number in range(1, 4000):
        source.call(b"XADD", b"st", b"%d-1" % number, b"field", b"x" * 80, b"other" if number % 7 else b"more", b"1")
    source.call(b"XGROUP", b"CREATE", b"st", b"g", b"0")
    source.call(b"XREADGROUP", b"GROUP", b"g", b"me", b"COUNT", b"5", b"STREAMS", b"st", b">")
    source.call(b"XGROUP", b"CREATE", b"st", b"unread", b"$")
    source.call(b"XDEL", b"st", b"3999-1")
    load(carrier, store(tmp_path, rdb(10, key(b"st", source.call(b"DUMP", b"st")))))
    assert any(step.position.half for step in carrier.steps)
    assert carrier.call(0, "DUMP", "st") == source.call(b"DUMP", b"st")


def released_ids(carrier: MachineCarrier) -> list[int]:
    """Return the times of the IDs that XNACK has released in the group g, in this order."""
    group = carrier.client.machine.keyspace.databases[0].values[b"s"].groups[b"g"]
    return [entry_id >> 64 for entry_id, _ in group.without_consumer()]


@pytest.mark.parametrize(
    "removal", ["XTRIM s MINID 3", "XTRIM s MAXLEN 0", "XDEL s 2 6", "XDEL s 3 4", "XTRIM s MAXLEN 0; XSETID s 2"]
)
def test_a_stream_in_parts_keeps_pending_entries_without_messages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, removal: str
) -> None:
    monkeypatch.setattr(values, "PART_BYTES", 2)
    source, carrier = MachineClient(), MachineCarrier()
    lines = [f"XADD s {number} field value" for number in range(1, 7)]
    for group in "gh":
        lines += [f"XGROUP CREATE s {group} 0", f"XREADGROUP GROUP {group} me STREAMS s >"]
    lines += [f"XNACK s g FAIL IDS 1 {number}" for number in (5, 2, 4, 1)]
    for line in (*lines, *removal.split("; ")):
        assert not isinstance(source.call(*line.encode().split()), Error)
    whole = source.call(b"DUMP", b"s")
    assert load(carrier, store(tmp_path, rdb(14, key(b"s", whole)))).is_complete
    expected = MachineCarrier()
    expected.call(0, "RESTORE", "s", "0", whole)
    assert carrier.call(0, "XINFO", "STREAM", "s", "FULL") == expected.call(0, "XINFO", "STREAM", "s", "FULL")
    assert released_ids(carrier) == released_ids(expected) == [5, 2, 4, 1]


def test_a_type_that_nobody_knows(tmp_path: Path) -> None:
    """A server of the future writes it. Nobody can tell where its value ends."""
    content = rdb(99, key(b"a", WORD), key(b"new", payload(99, string(b"x"))), key(b"b", WORD))
    report = load(MachineCarrier(), store(tmp_path, content))
    assert report.loaded == {"string": 1}
    [[reason, names]] = report.samples.items()
    assert (reason.startswith("value of the unknown type 99, and all keys behind it"), names) == (True, [b"new"])
    assert not report.is_complete


MARK = b"5d1f0e57cd0e85de1e5a1f5e0b1d3c1a2b3c4d5e"


@pytest.mark.parametrize("behind", [b"\n", MARK, b"*1\r\n$4\r\nPING\r\n"], ids=["line end", "mark", "command"])
@pytest.mark.parametrize("has_checksum", [False, True])
def test_bytes_behind_the_end(tmp_path: Path, behind: bytes, has_checksum: bool) -> None:
    """redis-cli leaves some there, for example the mark with which a server ends a copy. Redis ignores them."""
    content = rdb(10, key(b"a", WORD), key(b"b", WORD))
    whole = content if has_checksum else content[:-8] + bytes(8)
    assert load(MachineCarrier(), store(tmp_path, whole + behind)).loaded == {"string": 2}
    with pytest.raises(InvalidRequest, match="its checksum is wrong"):
        load(MachineCarrier(), store(tmp_path, content.replace(b"word", b"work", 1) + behind))


DAMAGED = {
    "no RDB file": b"hello world",
    "its end is missing": rdb(10, key(b"a", WORD))[:-9],
    "its checksum is wrong": rdb(10, key(b"a", WORD)).replace(b"word", b"work"),
    "is empty": b"",
    "unknown kind 246": b"REDIS0004\xf6",
    "incomplete: its end is missing": b"REDIS0004\x00\x01a\x05abc",
    "unknown type 99: its server is newer": rdb(99, key(b"a", payload(99, string(b"x")))) + b"?",
    "compressed with gzip. Unpack it first: gunzip ": gzip.compress(rdb(10)),
    "compressed with xz. Unpack it first: unxz ": lzma.compress(rdb(10)),
    "a tar archive": b"dump.rdb".ljust(257, b"\0") + b"ustar",
    "a text file, and no RDB file": b"port 6379\n",
    "unknown form of a string": b"REDIS0004\x01\x01a\x01\xc9",
}


@pytest.mark.parametrize("problem", DAMAGED)
def test_damaged_files(tmp_path: Path, problem: str) -> None:
    with pytest.raises(InvalidRequest, match=problem):
        load(MachineCarrier(), store(tmp_path, DAMAGED[problem]))


@pytest.mark.parametrize("name", made.REFUSED | made.FATAL_TO_REDIS)
def test_bad_values_are_refused_by_the_cluster(tmp_path: Path, name: str) -> None:
    """The reader only looks for the end of a value. It either notices the error, or sends the value as it is."""
    content = rdb(9, key(b"a", (made.REFUSED | made.FATAL_TO_REDIS)[name]), key(b"b", WORD))
    try:
        report = load(MachineCarrier(), store(tmp_path, content))
    except InvalidRequest:
        return
    assert not report.is_complete
