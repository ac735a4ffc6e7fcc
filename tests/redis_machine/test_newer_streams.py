"""The commands and options of streams that are newer than Redis 7.0. The cases also run on servers that have them."""

from random import Random
from typing import Any

import msgspec
import pytest

from raftkv.commands.numbers import INT64_MAX
from raftkv.commands.refusals import NO_SUCH_KEY, WRONG_TYPE
from raftkv.commands.replies import NULL_ARRAY, OK, Error, KeyedReplies
from raftkv.machine.interface import Waiter
from raftkv.machine.internal_commands import configure_command, exec_command
from raftkv.redis.engine.versions import NEWEST, SECOND_RELEASE
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.blocking import wait_of
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb import type_numbers
from raftkv.redis.types.stream import commands as streams
from raftkv.redis.types.stream import groups as stream_groups
from raftkv.redis.types.stream import reading as stream_reading
from raftkv.redis.types.stream.groups import Pending, PendingTable
from tests.redis_machine.casework import (
    START_MS,
    SYNTAX,
    Case,
    MachineClient,
    Near,
    cases,
    context,
    error,
    run_on_machine,
)
from tests.redis_machine.test_streams import ask


def entries(*numbers: int) -> list[Any]:
    return [[b"%d-0" % number, [b"f", b"v"]] for number in numbers]


def read(*items: Any) -> KeyedReplies:
    return KeyedReplies([(b"s", list(items))])


def claimed(number: int, idle_ms: Any, deliveries: int) -> list[Any]:
    return [b"%d-0" % number, [b"f", b"v"], idle_ms, deliveries]


FILLED = [
    *((f"XADD s {number} f v", b"%d-0" % number) for number in range(1, 7)),
    ("XGROUP CREATE s g 0", OK),
    ("XREADGROUP GROUP g ann COUNT 4 STREAMS s >", read(*entries(1, 2, 3, 4))),
]
"""Six entries. The first four are pending for "ann"."""

AHEAD = ("XADD s 9000000000000-0 f v", b"9000000000000-0")
"""After this, ``*`` does not depend on the clock."""

SINCE_1970 = Near(4_000_000_000_000, slack=3_000_000_000_000)
INVALID_ID = error("Invalid stream ID specified as stream command argument")

CASES = cases(
    {
        "XDELEX": [
            *FILLED,
            ("XDELEX s IDS 3 1 1 9", [1, -1, -1]),
            ("XDELEX s DELREF IDS 1 2", [1]),
            ("XPENDING s g", [3, b"1-0", b"4-0", [[b"ann", b"3"]]]),
            ("XDELEX s DELREF IDS 1 1", [-1]),
            ("XACK s g 1 3", 1),
            ("XDELEX s ACKED IDS 4 2 3 4 5", [-1, 1, 2, 2]),
            ("XRANGE s - +", entries(4, 5, 6)),
            ("XGROUP DESTROY s g", 1),
            ("XDELEX s ACKED IDS 1 5", [1]),
            ("XDELEX none IDS 2 1 x", [-1, -1]),
        ],
        "XDELEX with its option after the IDs": [
            ("@only redis8", None),
            *FILLED,
            ("XDELEX s IDS 1 1 DELREF", [1]),
            ("XACK s g 1", 0),
        ],
        "XACKDEL": [
            *FILLED,
            ("XGROUP CREATE s h 0", OK),
            ("XREADGROUP GROUP h bob COUNT 3 STREAMS s >", read(*entries(1, 2, 3))),
            ("XACKDEL s g ACKED IDS 4 1 1 4 5", [2, -1, 2, -1]),
            ("XACKDEL s h ACKED IDS 1 1", [1]),
            ("XACKDEL s g IDS 1 2", [1]),
            ("XACKDEL s g DELREF IDS 1 3", [1]),
            ("XPENDING s h", [1, b"2-0", b"2-0", [[b"bob", b"1"]]]),
            ("XACKDEL s h IDS 1 2", [1]),
            ("XRANGE s - +", entries(4, 5, 6)),
            ("XACKDEL s none IDS 1 4", [-1]),
        ],
        "XDELEX and XACKDEL with wrong words": [
            *FILLED,
            ("SET k v", OK),
            ("XDELEX k a b c", WRONG_TYPE),
            ("XDELEX s IDS 0 1", error("Number of IDs must be a positive integer")),
            ("XDELEX s IDS 2 1", error("The `numids` parameter must match the number of arguments")),
            ("XDELEX s IDS 1 1 2", SYNTAX),
            ("XACKDEL s g ACKED DELREF IDS 1 1", SYNTAX),
            ("XACKDEL s g IDS 2 1 x", INVALID_ID),
            ("XLEN s", 6),
        ],
        "trimming with regard to groups": [
            *FILLED,
            ("XACK s g 2 4", 2),
            ("XTRIM s MAXLEN 5 ACKED", 1),
            ("XADD s ACKED MAXLEN 0 7 f v", b"7-0"),
            ("XRANGE s - +", entries(1, 3, 5, 6, 7)),
            ("XTRIM s KEEPREF MINID 2", 1),
            ("XTRIM s DELREF MAXLEN ~ 3", 1),
            ("XPENDING s g", [1, b"1-0", b"1-0", [[b"ann", b"1"]]]),
            ("XTRIM s MAXLEN ~ 0 LIMIT 2 DELREF", 0),
            ("XTRIM s ACKED DELREF MAXLEN 0", SYNTAX),
        ],
        "XNACK": [
            *FILLED,
            ("XNACK s g SILENT IDS 3 3 3 9", 2),
            ("XNACK s g FATAL IDS 1 1", 1),
            ("XNACK s g FAIL IDS 2 2 5", 1),
            ("XNACK s g FAIL IDS 2 5 9 FORCE RETRYCOUNT 7", 1),
            ("XPENDING s g", [5, b"1-0", b"5-0", [[b"ann", b"1"]]]),
            (
                "XPENDING s g IDLE 99999 - + 9",
                [[b"1-0", b"", -1, INT64_MAX], [b"2-0", b"", -1, 1], [b"3-0", b"", -1, 0], [b"5-0", b"", -1, 7]],
            ),
            ("XCLAIM s g bob 99999 1 4", entries(1)),
            ("XPENDING s g - + 1", [[b"1-0", b"bob", Near(5000), INT64_MAX]]),
            ("XACK s g 2", 1),
            ("XAUTOCLAIM s g bob 99999 0 JUSTID", [b"0-0", [b"3-0", b"5-0"], []]),
        ],
        "XNACK with wrong words": [
            *FILLED,
            ("XNACK s h FAIL IDS 1 1", Error("NOGROUP No such key 's' or consumer group 'h'")),
            ("XNACK s g x IDS 1 1", error("mode must be SILENT, FAIL, or FATAL")),
            ("XNACK s g FAIL IDS 0 1", error("numids must be a positive integer")),
            ("XNACK s g FAIL IDS 2 1", error("number of IDs doesn't match numids")),
            ("XNACK s g FAIL IDS 1 1 2", error("Unrecognized XNACK option '2'")),
            ("XNACK s g FAIL IDS 1 1 RETRYCOUNT -1", error("Invalid RETRYCOUNT value, must be >= 0")),
            ("XNACK s g FAIL FORCE FORCE FORCE", error("syntax error, expected IDS keyword")),
            ("XNACK s g FAIL IDS 2 1 x", INVALID_ID),
        ],
        "CLAIM takes what was given back, then the oldest entries, then new ones": [
            *FILLED,
            ("XCLAIM s g ann 0 2 IDLE 60000 JUSTID", [b"2-0"]),
            ("XNACK s g FAIL IDS 2 4 1", 2),
            (
                "XREADGROUP GROUP g bob CLAIM 50000 COUNT 4 STREAMS s >",
                read(
                    claimed(4, SINCE_1970, 1), claimed(1, SINCE_1970, 1), claimed(2, Near(65000), 1), claimed(5, 0, 0)
                ),
            ),
            ("XPENDING s g", [5, b"1-0", b"5-0", [[b"ann", b"1"], [b"bob", b"4"]]]),
            ("XREADGROUP GROUP g ann CLAIM 0 STREAMS s 0", read(*entries(3))),
            ("XNACK s g FAIL IDS 2 1 2", 2),
            ("XDEL s 1 6", 2),
            ("XREADGROUP GROUP g ann CLAIM 50000 COUNT 1 NOACK STREAMS s >", read(claimed(2, SINCE_1970, 2))),
            ("XREADGROUP GROUP g ann CLAIM 50000 STREAMS s >", NULL_ARRAY),
            ("XACK s g 1 2", 2),
            ("XREADGROUP GROUP g ann CLAIM -1 STREAMS s >", error("min-idle-time must be a positive integer")),
        ],
        "CLAIM ends at a stream whose history is read": [
            *FILLED,
            ("XREADGROUP GROUP g bob CLAIM 0 COUNT 1 STREAMS s s 0 >", KeyedReplies([(b"s", []), (b"s", entries(5))])),
        ],
        "IDMP": [
            AHEAD,
            ("XCFGSET s IDMP-MAXSIZE 2", OK),
            ("XADD s IDMP p a * f v", b"9000000000000-1"),
            ("XADD s IDMP p a MAXLEN 0 * other fields", b"9000000000000-1"),
            ("XADD s IDMP q a * f v", b"9000000000000-2"),
            ("XADD s IDMPAUTO p * f v g w", b"9000000000000-3"),
            ("XADD s IDMPAUTO p * g w f v", b"9000000000000-3"),
            ("XTRIM s MAXLEN 0", 4),
            ("COPY s t", 1),
            ("XADD s IDMPAUTO p * f w g v", b"9000000000000-4"),
            ("XADD s IDMP p a * f v", b"9000000000000-5"),
            ("XADD t IDMP p a * f v", b"9000000000000-1"),
            ("XCFGSET t IDMP-MAXSIZE 2", OK),
            ("XADD t IDMP p a * f v", b"9000000000000-1"),
            ("XCFGSET t IDMP-DURATION 50", OK),
            ("XADD t IDMP p a * f v", b"9000000000000-4"),
        ],
        "IDMP and XCFGSET with wrong words": [
            ("XCFGSET s IDMP-MAXSIZE 1", NO_SUCH_KEY),
            AHEAD,
            ("XCFGSET s", error("At least one parameter must be specified")),
            ("XCFGSET s IDMP-DURATION 0", error("IDMP-DURATION must be between 1 and 86400 seconds")),
            ("XCFGSET s IDMP-MAXSIZE 10001", error("IDMP-MAXSIZE must be between 1 and 10000 entries")),
            ("XCFGSET s IDMP-MAXSIZE 1 IDMP-MAXSIZE 1", error("IDMP-MAXSIZE specified multiple times")),
            ("XADD s IDMP p a 5 f v", error("syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")),
            ('XADD s IDMP p "" * f v', error("syntax error, IDMP requires a non-empty idempotent ID")),
            ('XADD s IDMPAUTO "" * f v', error("syntax error, IDMPAUTO requires a non-empty producer ID")),
            ("XADD s IDMP p a IDMPAUTO p * f v", error("syntax error, IDMP/IDMPAUTO specified multiple times")),
        ],
        "XREAD of the newest entry": [
            *FILLED,
            ("XREAD COUNT 5 STREAMS none s + +", read(*entries(6))),
            ("XTRIM s MAXLEN 0", 6),
            ("XREAD STREAMS s +", NULL_ARRAY),
        ],
        "MAXCOUNT and MAXSIZE": [
            *FILLED,
            ("XREAD COUNT 2 MAXCOUNT 3 STREAMS s s s 0 4 0", KeyedReplies([(b"s", entries(1, 2)), (b"s", entries(5))])),
            ("XREAD MAXSIZE 1 STREAMS s s 0 0", read(*entries(1))),
            ("XREAD MAXSIZE 69 STREAMS s 0", read(*entries(1, 2))),
            ("EVAL return#redis.call('XREAD','MAXSIZE',73,'STREAMS','s',0)[1][2] 0", 2),
            ("XREAD MAXSIZE 74 STREAMS s 0", read(*entries(1, 2, 3))),
            ("XREAD MAXSIZE 42 STREAMS s s 5 0", read(*entries(6))),
            ("XREAD MAXSIZE 58 STREAMS s s 5 0", KeyedReplies([(b"s", entries(6)), (b"s", entries(1))])),
            ("XGROUP CREATE t g 0 MKSTREAM", OK),
            ("XREADGROUP GROUP g ann MAXCOUNT 2 STREAMS s s t 0 > >", read(*entries(1, 2))),
            ("XINFO CONSUMERS t g", []),
            ("XNACK s g FAIL IDS 2 1 2", 2),
            ("XREADGROUP GROUP g bob MAXSIZE 1 CLAIM 50000 STREAMS s >", read(claimed(1, SINCE_1970, 2))),
            ("XREADGROUP GROUP g bob MAXSIZE 1 STREAMS s >", read(*entries(5))),
            ("XPENDING s g", [5, b"1-0", b"5-0", [[b"ann", b"2"], [b"bob", b"2"]]]),
            ("XREAD MAXSIZE 0 STREAMS s 0", error("MAXSIZE must be a positive integer")),
            ("XREAD COUNT 2 MAXCOUNT 1 STREAMS s 0", error("MAXCOUNT must be greater than or equal to COUNT")),
        ],
    }
)

TIMED_CASES = cases(
    {
        "a message is forgotten after its time, and no earlier": [
            AHEAD,
            ("XADD s IDMP p a * f v", b"9000000000000-1"),
            ("@advance 99999", None),
            ("XADD s IDMP q a * f v", b"9000000000000-2"),
            ("XADD s IDMP p a * f v", b"9000000000000-1"),
            ("@advance 1", None),
            ("XADD s IDMP p a * f v", b"9000000000000-3"),
            ("@advance 99998", None),
            ("XADD s IDMP r a * f v", b"9000000000000-4"),
            ("XADD s IDMP q a * f v", b"9000000000000-2"),
        ],
    }
)


@pytest.mark.parametrize("case", CASES + TIMED_CASES, ids=lambda case: case.name)
def test_case(case: Case) -> None:
    run_on_machine(case)


def filled(count: int) -> MachineClient:
    """Return a client with a stream in which all entries are pending."""
    client = MachineClient()
    ask(client, "XGROUP CREATE s g 0 MKSTREAM")
    for number in range(1, count + 1):
        ask(client, f"XADD s {number} f v")
    ask(client, "XREADGROUP GROUP g ann STREAMS s >")
    return client


def with_new_state() -> MachineClient:
    client = filled(250)
    ask(client, "XNACK s g FAIL IDS 150 " + " ".join(map(str, range(200, 50, -1))))
    ask(client, "XCFGSET s IDMP-MAXSIZE 120")
    ask(client, "XADD s IDMP gone a * f v")
    client.advance(60_000)
    for number in range(130):
        ask(client, f"XADD s IDMP p {number} * f v")
    client.advance(60_000)
    ask(client, "XADD s IDMPAUTO q * f v")
    return client


def go_on(client: MachineClient, key: str = "s") -> list[object]:
    """Return the replies of commands that use and change the new state."""
    lines = [
        *(f"XADD {key} IDMP p {number} * f v" for number in (129, 10, 9)),
        f"XADD {key} IDMP gone a * f v",
        f"XADD {key} IDMPAUTO q * f v",
        f"XNACK {key} g SILENT IDS 1 1",
        f"XPENDING {key} g - + 300",
        f"XINFO STREAM {key} FULL",
    ]
    replies = [ask(client, line) for line in lines]
    found: Any = ask(client, f"XREADGROUP GROUP g bob CLAIM 999999 COUNT 160 STREAMS {key} >")
    return [*replies, found.items[0][1]]


def test_a_snapshot_has_the_state_of_its_beginning() -> None:
    client, machine = with_new_state(), RedisMachine()
    state_hash, slices = client.machine.state_hash(), client.machine.snapshot()
    first = next(slices)
    replies = go_on(client)
    machine.restore(iter([first, *slices]))
    assert machine.state_hash() == state_hash != client.machine.state_hash()
    assert go_on(MachineClient(machine, client.time_ms)) == replies
    assert machine.state_hash() == client.machine.state_hash()


def test_copies_have_the_new_state_and_go_their_own_ways() -> None:
    client = with_new_state()
    ask(client, "COPY s copied")
    assert client.call(b"RESTORE", b"restored", b"0", client.call(b"DUMP", b"s")) == OK
    assert go_on(client) == go_on(client, "copied") == go_on(client, "restored")


def test_dump_has_the_form_of_redis_7_if_it_can() -> None:
    client = filled(2)
    ask(client, "XNACK s g FAIL IDS 1 1")
    assert client.call(b"DUMP", b"s")[0] == type_numbers.STREAM_5
    ask(client, "XACK s g 1")
    assert client.call(b"DUMP", b"s")[0] == type_numbers.STREAM_2


def test_quiet_producers_take_no_memory_for_ever() -> None:
    client = MachineClient()
    for number in range(100):
        ask(client, f"XADD s MAXLEN 0 IDMP {number} a * f v")
        client.advance(10_000)
    shown: Any = ask(client, "XINFO STREAM s")
    assert (shown[b"pids-tracked"], shown[b"iids-added"]) == (9, 100)
    assert len(client.machine.keyspace.databases[0].values[b"s"]) <= 20


def test_pending_entries_in_the_order_of_their_deliveries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stream_groups, "_PART_MAX", 4)
    random, table, model = Random(1), PendingTable(), dict[int, Pending]()
    for step in range(1500):
        entry_id, pending = random.randrange(60), Pending(random.choice([b"a", b"b"]), random.randrange(20), 1)
        if step % 100 == 99:
            gone, before = PendingTable(), table.copy()
            for at in [at for at, each in model.items() if each.consumer == b"a"]:
                gone.put(at, model.pop(at))
            table.remove_all(gone)
            assert len([*before.items()]) == len(table) + len(gone)
        elif step % 10 == 0:
            table.append([100 + step], pending)
            model[100 + step] = pending
        elif random.random() < 0.4:
            assert table.pop(entry_id) == model.pop(entry_id, None)
        else:
            table.put(entry_id, pending)
            model[entry_id] = pending
        if step % 3 == 0:
            assert list(table.oldest()) == sorted(model.items(), key=lambda item: (item[1].delivered_ms, item[0]))


def test_claim_removes_many_deleted_entries_from_its_way() -> None:
    client = filled(costs.PASSED_MAX + 3)
    for first_id, left in (costs.PASSED_MAX // 2, costs.PASSED_MAX + 3), (costs.PASSED_MAX + 3, 1):
        ask(client, f"XTRIM s MINID {first_id}")
        client.advance(1)
        found: Any = ask(client, "XREADGROUP GROUP g bob CLAIM 1 COUNT 1 STREAMS s >")
        assert found.items[0][1][0][0] == b"%d-0" % first_id
        assert ask(client, "XPENDING s g")[0] in (left, left + 1)  # type: ignore


def test_xadd_does_not_walk_through_all_pending_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streams, "NEEDED_IN_XADD_MAX", 100)
    client = filled(500)
    ask(client, "XACK s g 50 450")
    ask(client, "XADD s ACKED MAXLEN 0 501 f v")
    assert ask(client, "XLEN s") == 500
    assert ask(client, "XTRIM s ACKED MAXLEN 0") == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "call", ["'XDELEX', 's', 'ACKED', 'IDS', 1, 1", "'XADD', 's', 'DELREF', 'MAXLEN', 9999, '*', 'f', 'v'"]
)
def test_a_script_cannot_look_at_many_groups_for_ever(call: str) -> None:
    client = MachineClient()
    client.call(*configure_command({"script_steps_max": 10**6}))
    client.machine.handle_write(
        context(9), [[b"XGROUP", b"CREATE", b"s", b"%d" % number, b"0", b"MKSTREAM"] for number in range(2000)]
    )
    reply = client.call(b"EVAL", b"for i = 1, 2000 do redis.call(%b) end" % call.encode(), b"0")
    assert isinstance(reply, Error)
    assert "was ended" in reply.text


def test_an_old_entry_counts_deliveries_beyond_the_highest_number() -> None:
    client = filled(1)
    ask(client, f"XCLAIM s g ann 0 1 RETRYCOUNT {INT64_MAX}")
    entry = context(99, START_MS)
    entry.version = SECOND_RELEASE
    client.machine.handle_write(entry, [b"XCLAIM s g ann 0 1".split()])
    assert ask(client, "XPENDING s g - + 1") == [[b"1-0", b"ann", 0, INT64_MAX + 1]]


def activity(client: MachineClient, key: str = "s") -> dict[bytes, tuple[int, int]]:
    shown: Any = ask(client, f"XINFO CONSUMERS {key} g")
    return {each[b"name"]: (each[b"idle"], each[b"inactive"]) for each in shown}


IN_VAIN = (
    "XREADGROUP GROUP g ann STREAMS s >",
    "XREADGROUP GROUP g ann CLAIM 999 STREAMS s >",
    "XCLAIM s g ann 999 1",
    "XAUTOCLAIM s g ann 999 0",
)


def with_pending_entry() -> MachineClient:
    client = MachineClient()
    for line in ("XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g bob STREAMS s >"):
        ask(client, line)
    client.advance(100)
    return client


@pytest.mark.parametrize("line", IN_VAIN)
def test_a_consumer_that_gets_nothing_is_seen_but_not_active(line: str) -> None:
    client = with_pending_entry()
    ask(client, line)
    ask(client, line.replace("ann", "bob"))
    assert activity(client) == {b"ann": (0, -1), b"bob": (0, 100)}
    ask(client, "XADD s 2 f v")
    ask(client, line.replace("999", "0"))
    assert activity(client)[b"ann"] == (0, 0)


def test_history_and_noack_are_no_activity() -> None:
    client = with_pending_entry()
    for line in ("XADD s 2 f v", "XREADGROUP GROUP g ann NOACK STREAMS s >", "XREADGROUP GROUP g bob STREAMS s 0"):
        ask(client, line)
    assert activity(client) == {b"ann": (0, -1), b"bob": (0, 100)}
    shown: Any = ask(client, "XINFO STREAM s FULL")
    assert [each[b"active-time"] for each in shown[b"groups"][0][b"consumers"]] == [-1, START_MS]


def test_snapshots_and_copies_keep_the_activity() -> None:
    client, machine = with_pending_entry(), RedisMachine()
    client.date_ahead_ms = 5000
    for line in (IN_VAIN[0], "XCLAIM s g bob 999 1", "XCFGSET s IDMP-MAXSIZE 5", "COPY s copied"):
        ask(client, line)
    client.call(b"RESTORE", b"restored", b"0", client.call(b"DUMP", b"s"))
    machine.restore(client.machine.snapshot())
    for key in ("s", "copied", "restored"):
        assert activity(MachineClient(machine, client.time_ms), key) == {b"ann": (0, -1), b"bob": (0, 100)}


def test_old_entries_keep_one_time_for_each_consumer() -> None:
    """Older members do not know the second time, so it must not be in a snapshot."""
    client = with_pending_entry()
    lines = [*IN_VAIN, "XGROUP CREATECONSUMER s g eve", "XREADGROUP GROUP g bob STREAMS s 0"]
    entry = context(client.index + 1, client.time_ms)
    entry.version = SECOND_RELEASE
    client.machine.handle_write(entry, [line.encode().split() for line in lines])
    assert activity(client) == {b"bob": (0, 0), b"eve": (0, 0)}
    group = client.machine.keyspace.databases[0].values[b"s"].groups[b"g"]
    assert msgspec.msgpack.encode((b"eve", client.time_ms, 0)) in group.pieces(b"g")


@pytest.mark.parametrize(
    "line", ["XCLAIM s g ann {} 1", "XAUTOCLAIM s g ann {} 0", "XREADGROUP GROUP g ann CLAIM {} STREAMS s >"]
)
@pytest.mark.parametrize(
    ("idle_ms_min", "version", "owner"),
    [(0, NEWEST, b"ann"), (1, NEWEST, b"bob"), (0, SECOND_RELEASE, b"bob")],
)
def test_a_claim_of_an_entry_from_a_server_whose_clock_is_ahead(
    line: str, idle_ms_min: int, version: int, owner: bytes
) -> None:
    ahead, client = with_pending_entry(), MachineClient()
    ask(ahead, "XCLAIM s g bob 0 1")
    assert client.call(b"RESTORE", b"s", b"0", ask(ahead, "DUMP s")) == OK
    entry = context(client.index + 1, client.time_ms)
    entry.version = version
    client.machine.handle_write(entry, [line.format(idle_ms_min).encode().split()])
    assert ask(client, "XPENDING s g")[3] == [[owner, b"1"]]


def test_a_waiting_claim_looks_at_a_repeated_stream_once() -> None:
    wait = wait_of(b"XREADGROUP GROUP g ann BLOCK 0 CLAIM 5 STREAMS s t s > > >".split())
    assert wait is not None
    assert wait.keys == [b"s", b"t"]


@pytest.mark.parametrize(("version", "tickets"), [(10, [0, 2, 1]), (11, [0, 1, 2])])
def test_the_order_in_which_the_clients_of_two_groups_are_served(version: int, tickets: list[int]) -> None:
    client = MachineClient()
    for group in "gh":
        ask(client, f"XGROUP CREATE s {group} 0 MKSTREAM")
    entry = context(client.index + 1)
    entry.version = version
    lines = (f"XREADGROUP GROUP {group} ann COUNT 1 BLOCK 0 STREAMS s >" for group in "ghg")
    entry.waiters = [Waiter(ticket, 0, line.encode().split()) for ticket, line in enumerate(lines)]
    client.machine.handle_write(entry, [exec_command([b"XADD s * f v".split()] * 2, {}, [])])
    assert [ticket for ticket, _ in entry.served] == tickets


def test_counting_bytes_for_maxsize_is_work_and_has_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stream_reading, "SIZE_BYTES_MAX", 100_000)
    client = MachineClient()
    for _ in range(5):
        ask(client, "XADD s *" + " f v" * 4000)

    def read_with(limit: str) -> tuple[int, int]:
        [(_, found)] = ask(client, f"XREAD {limit} 999999999 STREAMS s 0").items
        return len(found), client.machine.keyspace.budget.units // 1000

    assert (read_with("MAXSIZE"), read_with("MAXCOUNT")) == ((2, 8), (5, 0))
