"""Old commands answer as in Redis 8.8, where that differs from Redis 7.0. Older entries keep their meaning."""

from typing import Any

import pytest

from raftkv.commands.numbers import shortest_text
from raftkv.commands.replies import OK, Error, SpelledDouble
from raftkv.machine.envelope import Envelope
from raftkv.machine.interface import Context, changes_of
from raftkv.machine.internal_commands import configure_command
from raftkv.redis.machine import RedisMachine
from raftkv.redis.types.stream.importing import commands_for_stream
from tests.redis_machine.casework import NOT_INTEGER, START_MS, SYNTAX, context, error, words

LOWEST = -(2**63)
OUT_OF_RANGE = error(f"value is out of range, value must between {LOWEST + 1} and {-LOWEST - 1}")
UNBALANCED = "Unbalanced {} list of streams: for each stream key an ID{} or '$' must be specified."
GROUP = "XGROUP CREATE s g 0 MKSTREAM; XADD s 1 a b; XADD s 2 a b; XADD s 3 a b"


def entry_of(version: int, time_ms: int = START_MS) -> Context:
    entry = context(time_ms - START_MS + 1, time_ms)
    entry.version = version
    return entry


def execute(machine: RedisMachine, lines: str, version: int = 12, time_ms: int = START_MS) -> tuple[Any, Context]:
    """Execute the lines in one entry. Return the last reply, and the entry."""
    entry = entry_of(version, time_ms)
    return machine.handle_write(entry, [words(line) for line in lines.split("; ")])[-1], entry


@pytest.mark.parametrize(
    ("lines", "older", "newer"),
    [
        (f"RPUSH l a; LPOS l a RANK {LOWEST}", 0, OUT_OF_RANGE),
        (f"RPUSH l a; LREM l {LOWEST} a", 1, OUT_OF_RANGE),
        ("BLPOP q 0x7FFFFFFFFFFFFF", error("timeout is negative"), error("timeout is out of range")),
        ("BZPOPMIN q inf", error("timeout is negative"), error("timeout is out of range")),
        ("BITCOUNT none 0 1 hello", 0, SYNTAX),
        ("BITCOUNT none 0", 0, SYNTAX),
        ("BITPOS none 1 a", -1, NOT_INTEGER),
        ("EVAL return(redis.error_reply(string.char(10,120)).err) 0", b"ERR \nx", b"ERR x"),
        ('SCAN ""', [b"0", []], error("invalid cursor")),
        (r'SSCAN none "\x00"', [b"0", []], error("invalid cursor")),
        ("SSCAN none -1", [b"0", []], error("invalid cursor")),
        ("XREAD STREAMS a b c", error(UNBALANCED.format("XREAD", "")), error(UNBALANCED.format("'xread'", ", '+',"))),
        ("ZADD z 0.1 m; ZSCAN z 0", [b"0", [b"m", b"0.10000000000000001"]], [b"0", [b"m", b"0.1"]]),
        (
            "GEOADD g 13.361389 38.115556 a; GEOPOS g a",
            [[SpelledDouble(b"13.36138933897018433"), SpelledDouble(b"38.11555639549629859")]],
            [[SpelledDouble(b"13.361389338970184"), SpelledDouble(b"38.1155563954963")]],
        ),
    ],
)
def test_replies_by_version(lines: str, older: Any, newer: Any) -> None:
    assert [execute(RedisMachine(), lines, version)[0] for version in (11, 12)] == [older, newer]


@pytest.mark.parametrize(
    ("lines", "older", "newer"),
    [
        ("XREADGROUP GROUP g c COUNT 1 STREAMS s >; XTRIM s MAXLEN 1", (1, 2), (1, 1)),
        (
            "XREADGROUP GROUP g c COUNT 1 STREAMS s >; XTRIM s MAXLEN 1; XREADGROUP GROUP g c STREAMS s >",
            (2, 1),
            (3, 0),
        ),
        ("XGROUP SETID s g 3 ENTRIESREAD 9", (9, -6), (3, 0)),
        ("XGROUP SETID s g 3 ENTRIESREAD 3; XTRIM s MAXLEN 1; XSETID s 3 ENTRIESADDED 1", (3, -2), (1, 0)),
    ],
)
def test_entries_read_and_lag_by_version(lines: str, older: tuple[int, int], newer: tuple[int, int]) -> None:
    groups = [execute(RedisMachine(), f"{GROUP}; {lines}; XINFO GROUPS s", version)[0][0] for version in (11, 12)]
    assert [(group[b"entries-read"], group[b"lag"]) for group in groups] == [older, newer]


OVERFLOWN = f"{GROUP}; XSETID s 3 ENTRIESADDED {2**63 - 1}; XADD s 4 a b; XREADGROUP GROUP g c STREAMS s >"


@pytest.mark.parametrize(("version", "shown", "restored"), [(11, 2**63, error("Bad data format")), (12, LOWEST, OK)])
def test_counters_of_a_stream_beyond_63_bits(version: int, shown: int, restored: Any) -> None:
    """Clients cannot parse a larger integer."""
    machine = RedisMachine()
    assert execute(machine, f"{OVERFLOWN}; XINFO STREAM s", version)[0][b"entries-added"] == shown
    assert execute(machine, "XINFO GROUPS s", version)[0][0][b"entries-read"] == shown
    payload = execute(machine, "DUMP s", version)[0]
    assert machine.handle_write(entry_of(version), [[b"RESTORE", b"copy", b"0", payload]]) == [restored]


def test_such_a_stream_can_be_imported_in_parts() -> None:
    source, target = RedisMachine(), RedisMachine()
    execute(source, OVERFLOWN)
    commands = list(commands_for_stream(b"s", source.keyspace.databases[0].values[b"s"]))
    assert not any(isinstance(reply, Error) for reply in target.handle_write(entry_of(12), commands))
    assert execute(target, "XINFO STREAM s")[0][b"entries-added"] == 2**63 - 1


@pytest.mark.parametrize(
    "text",
    [
        "0.1",
        "-0.1",
        "1000000000000000",
        "4000000000000000000",
        "5e+18",
        "1.5e+19",
        "12345678901234568000000",
        "1.2345678901234568e+24",
        "0.0001",
        "0.000001",
        "1e-7",
        "1.5e-6",
        "0.001234567",
        "1.234567e-4",
        "1.23451234567e+4",
        "1234.1234567",
        "123456.123456",
        "5e-324",
        "inf",
        "-inf",
    ],
)
def test_the_shortest_text_is_that_of_redis(text: str) -> None:
    assert shortest_text(float(text)) == text.encode()


@pytest.mark.long
@pytest.mark.parametrize("line", ["XNACK s g FAIL IDS {count} {ids}", "XCLAIM s g c 0 {ids} JUSTID"])
def test_the_limit_of_ids_is_named(line: str) -> None:
    most, more = (
        execute(RedisMachine(), f"{GROUP}; {line.format(count=count, ids='9 ' * count)}")[0]
        for count in (50_000, 50_001)
    )
    assert most in (0, [])
    assert more == error("at most 50000 IDs are possible at a time; the command was not carried out")


def test_a_script_needs_the_right_to_read_for_delifeq() -> None:
    script = Envelope(
        [b"EVAL", b"return redis.call('DELIFEQ', 'k', 'guess')", b"0"], permissions=b"on %W~k +@all"
    ).encode()
    older, newer = (RedisMachine().handle_write(entry_of(each), [script])[0] for each in (11, 12))
    assert older == 0
    assert "access" in newer.text


def heard(flags: str, *entries: str) -> list[bytes]:
    """Return the messages of the last entry. The entries are a second apart."""
    machine = RedisMachine()
    changes_of(machine).report_events(flags, lambda _channel, _message: None)
    done = [execute(machine, lines, time_ms=START_MS + 1000 * at)[1] for at, lines in enumerate(entries)]
    return [b"%b %b" % (channel, message) for channel, message, _ in done[-1].published]


def test_the_channels_for_fields() -> None:
    assert heard("hSTIV", "HSET h a 1 bc 2 d 3", "HDEL h a x bc") == [
        b"__subkeyspace@0__:h hdel|1:a,2:bc",
        b"__subkeyevent@0__:hdel 1:h|1:a,2:bc",
        b"__subkeyspaceitem@0__:h\na hdel",
        b"__subkeyspaceitem@0__:h\nbc hdel",
        b"__subkeyspaceevent@0__:hdel|h 1:a,2:bc",
    ]


def test_a_field_that_is_set_twice_in_the_past_is_deleted_twice() -> None:
    assert heard("hT", "HSETEX h EX 0 FIELDS 2 f 1 f 2")[-1] == b"__subkeyevent@0__:hdel 1:h|1:f,1:f"


@pytest.mark.parametrize("more", ["", "; HSET h stays 1"])
def test_expired_fields_are_named(more: str) -> None:
    assert heard("hT", f"HSETEX h PX 100 FIELDS 2 y 1 x 2{more}", "GET a") == [
        b"__subkeyevent@0__:hexpired 1:h|1:x,1:y"
    ]


def test_too_many_expired_fields_are_not_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftkv.redis.engine.database.NAMED_FIELDS_MAX", 1)
    assert heard("hET", "HSETEX h PX 100 FIELDS 2 y 1 x 2", "GET a") == [b"__keyevent@0__:hexpired h"]


@pytest.mark.parametrize(
    ("line", "events"),
    [
        ("SET k v", "overwritten type_changed set"),
        ("GETSET s v", "overwritten set"),
        ("RENAME k s", "rename_from rename_to overwritten type_changed"),
        ("EXPIRE s 10", "expire"),
        ("SET s v EXAT 1", "del"),
    ],
)
def test_the_events_of_a_key_that_is_replaced(line: str, events: str) -> None:
    assert [each.split()[1] for each in heard("KAoc", "RPUSH k a; SET s v", line)] == events.encode().split()


@pytest.mark.parametrize(
    ("version", "expected"),
    [
        (11, "hset h 0, hexpire h 0, set s 0, set s 0, expire s 0, expired s 0, hexpired h 0, del h 0"),
        (12, "hset h 0, hexpire h 0, set s 0, del s 0, hexpired h 0 x, hexpired h 0 y, del h 0"),
    ],
)
def test_the_stream_of_changes_by_version(version: int, expected: str) -> None:
    machine = RedisMachine()
    machine.handle_write(context(1), [configure_command({"notify_stream": b"changes *"})])
    execute(machine, "HSETEX h PX 100 FIELDS 2 y 1 x 2; SET s v; SET s w EXAT 1", version, START_MS + 1)
    entries, _ = execute(machine, "XRANGE changes - +", version, START_MS + 1000)
    assert b", ".join(b" ".join(fields[1::2]) for _, fields in entries) == expected.encode()
