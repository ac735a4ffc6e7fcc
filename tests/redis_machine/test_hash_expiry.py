"""Fields of hashes with a time to live. The cases also run on Redis 8 and Valkey 9 (`make differential`)."""

import gc
from random import Random
from typing import Any

import pytest

from raftkv.commands.refusals import WRONG_TYPE
from raftkv.commands.replies import OK, Error, Simple
from raftkv.machine.envelope import Envelope
from raftkv.redis.engine import database, lazy_free
from raftkv.redis.engine.database import SWEEP_FIELDS_MAX
from raftkv.redis.engine.limits import COMMAND_TOO_LATE
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb.payload import FOOTER_BYTES, with_footer
from tests.redis_machine.casework import (
    NOT_INTEGER,
    SYNTAX,
    Case,
    MachineClient,
    Near,
    arity,
    cases,
    context,
    error,
    run_on_machine,
    words,
)
from tests.redis_machine.test_new_options import executed
from tests.support.allocations import traced_memory

FAR = 4_000_000_000
"""A Unix time in the year 2096."""

CASES = cases(
    {
        "HEXPIRE, HTTL and HPERSIST": [
            ("HSET h a 1 b 2 c 3", 3),
            ("HEXPIRE h 100 FIELDS 2 a x", [1, -2]),
            ("hpexpire h 200000 fields 1 b", [1]),
            ("HTTL h FIELDS 4 a b c x", [Near(100, 5), Near(200, 5), -1, -2]),
            ("HPTTL h FIELDS 1 a", [Near(100_000)]),
            ("HPERSIST h FIELDS 4 a a c x", [1, -1, -1, -2]),
            ("HTTL h FIELDS 1 a", [-1]),
            ("TTL h", -1),
        ],
        "ends of fields as dates": [
            ("HSET h a 1 b 2 c 3", 3),
            (f"HEXPIREAT h {FAR} FIELDS 1 a", [1]),
            (f"HPEXPIREAT h {FAR}000 FIELDS 1 b", [1]),
            ("HEXPIRETIME h FIELDS 4 a b c x", [FAR, FAR, -1, -2]),
            ("HPEXPIRETIME h FIELDS 1 a", [FAR * 1000]),
        ],
        "fields of a missing key": [
            ("HEXPIRE h 1 FIELDS 2 a b", [-2, -2]),
            ("HTTL h FIELDS 1 a", [-2]),
            ("HPERSIST h FIELDS 1 a", [-2]),
            ("HGETDEL h FIELDS 1 a", [None]),
            ("HGETEX h EX 1 FIELDS 2 a b", [None, None]),
            ("EXISTS h", 0),
        ],
        "fields of another type": [
            ("SET h 1", OK),
            *((f"{name} h FIELDS 1 a", WRONG_TYPE) for name in ("HTTL", "HPERSIST", "HGETDEL", "HGETEX")),
            ("HEXPIRE h 1 FIELDS 1 a", WRONG_TYPE),
            ("HSETEX h FIELDS 1 a 1", WRONG_TYPE),
        ],
        "conditions for the end of a field": [
            ("HSET h a 1 b 2", 2),
            (f"HEXPIREAT h {FAR} XX FIELDS 1 a", [0]),
            (f"HEXPIREAT h {FAR} GT FIELDS 1 a", [0]),
            (f"HEXPIREAT h {FAR} NX FIELDS 2 a a", [1, 0]),
            (f"HEXPIREAT h {FAR} LT FIELDS 2 a b", [0, 1]),
            (f"HEXPIREAT h {FAR} GT FIELDS 1 a", [0]),
            (f"HEXPIREAT h {FAR + 1} GT FIELDS 1 a", [1]),
            (f"HEXPIREAT h {FAR - 1} XX FIELDS 1 b", [1]),
            ("HEXPIRETIME h FIELDS 2 a b", [FAR + 1, FAR - 1]),
        ],
        "an end in the past deletes a field": [
            ("HSET h a 1 b 2 c 3", 3),
            ("HEXPIRE h 0 FIELDS 2 a a", [2, -2]),
            ("HGETEX h PXAT 1 FIELDS 1 b", [b"2"]),
            ("HKEYS h", [b"c"]),
            ("HSETEX h EXAT 1 FIELDS 2 c 4 d 5", 1),
            ("EXISTS h", 0),
        ],
        "which writes keep the end of a field": [
            (f"HSETEX h EXAT {FAR} FIELDS 7 a 1 b 2 c 3 d 4 e 5 f 6 g 7", 1),
            ("HSET h a 1", 0),
            ("HMSET h b 1", OK),
            ("HSETEX h FIELDS 1 c 1", 1),
            ("HDEL h d", 1),
            ("HSETNX h d 1", 1),
            ("HINCRBY h e 1", 6),
            ("HINCRBYFLOAT h f 0.5", b"6.5"),
            ("HSETEX h KEEPTTL FIELDS 1 g 1", 1),
            ("HEXPIRETIME h FIELDS 7 a b c d e f g", [-1, -1, -1, -1, FAR, FAR, FAR]),
        ],
        "HGETDEL": [
            ("HSET h a 1 b 2", 2),
            ("HGETDEL h FIELDS 3 a x a", [b"1", None, None]),
            ("HGETDEL h FIELDS 1 b", [b"2"]),
            ("EXISTS h", 0),
        ],
        "HGETEX": [
            ("HSET h a 1 b 2", 2),
            (f"HGETEX h EXAT {FAR} FIELDS 3 a b x", [b"1", b"2", None]),
            ("HGETEX h FIELDS 1 a", [b"1"]),
            ("HGETEX h PERSIST FIELDS 1 b", [b"2"]),
            ("HEXPIRETIME h FIELDS 2 a b", [FAR, -1]),
        ],
        "HSETEX sets all fields or none": [
            ("HSETEX h FXX FIELDS 1 a 1", 0),
            ("EXISTS h", 0),
            ("HSETEX h FNX PX 100000 FIELDS 1 a 1", 1),
            ("HSETEX h FNX FIELDS 2 b 2 a 2", 0),
            ("HSETEX h FXX FIELDS 2 a 2 b 2", 0),
            ("HSETEX h FXX KEEPTTL FIELDS 1 a 3", 1),
            ("HGETALL h", {b"a": b"3"}),
            ("HPTTL h FIELDS 1 a", [Near(100_000)]),
        ],
        "HSETEX with NX and XX": [
            ("HSETEX h XX FIELDS 1 a 1", 0),
            ("HSETEX h NX FIELDS 1 a 1", 1),
            ("HSETEX h NX FIELDS 1 b 1", 0),
            ("HSETEX h XX FNX FIELDS 1 b 1", 1),
            ("HSETEX h NX XX FIELDS 1 b 1", SYNTAX),
        ],
        "the ends of fields go with their key": [
            (f"HSETEX h EXAT {FAR} FIELDS 1 a 1", 1),
            ("COPY h copy", 1),
            ("HPERSIST h FIELDS 1 a", [1]),
            ("RENAME copy new", OK),
            ("MOVE new 1", 1),
            ("SWAPDB 0 1", OK),
            ("HEXPIRETIME new FIELDS 1 a", [FAR]),
        ],
        "options after the fields": [
            ("@only redis8", None),
            ("HSETEX h FIELDS 1 a 1 EX 100 FNX", 1),
            ("HEXPIRE h 50 FIELDS 1 a GT", [0]),
            ("HGETEX h FIELDS 1 a PERSIST", [b"1"]),
            ("OBJECT ENCODING h", b"listpackex"),
        ],
        "wrong times and fields": [
            ("@only redis8", None),
            ("HEXPIRE h x FIELDS 1 a", NOT_INTEGER),
            ("HEXPIRE h -1 FIELDS 1 a", error("invalid expire time, must be >= 0")),
            ("HPEXPIREAT h 70368744177663 FIELDS 1 a", [-2]),
            ("HPEXPIREAT h 70368744177664 FIELDS 1 a", error("invalid expire time in 'hpexpireat' command")),
            ("HEXPIRE h 1 FIELDS 1 a FIELDS 1 a", error("FIELDS keyword specified multiple times")),
            ("HEXPIRE h 1 NX FIELDS 1", error("FIELDS requires at least numfields and one field argument")),
            ("HEXPIRE h 1 FIELDS 0 a", error("Parameter `numFields` should be greater than 0")),
            ("HEXPIRE h 1 FIELDS 2 a", error("wrong number of arguments")),
            ("HEXPIRE h 1 FIELDS 1 a b", error("unknown argument: b")),
            ("HEXPIRE h 1 NX NX NX", error("missing FIELDS argument")),
            ("HEXPIRE h 1 NX GT FIELDS 1 a", error("Multiple condition flags specified")),
            ("HTTL h 1 FIELDS a", error("Mandatory argument FIELDS is missing or not at the right position")),
            ("HPERSIST h FIELDS 0 a", error("Number of fields must be a positive integer")),
            ("HGETDEL h FIELDS 2 a", error("The `numfields` parameter must match the number of arguments")),
            ("HGETEX h FIELDS x a", error("invalid number of fields")),
            ("HGETEX h FIELDS 1 a EX", error("missing expire time")),
            ("HGETEX h EX 1 FIELDS", arity("hgetex")),
            (
                "HGETEX h EX 1 PERSIST FIELDS 1 a",
                error("Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified"),
            ),
            ("HSETEX h FNX FXX FIELDS 1 a 1", error("Only one of FXX or FNX arguments can be specified")),
            ("HSETEX h FIELDS 2 a 1 b", error("wrong number of arguments")),
        ],
        "a field is gone at its deadline, and the key with its last field": [
            ("HSETEX h PX 1001 FIELDS 1 a 1", 1),
            ("HSETEX h PX 2000 FIELDS 1 b 2", 1),
            ("HTTL h FIELDS 1 a", [2]),
            ("@advance 1000", None),
            ("HLEN h", 2),
            ("@advance 1", None),
            ("HGETALL h", {b"b": b"2"}),
            ("RENAME h g", OK),
            ("COPY g h DB 1", 1),
            ("@advance 999", None),
            ("DBSIZE", 0),
            ("@select 1", None),
            ("DBSIZE", 0),
        ],
        "a new value does not inherit the ends of fields": [
            ("HSETEX h PX 10 FIELDS 1 a 1", 1),
            ("SET h text", OK),
            ("HSETEX g PX 10 FIELDS 1 a 1", 1),
            ("DEL g", 1),
            ("HSETEX g PX 20 FIELDS 1 a 1", 1),
            ("@advance 10", None),
            ("EXISTS h g", 2),
        ],
    }
)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_case(case: Case) -> None:
    run_on_machine(case)


class Client(MachineClient):
    def ask(self, line: str) -> Any:
        return self.call(*words(line))

    def fill(self, key: bytes, count: int, time_to_live_ms: int) -> None:
        pairs = [word for number in range(count) for word in (b"%d:%d" % (time_to_live_ms, number), b"1")]
        assert self.call(b"HSETEX", key, b"PX", b"%d" % time_to_live_ms, b"FIELDS", b"%d" % count, *pairs) == 1

    def restored(self) -> Client:
        other = Client(time_ms=self.time_ms)
        other.index = self.index
        other.machine.restore(self.machine.snapshot())
        return other

    def stored_fields(self) -> int:
        return sum(map(len, self.machine.keyspace.databases[0].values.values()))

    def events(self, *lines: str, after_ms: int = 0) -> list[str]:
        """Return the notifications of one entry."""
        self.machine.changes_part.report_events("KAn", lambda channel, message: None)
        self.time_ms += after_ms
        self.index += 1
        entry = context(self.index, self.time_ms)
        self.machine.handle_write(entry, [words(line) for line in lines])
        return [message.decode() for _, message, _ in entry.published]


# Many fields with the same deadline


@pytest.mark.slow
@pytest.mark.parametrize(("hashes", "fields"), [(1, 2500), (500, 5)])
def test_an_entry_removes_a_limited_number_of_fields_and_all_members_the_same(hashes: int, fields: int) -> None:
    client = Client()
    for number in range(hashes):
        client.fill(b"h%d" % number, fields, 10)
        client.ask(f"HSET h{number} stays 1")
    for left in (2500 - SWEEP_FIELDS_MAX, 2500 - 2 * SWEEP_FIELDS_MAX, 0):
        assert client.machine.deadline_ms() is not None
        other = client.restored()
        client.advance(10)
        other.advance(10)
        assert client.stored_fields() == hashes + left
        assert other.machine.state_hash() == client.machine.state_hash()
    assert client.machine.deadline_ms() is None
    assert not client.machine.keyspace.databases[0].has_observers, "GET and SET are on their fast paths again"
    assert client.machine.info()["Stats"]["expired_subkeys"] == "2500"


@pytest.fixture
def overdue(monkeypatch: pytest.MonkeyPatch) -> Client:
    """Entries remove nothing by themselves. "h" has 2000 ended fields and one more. All fields of "gone" have ended."""
    monkeypatch.setattr(database, "SWEEP_FIELDS_MAX", 0)
    client = Client()
    client.fill(b"h", 2000, 10)
    client.fill(b"gone", 3, 10)
    client.ask("HSET h stays 5")
    client.ask("EXPIRE gone 100")
    client.advance(10)
    assert client.stored_fields() == 2004
    return client


@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("HMGET h 10:0 stays", [None, b"5"]),
        ("HEXISTS h 10:0", 0),
        ("HLEN h", 1),
        ("HGETALL h", {b"stays": b"5"}),
        ("HVALS h", [b"5"]),
        ("HSCAN h 0 COUNT 5000", [b"0", [b"stays", b"5"]]),
        ("HRANDFIELD h", b"stays"),
        ("HRANDFIELD h -2", [b"stays"] * 2),
        ("HTTL h FIELDS 2 10:0 stays", [-2, -1]),
        ("EVAL \"return redis.call('hkeys', 'h')\" 0", [b"stays"]),
        ("EXISTS gone", 0),
        ("TYPE gone", Simple("none")),
        ("GET gone", None),
        ("KEYS *", [b"h"]),
        ("SCAN 0", [b"0", [b"h"]]),
        ("HSET h 10:0 1", 1),
        ("HSETNX h 10:0 1", 1),
        ("HINCRBY h 10:0 7", 7),
        ("HDEL h 10:0", 0),
        ("HEXPIRE h 5 FIELDS 1 10:0", [-2]),
        ("HPERSIST h FIELDS 1 10:0", [-2]),
        ("HGETDEL h FIELDS 1 10:0", [None]),
        ("HGETEX h PERSIST FIELDS 1 10:0", [None]),
        ("HSETEX h FXX FIELDS 1 10:0 1", 0),
        ("HSETEX h FNX EX 5 FIELDS 1 10:0 1", 1),
        ("LPUSH gone a", 1),
    ],
)
def test_no_command_sees_an_expired_field(overdue: Client, line: str, reply: Any) -> None:
    assert overdue.ask(line) == reply


def test_expired_fields_stay_hidden_in_other_places(overdue: Client) -> None:
    assert overdue.restored().ask("HLEN h") == 1
    assert overdue.call(b"RESTORE", b"new", b"0", overdue.ask("DUMP h")) == OK
    assert overdue.ask("HKEYS new") == [b"stays"]
    assert overdue.ask("HSETEX gone EX 5 FIELDS 1 a 1") == 1
    assert overdue.ask("TTL gone") == -1, "it is a new key"
    script = "redis.call('move', 'h', 1) redis.call('select', 1) return redis.call('hlen', 'h')"
    assert overdue.call(b"EVAL", script.encode(), b"0") == 1


def test_a_long_reply_hides_expired_fields_and_later_changes(overdue: Client) -> None:
    overdue.fill(b"h", 1500, 50)
    reply = overdue.ask("HKEYS h")
    overdue.ask("HPEXPIRE h 0 FIELDS 1 50:7")
    overdue.ask("HSET h 10:7 1")
    assert list(reply) == [b"stays", *(b"50:%d" % number for number in range(1500))]


def test_passing_over_expired_fields_is_work(overdue: Client) -> None:
    budget = overdue.machine.keyspace.budget
    budget.units, budget.units_max = 1, 100
    overdue.machine.keyspace.reading_budget = budget
    replies = overdue.machine.handle_write(context(overdue.index, overdue.time_ms), [words("HKEYS h")])
    assert replies == [COMMAND_TOO_LATE]


def memory_after(*lines: str) -> int:
    """Return the memory of a machine that has got each line for 5,000 names. Each word is an object of its own."""
    client = MachineClient()
    MachineClient().machine.handle_write(context(1), [words(line.format("k")) for line in lines])  # may import modules
    gc.collect()
    while lazy_free.free_some():
        pass
    gc.collect()  # earlier machines have filled the free lists, whose objects would not be traced
    with traced_memory() as traced:
        for index, line in enumerate(lines, 1):
            client.machine.handle_write(context(index), [words(line.format(f"key:{n:012}")) for n in range(5000)])
        gc.collect()  # also empties the lists of free objects
        return traced()[0]


@pytest.mark.long
@pytest.mark.parametrize("lines", [["HSETEX h EX 99 FIELDS 1 {} xxx"], ["HSET h {} xxx", "HEXPIRE h 99 FIELDS 1 {}"]])
def test_fields_with_deadlines_need_no_more_memory_than_keys(lines: list[str]) -> None:
    assert memory_after(*lines) <= memory_after("SET {} xxx EX 99") + 4096  # the hash itself


def test_the_queue_does_not_grow_with_hashes_that_are_gone() -> None:
    client = Client()
    client.fill(b"first", 1, 5)
    commands = [words("HSETEX h EX 100 FIELDS 1 a 1"), words("SET h 1"), words("DEL h")] * 3000
    client.machine.handle_write(context(2), commands)
    assert len(client.machine.keyspace.databases[0].expiring) <= 2
    assert client.machine.info()["Keyspace"] == {"db0": "keys=1,expires=0,avg_ttl=0,subexpiry=1"}
    assert client.machine.deadline_ms() == client.time_ms + 5


# Snapshots and payloads


@pytest.mark.slow
@pytest.mark.parametrize("fields", [5, 1500])
def test_a_snapshot_has_the_deadlines_of_its_beginning(fields: int) -> None:
    client, random = Client(), Random(1)
    client.fill(b"h", fields, 10)
    client.fill(b"h", fields, 1000)
    client.fill(b"plain", fields, 1000)
    client.ask("HSET plain a 1")
    before = client.machine.state_hash()
    slices, digests = [], sum(client.machine.digests())
    for each in client.machine.snapshot():
        slices.append(each)
        client.advance(3)
        client.ask(f"HPEXPIRE h 500 FIELDS 1 1000:{random.randrange(fields)}")
        client.ask(f"HPERSIST plain FIELDS 1 1000:{random.randrange(fields)}")
    other = RedisMachine()
    other.restore(iter(slices))
    assert (other.state_hash(), sum(other.digests())) == (before, digests)
    assert other.deadline_ms() == context(0).time_ms + 10
    assert client.restored().machine.state_hash() == client.machine.state_hash()


def test_a_hash_gets_its_first_deadline_while_a_reply_reads_it() -> None:
    client = Client()
    client.call(b"HSET", b"h", *(b"%d" % (number // 2) for number in range(3000)))
    reply = client.ask("HKEYS h")
    assert client.ask("HPEXPIRE h 1 FIELDS 1 7") == [1]
    client.advance(1)
    assert (len(list(reply)), client.ask("HLEN h")) == (1500, 1499)
    del reply
    client.advance(1)
    client.advance(1)
    assert type(client.machine.keyspace.databases[0].values[b"h"].members) is dict  # type: ignore[union-attr]


_DATE = (FAR * 1000).to_bytes(8, "little")
PAYLOADS = {
    "Redis, small": with_footer(
        b"\x19" + _DATE + b"\x1d\x1d\0\0\0\x06\0\x81a\x02\x01\x01\xf4" + _DATE + b"\t\x81b\x02\x02\x01\0\x01\xff", 12
    ),
    "Redis, large": with_footer(b"\x18" + _DATE + b"\x02\x01\x01a\xc0\x01\0\x01b\xc0\x02", 14),
    "Valkey": with_footer(b"\x16\x02\x01a\xc0\x01" + _DATE + b"\x01b\xc0\x02" + b"\xff" * 8, 80),
    "candidate, large": with_footer(b"\x16\x02\x81" + _DATE[::-1] + b"\x01a\xc0\x01\0\x01b\xc0\x02", 12),
    "candidate, small": with_footer(
        b"\x17\x1d\x1d\0\0\0\x06\0\x81a\x02\x01\x01\xf4" + _DATE + b"\t\x81b\x02\x02\x01\0\x01\xff", 12
    ),
}
"""a = 1 ends at FAR, and b = 2 never."""


@pytest.mark.parametrize("form", PAYLOADS)
def test_payloads_with_deadlines(form: str) -> None:
    client, payload = Client(), PAYLOADS[form]
    client.date_ahead_ms = 5000
    assert client.call(b"RESTORE", b"h", b"0", payload) == OK
    assert client.ask("HEXPIRETIME h FIELDS 2 a b") == [FAR, -1]
    assert client.ask("DUMP h") == PAYLOADS["Redis, small"]
    for end in range(1, 12):
        assert client.call(b"RESTORE", b"cut", b"0", with_footer(payload[:end], payload[-FOOTER_BYTES])) != OK
    client.advance(FAR * 1000 - 5000 - client.time_ms)
    assert client.call(b"RESTORE", b"late", b"0", payload) == OK
    assert client.ask("HGETALL h") == client.ask("HGETALL late") == {b"b": b"2"}
    assert client.ask("DUMP h")[-FOOTER_BYTES] == 10, "without deadlines, Redis 7.0 can read it"


@pytest.mark.parametrize("form", ["candidate, large", "candidate, small"])
def test_old_entries_refuse_payloads_of_release_candidates(form: str) -> None:
    assert executed([b"RESTORE", b"new", b"0", PAYLOADS[form]], 11) == (Error("ERR Bad data format"), True)


def test_a_large_hash_is_dumped_with_its_deadlines() -> None:
    client = Client()
    client.fill(b"h", 600, 10)
    client.fill(b"h", 1, 70_000)
    payload = client.ask("DUMP h")
    assert client.call(b"RESTORE", b"g", b"0", payload) == OK
    assert client.ask("HPTTL g FIELDS 2 10:599 70000:0") == [10, 70_000]
    client.advance(70_000)
    assert client.call(b"RESTORE", b"g", b"0", payload) == OK
    assert client.ask("DBSIZE") == 0


# Those who listen


@pytest.mark.parametrize(
    ("line", "events"),
    [
        ("HEXPIRE h 5 FIELDS 2 a b", "hexpire"),
        ("HEXPIRE h 5 NX FIELDS 1 a", ""),
        ("HEXPIRE h 0 FIELDS 2 a b", "hdel del"),
        ("HPERSIST h FIELDS 1 a", "hpersist"),
        ("HGETEX h PERSIST FIELDS 1 a", "hpersist"),
        ("HGETEX h FIELDS 1 a", ""),
        ("HGETDEL h FIELDS 1 a", "hdel"),
        ("HSETEX h EX 5 FIELDS 1 a 1", "hset hexpire"),
        ("HSETEX g EX 5 FIELDS 1 a 1", "new hset hexpire"),
        ("HSETEX g EXAT 1 FIELDS 1 a 1", "new hset hdel del"),
    ],
)
def test_notifications_of_commands(line: str, events: str) -> None:
    client = Client()
    client.ask("HSETEX h EX 9 FIELDS 2 a 1 b 2")
    assert client.events(line) == events.split()


def test_notifications_of_expired_fields() -> None:
    client = Client()
    client.fill(b"h", 2, 10)
    client.fill(b"h", 2, 20)
    assert client.events(after_ms=10) == ["hexpired"]
    assert client.events("HSET h a 1", after_ms=10) == ["hexpired", "del", "new", "hset"]


def test_notifications_of_a_write_to_an_expired_field(overdue: Client) -> None:
    assert overdue.events("HSET h 10:0 1") == ["hexpired", "hset"]


# During a rolling upgrade


def in_version_10(*argv: bytes) -> Any:
    entry = context(1)
    entry.version = 10
    return RedisMachine().handle_write(entry, [list(argv)])[0]


@pytest.mark.parametrize("form", PAYLOADS)
def test_older_entries_restore_no_deadlines(form: str) -> None:
    assert isinstance(in_version_10(b"RESTORE", b"h", b"0", PAYLOADS[form]), Error)


@pytest.mark.parametrize("rights", [None, b"on ~* +eval"])
@pytest.mark.parametrize("head", ["", "#!lua flags=no-writes\n"])
@pytest.mark.parametrize("function", ["redis.call", "redis.acl_check_cmd"])
def test_scripts_in_older_entries_do_not_know_the_commands(rights: bytes | None, head: str, function: str) -> None:
    """A script can store an error text, so it must be the one that older members give."""
    script = f"{head}return {{pcall({function}, ARGV[1], 'h', 'fields', 1, 'a', 1)}}".encode()
    lines = [[b"EVAL", script, b"0", name] for name in (b"hsetex", b"nosuch")]
    new, unknown = (
        in_version_10(*(argv if rights is None else Envelope(argv, permissions=rights).encode())) for argv in lines
    )
    assert new == unknown
    assert new[0] is None, "the call has failed"
