"""The commands DUMP and RESTORE. rdb/test_with_redis.py compares the bytes with those of a real server."""

import pytest

from raftkv.commands.replies import OK, Error, SetReply
from raftkv.redis.engine.values import Collection, Packed
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb import fields
from tests.redis_machine.casework import (
    NOT_INTEGER,
    START_MS,
    SYNTAX,
    Case,
    MachineClient,
    Near,
    Steps,
    arity,
    cases,
    context,
    error,
    run_on_machine,
)
from tests.redis_machine.rdb.made import (
    FATAL_TO_REDIS,
    OLD_FORMS,
    REFUSED,
    REFUSED_IF_CHECKED,
    listpack,
    payload,
    resealed,
    string,
)

BUSY = Error("BUSYKEY Target key name already exists.")
BAD = error("Bad data format")
WRONG_FOOTER = error("DUMP payload version or checksum are wrong")
ONE = payload(0, b"\xc0\x01")


def quoted(data: bytes) -> str:
    return '"' + "".join(f"\\x{byte:02x}" for byte in data) + '"'


def _restore(name: str, whole: bytes, *rest: str) -> str:
    return " ".join(["RESTORE", name, "0", quoted(whole), *rest])


_TABLE: dict[str, Steps] = {
    "DUMP": [
        ("DUMP a", None),
        ("SET a 1", OK),
        ("DUMP a", ONE),
        ("SET a hello", OK),
        ("DUMP a", payload(0, b"\x05hello")),
        ("RPUSH l 1 two", 2),
        ("DUMP l", payload(18, b"\x01\x02\x0e\x0e\0\0\0\2\0\x01\x01\x83two\x04\xff")),
        ("SADD s 5 3", 2),
        ("DUMP s", payload(11, b"\x0c\2\0\0\0\2\0\0\0\3\0\5\0")),
        ("HSET h f v", 1),
        ("DUMP h", payload(16, b"\x0d\x0d\0\0\0\2\0\x81f\x02\x81v\x02\xff")),
        ("ZADD z 1.5 m", 1),
        ("DUMP z", payload(17, b"\x0f\x0f\0\0\0\2\0\x81m\x02\x831.5\x04\xff")),
        ("DUMP", arity("dump")),
        ("DUMP a b", arity("dump")),
    ],
    "DUMP of a hash keeps a field's place when its value changes": [
        ("HSET h f 1 g 2", 2),
        ("HSET h f 3", 0),
        ("DUMP h", payload(16, b"\x11\x11\0\0\0\4\0\x81f\x02\x03\x01\x81g\x02\x02\x01\xff")),
    ],
    "RESTORE": [
        (_restore("a", ONE), OK),
        ("GET a", b"1"),
        ("TTL a", -1),
        (_restore("a", ONE), BUSY),
        ("RPUSH a x", Error("WRONGTYPE Operation against a key holding the wrong kind of value")),
        (_restore("a", payload(18, b"\x01\x02\x0e\x0e\0\0\0\2\0\x01\x01\x83two\x04\xff"), "replace"), OK),
        ("LRANGE a 0 -1", [b"1", b"two"]),
        ("RESTORE a 0", arity("restore")),
    ],
    "RESTORE with a TTL": [
        (f"RESTORE a 100000 {quoted(ONE)}", OK),
        ("PTTL a", Near(100_000)),
        (f"RESTORE a 9999999999999 {quoted(ONE)} ABSTTL REPLACE", OK),
        ("PEXPIRETIME a", 9_999_999_999_999),
        (_restore("a", ONE, "REPLACE"), OK),
        ("PTTL a", -1),
        (f"RESTORE a 0 {quoted(ONE)} ABSTTL REPLACE", OK),
        ("PTTL a", -1),
    ],
    "RESTORE with a TTL that has passed": [
        (f"RESTORE a 1 {quoted(ONE)} ABSTTL", OK),
        ("EXISTS a", 0),
        ("SET a 5", OK),
        (f"RESTORE a 1 {quoted(ONE)} ABSTTL", BUSY),
        (f"RESTORE a 1 {quoted(ONE)} ABSTTL REPLACE", OK),
        ("EXISTS a", 0),
    ],
    "RESTORE with a TTL that overflows": [
        ("@only redis8", None),
        ("SET a 5", OK),
        (f"RESTORE a 9223372036854775807 {quoted(ONE)} REPLACE", error("invalid expire time in 'restore' command")),
        ("GET a", b"5"),
    ],
    "RESTORE with options": [
        (_restore("a", ONE, "IDLETIME 1000"), OK),
        (_restore("a", ONE, "FREQ 255", "REPLACE"), OK),
        (_restore("a", ONE, "freq 0", "FREQ 1", "Replace"), OK),
        (_restore("a", ONE, "FREQ 256"), error("Invalid FREQ value, must be >= 0 and <= 255")),
        (_restore("a", ONE, "FREQ x"), NOT_INTEGER),
        (_restore("a", ONE, "IDLETIME -1"), error("Invalid IDLETIME value, must be >= 0")),
        (_restore("a", ONE, "IDLETIME 1", "FREQ x"), SYNTAX),
        (_restore("a", ONE, "IDLETIME"), SYNTAX),
        (_restore("a", ONE, "KEEPTTL"), SYNTAX),
    ],
    "the order of RESTORE's checks": [
        ("SET a 1", OK),
        ("RESTORE a x bad foo", SYNTAX),
        ("RESTORE a x bad", BUSY),
        ("RESTORE a x bad REPLACE", NOT_INTEGER),
        ("RESTORE a -1 bad REPLACE", error("Invalid TTL value, must be >= 0")),
        ("RESTORE a 1 bad REPLACE", WRONG_FOOTER),
        (f"RESTORE a 1 {quoted(REFUSED['an empty list'])} ABSTTL REPLACE", BAD),
        ("GET a", b"1"),
    ],
    "footers": [
        (_restore("a", ONE[:-1]), WRONG_FOOTER),
        (_restore("a", ONE + b"x"), WRONG_FOOTER),
        (_restore("a", b"\0" + ONE[1:-2] + b"\0" + ONE[-1:]), WRONG_FOOTER),
        (_restore("b", payload(0, b"\xc0\x01behind")), OK),
        ("GET b", b"1"),
        ('RESTORE c 0 ""', WRONG_FOOTER),
    ],
    "a footer with version 0": [
        ("@only redis7 redis8", None),
        (_restore("a", payload(0, b"\xc0\x01", version=0)), OK),
        ("GET a", b"1"),
    ],
    "old forms": [step for name, whole in OLD_FORMS.items() for step in ((_restore("a", whole, "REPLACE"), OK),)],
    "refused forms": [(_restore("a", whole), BAD) for whole in REFUSED.values()],
}
CASES = cases(_TABLE)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_case(case: Case) -> None:
    run_on_machine(case)


@pytest.fixture
def client() -> MachineClient:
    return MachineClient()


@pytest.mark.parametrize("name", REFUSED_IF_CHECKED)
def test_payloads_that_redis_does_not_always_check(client: MachineClient, name: str) -> None:
    assert client.call(b"RESTORE", b"a", b"0", REFUSED_IF_CHECKED[name]) == BAD


@pytest.mark.parametrize(
    ("fill", "expected"),
    [
        (["SADD", *map(str, range(512))], "intset"),
        (["SADD", *map(str, range(513))], "hashtable"),
        (["SADD", "a", "1"], "hashtable"),
        (["HSET", "f", "x" * 64], "listpack"),
        (["HSET", "f", "x" * 65], "hashtable"),
        (["HSET", *map(str, range(2 * 513))], "hashtable"),
        (["ZADD", "1", "x" * 64], "listpack"),
        (["ZADD", "1", "x" * 65, "2", "m", "-inf", "n"], "skiplist"),
        (["ZADD", *map(str, range(2 * 129))], "skiplist"),
        (["RPUSH", *("x" * length for length in range(0, 9000, 300))], "quicklist"),
    ],
    ids=lambda value: value if isinstance(value, str) else value[0],
)
def test_a_restored_value_equals_the_dumped_one(client: MachineClient, fill: list[str], expected: str) -> None:
    command, *args = (arg.encode() for arg in fill)
    client.call(command, b"a", *args)
    dumped = client.call(b"DUMP", b"a")
    assert client.call(b"RESTORE", b"b", b"0", dumped) == OK
    for key in (b"a", b"b"):
        assert client.call(b"OBJECT", b"ENCODING", key) == expected.encode()
    assert client.call(b"DUMP", b"b") == dumped
    values = client.machine.keyspace.databases[0].values
    a, b = values[b"a"], values[b"b"]
    assert isinstance(a, Collection | Packed)
    assert isinstance(b, Collection | Packed)
    assert list(a.pieces()) == list(b.pieces()) or expected == "skiplist"  # Redis writes a skiplist from its end


SMALL_SET = payload(20, string(listpack(b"\x81a\x02", b"\x05\x01")), version=11)
"""A set of "a" and 5, as Redis 7.2 and Valkey 8 write it."""


def test_payloads_of_newer_versions_are_read(client: MachineClient) -> None:
    assert client.call(b"RESTORE", b"s", b"0", SMALL_SET) == OK
    assert client.call(b"SMEMBERS", b"s") == SetReply([b"a", b"5"])
    for version in (11, 12, 13, 14, 17, 80, 81, 99):
        assert client.call(b"RESTORE", b"a", b"0", payload(0, b"\xc0\x01", version=version), b"REPLACE") == OK
    twice = payload(20, string(listpack(b"\x05\x01", b"\x05\x01")), version=11)
    assert client.call(b"RESTORE", b"t", b"0", twice) == BAD


@pytest.mark.parametrize(
    ("machine_version", "version", "reply"),
    [(1, 10, BAD), (1, 11, WRONG_FOOTER), (10, 12, OK), (10, 13, WRONG_FOOTER), (10, 80, WRONG_FOOTER)],
)
def test_members_of_an_older_version_refuse_newer_payloads(machine_version: int, version: int, reply: Error) -> None:
    entry = context(1)
    entry.version = machine_version
    whole = payload(20, string(listpack(b"\x05\x01")), version=version)
    assert RedisMachine().handle_write(entry, [[b"RESTORE", b"s", b"0", whole]]) == [reply]


def test_the_ttl_counts_from_the_time_of_the_entry() -> None:
    client = MachineClient(RedisMachine(), time_ms=START_MS + 5)
    client.call(b"RESTORE", b"a", b"100", ONE)
    assert client.machine.deadline_ms() == START_MS + 105


def test_a_refused_payload_changes_nothing(client: MachineClient) -> None:
    client.call(b"SET", b"a", b"1", b"PX", b"1000")
    for whole in (REFUSED | FATAL_TO_REDIS).values():
        assert client.call(b"RESTORE", b"a", b"0", whole, b"REPLACE") == BAD
    assert client.call(b"GET", b"a") == b"1"
    assert client.machine.deadline_ms() == START_MS + 1000


def test_restore_changes_a_watched_key(client: MachineClient) -> None:
    client.call(b"SET", b"a", b"1")
    db = client.machine.keyspace.databases[0]
    db.watch(b"a")
    stamp = client.machine.keyspace.watches.version
    client.call(b"RESTORE", b"a", b"0", REFUSED["an empty list"], b"REPLACE")
    assert db.is_unchanged(b"a", stamp)
    client.call(b"RESTORE", b"a", b"0", ONE, b"REPLACE")
    assert not db.is_unchanged(b"a", stamp)


def test_strings_that_become_huge_when_unpacked(client: MachineClient, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each string has 12 KB and becomes 1 MB. The payload is refused when its strings together exceed the limit."""
    bomb = b"\x00a" + b"\xe0\xff\x00" * 4000
    unpacked = 1 + 4000 * 264
    packed = b"\xc3\x80" + len(bomb).to_bytes(4, "big") + b"\x80" + unpacked.to_bytes(4, "big") + bomb
    monkeypatch.setattr(fields, "STRING_BYTES_MAX", 3 * unpacked)
    assert client.call(b"RESTORE", b"a", b"0", payload(1, b"\x03" + packed * 3)) == OK
    assert client.call(b"RESTORE", b"b", b"0", payload(1, b"\x04" + packed * 4)) == BAD


def test_the_checksum_covers_a_large_payload_completely(client: MachineClient) -> None:
    client.call(b"SET", b"a", bytes(range(256)) * 2000)
    dumped = client.call(b"DUMP", b"a")
    assert len(dumped) > 500_000
    tampered = dumped[:300_000] + b"\0" + dumped[300_001:]
    assert client.call(b"RESTORE", b"b", b"0", tampered) == WRONG_FOOTER
    assert client.call(b"RESTORE", b"b", b"0", resealed(tampered)) == OK
    assert client.call(b"RESTORE", b"b", b"0", dumped, b"REPLACE") == OK
    assert client.call(b"GET", b"b") == client.call(b"GET", b"a")
