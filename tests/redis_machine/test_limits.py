"""No command takes more work than the number of its words and the size of the data justify, whatever its arguments say.

The tests count the lines of Python that run, and measure no time. The limits are lowered here, so that counting is
quick.
"""

import gc
import sys
import zlib
from collections.abc import Callable
from functools import cache, partial
from random import Random
from types import FrameType
from typing import Any

import pytest

from raftkv.commands import glob
from raftkv.commands.command import Command, Kind
from raftkv.commands.replies import NULL_ARRAY, OK, Error
from raftkv.machine.internal_commands import configure_command, exec_command
from raftkv.redis.engine import database, lazy_free, limits
from raftkv.redis.engine.limits import COMMAND_TOO_LATE, REPEATED_TOO_OFTEN, TRANSACTION_TOO_LONG
from raftkv.redis.handlers import costs, sort
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb import listpack
from raftkv.redis.registry import SPECS
from tests.hostile.extremes import MEMBERS, PREPARATION, Extremes
from tests.redis_machine.casework import MachineClient, context, write_without_undo
from tests.redis_machine.rdb import made
from tests.support.limits import lower_transaction_limits

pytestmark = pytest.mark.long

STEPS_MAX = 20_000
"""The lowered limit: ten times the size of a prepared collection."""

LINES_MAX = 50 * STEPS_MAX
LINES_PER_WORD = 40
REPLY_ITEMS_MAX = 2 * STEPS_MAX
DRAWN = 12
"""The number of absurd lines for each command."""


class TooMuchWork(BaseException):
    """Ends a command, even an endless one. It is not an `Exception`, so the machine does not turn it into an error
    reply."""


def lines_run(function: Callable[..., Any], lines_max: int) -> tuple[Any, int]:
    """Return the result of the function, and how many lines of raftkv it has run. Raises TooMuchWork."""
    lines = 0

    def trace(frame: FrameType, event: str, _: Any) -> Any:
        nonlocal lines
        if event == "call":
            return trace if "raftkv" in frame.f_code.co_filename or "random" in frame.f_code.co_filename else None
        lines += event == "line"
        if lines > lines_max:
            raise TooMuchWork(lines_max)
        return trace

    before = sys.gettrace()
    was_enabled = gc.isenabled()
    gc.disable()  # the lines of finalizers would count
    sys.settrace(trace)
    try:
        return function(), lines
    finally:
        sys.settrace(before)
        if was_enabled:
            gc.enable()


@pytest.fixture
def low_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    # The translation of longer patterns would take a tenth of a second.
    monkeypatch.setattr(glob, "PATTERN_BYTES_MAX", 500)
    for name in ("REPEATED_COST_MAX", "TRANSACTION_COST_MAX", "BATCH_COST_MAX"):
        monkeypatch.setattr(limits, name, STEPS_MAX)
    monkeypatch.setattr(costs, "OFFSETS_MAX", STEPS_MAX)


@cache
def _snapshot() -> list[bytes]:
    client = MachineClient()
    for argv in PREPARATION:
        client.call(*argv)
    return list(client.machine.snapshot())


def prepared() -> MachineClient:
    client = MachineClient()
    client.machine.restore(iter(_snapshot()))
    return client


@pytest.mark.usefixtures("low_limits")
@pytest.mark.parametrize("spec", SPECS, ids=lambda spec: spec.name)
def test_absurd_arguments_are_answered_with_bounded_work(spec: Command) -> None:
    extremes = Extremes(Random(zlib.crc32(spec.name.encode())))
    client = prepared()
    for _ in range(DRAWN):
        argv = extremes.argv(spec)
        try:
            reply, _ = lines_run(partial(client.call, *argv), LINES_MAX + LINES_PER_WORD * len(argv))
        except TooMuchWork:
            pytest.fail(f"{len(argv)} words, endless or nearly: {argv[:12]}")
        assert items(reply) <= REPLY_ITEMS_MAX + 2 * len(argv), argv[:12]
        if spec.kind is Kind.WRITE:
            client = prepared()


def items(reply: Any) -> int:
    held = getattr(reply, "items", reply)
    return len(held) if isinstance(held, list) else 0


# Which commands are refused


@pytest.mark.usefixtures("low_limits")
def test_commands_on_large_data_are_not_refused() -> None:
    client = MachineClient()
    client.call(b"SADD", b"s", *(b"%d" % number for number in range(3 * STEPS_MAX)))
    assert client.call(b"SUNIONSTORE", b"d", b"s") == 3 * STEPS_MAX
    assert client.call(b"ZUNIONSTORE", b"d", b"1", b"s") == 3 * STEPS_MAX
    assert len(client.call(b"SORT", b"s")) == 3 * STEPS_MAX


@pytest.mark.parametrize("line", ["ZUNIONSTORE d 1 z", "ZRANGESTORE d z 0 -1", "SORT z ALPHA STORE d"])
def test_the_first_command_of_an_entry_is_never_too_late(monkeypatch: pytest.MonkeyPatch, line: str) -> None:
    """Once, commands on sixteen million members were refused for ever, because they count the bytes of the members
    after the members themselves."""
    client = MachineClient()
    client.call(b"ZADD", b"z", *(arg for number in range(3000) for arg in (b"1", b"member%d" % number)))
    monkeypatch.setattr(database, "Budget", partial(limits.Budget, 1000))
    entry = [line.encode().split(), [b"SORT", b"z", b"ALPHA", b"STORE", b"e"]]
    assert client.machine.handle_write(context(100), entry) == [3000, COMMAND_TOO_LATE]


@pytest.mark.usefixtures("low_limits")
@pytest.mark.parametrize(
    "line",
    [
        "SRANDMEMBER {k}set -100000",
        "HRANDFIELD {k}hash -9223372036854775807",
        "ZRANDMEMBER {k}zset -100000 WITHSCORES",
        "ZUNION 100" + " {k}zset" * 100,
        "ZUNIONSTORE d 100" + " {k}zset" * 100,
        "ZINTERSTORE d 100" + " {k}zset" * 100,
        "SORT {k}set ALPHA" + " GET #" * 100,
        "SORT {k}set ALPHA" + " GET #" * 100 + " STORE d",
    ],
)
def test_commands_whose_arguments_multiply_the_work_are_refused(line: str) -> None:
    client = prepared()
    before = client.machine.state_hash()
    assert client.call(*line.encode().split()) == REPEATED_TOO_OFTEN
    assert client.machine.state_hash() == before


@pytest.mark.parametrize("command", ["SINTER", "SUNION", "SDIFF", "SUNIONSTORE d", "SDIFFSTORE d"])
def test_a_set_that_is_named_many_times_is_read_once(command: str) -> None:
    once, often = (command.encode().split() + [b"{k}set"] * times for times in (2, 1000))
    client = prepared()
    _, lines = lines_run(lambda: client.call(*once), LINES_MAX)
    _, more_lines = lines_run(lambda: client.call(*often), LINES_MAX)
    assert more_lines < lines + 30 * len(often)


def test_the_difference_of_a_large_set_and_many_small_ones_is_quick() -> None:
    client = prepared()
    for number in range(100):
        client.call(b"SADD", b"other%d" % number, b"m%d" % number)
        client.call(b"ZADD", b"zother%d" % number, b"1", b"m%d" % number)
    others = [b"other%d" % number for number in range(100)]
    for argv in ([b"SDIFF", b"{k}set", *others], [b"ZDIFF", b"101", b"{k}zset", *(b"z" + name for name in others)]):
        reply, _ = lines_run(lambda argv=argv: client.call(*argv), 20 * MEMBERS)
        assert items(reply) in (MEMBERS - 100, 0) or len(reply) == MEMBERS - 100


def test_a_small_payload_that_holds_millions_of_members_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RESTORED_MEMBERS_MAX", 1000)
    client = MachineClient()
    node = listpack.pack([b"1"] * 30_000)
    assert node[6:-1] == b"\1" * 60_000
    packed = b"\x07" + node[:8] + b"\xe0\xff\x00" * 227 + b"\xe0\x3d\x00" + b"\x00\xff"
    payload = made.payload(18, b"\x01\x02\xc3", made.length(len(packed)), made.length(len(node)), packed)
    assert len(payload) < 2000
    assert client.call(b"RESTORE", b"l", b"0", payload) == Error("ERR Bad data format")
    monkeypatch.setattr(limits, "RESTORED_MEMBERS_MAX", 30_000)
    assert client.call(b"RESTORE", b"l", b"0", payload) == OK
    assert client.call(b"LLEN", b"l") == 30_000
    monkeypatch.setattr(limits, "RESTORED_MEMBERS_MAX", 2_000_000)
    monkeypatch.setattr(database, "Budget", partial(limits.Budget, 50_000))
    entry = [[b"RESTORE", b"l%d" % number, b"0", payload] for number in range(4)]
    replies = client.machine.handle_write(context(100), entry)
    assert replies == [OK, OK, COMMAND_TOO_LATE, COMMAND_TOO_LATE]


# Transactions and entries


@pytest.mark.usefixtures("low_limits")
def test_a_transaction_of_many_long_commands_is_refused_as_a_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    lower_transaction_limits(monkeypatch)
    client = prepared()
    long = [b"SUNIONSTORE", b"d", b"{k}set"]
    assert client.call(*exec_command([[b"SET", b"a", b"1"], *[long] * 150], {}, [])) == TRANSACTION_TOO_LONG
    assert client.call(b"EXISTS", b"a") == 0
    assert client.call(*exec_command([[b"SET", b"a", b"1"], *[long] * 10], {}, [])) == [OK, *[MEMBERS] * 10]
    assert client.call(*exec_command([long], {}, [(0, b"{k}set", 0)])) == NULL_ARRAY


@pytest.mark.usefixtures("low_limits")
def test_reads_do_not_use_the_work_limit_of_writes() -> None:
    """Only the member that replies executes reads. If they counted, this member would refuse a write that the others
    accept."""
    commands = [[b"SORT_RO", b"{k}set", b"ALPHA"], [b"SUNIONSTORE", b"d", b"{k}set"], [b"GEOSEARCH", b"{k}geo"]] * 30
    hashes = set()
    for wants_replies in (True, False):
        machine = prepared().machine
        entry = context(1)
        entry.wants_replies = wants_replies
        machine.handle_write(entry, commands)
        hashes.add(machine.state_hash())
    assert len(hashes) == 1


@pytest.mark.usefixtures("low_limits")
def test_reads_beside_writes_in_a_transaction_have_its_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    lower_transaction_limits(monkeypatch)
    search = b"GEOSEARCH {k}geo FROMLONLAT 1 1 BYRADIUS 30000 km COUNT 1".split()
    client = prepared()
    assert "too much work" in client.call(*exec_command([*[search] * 100, [b"SET", b"a", b"1"]], {}, [])).text
    assert client.call(b"GET", b"a") is None


@pytest.mark.usefixtures("low_limits")
@pytest.mark.parametrize("line", ["XRANGE {k}stream - +", "LRANGE {k}list 1 -1", "ZRANGE {k}zset 1 -1"])
def test_long_replies_in_a_transaction_count_as_work(line: str) -> None:
    """Once, a transaction with 50,000 reads of a stream with 1000 entries stopped the leader for a minute, and took 15
    GB of memory."""
    replies = prepared().call(*exec_command([line.encode().split()] * (STEPS_MAX + 1), {}, []))
    assert isinstance(replies[-1], Error)


@pytest.mark.usefixtures("low_limits")
def test_copies_of_a_hash_in_a_transaction_count_as_work() -> None:
    """Once, a transaction with 100,000 HGETALLs took seven gigabytes."""
    client = prepared()
    client.call(b"HSET", b"h", *[b"%d" % number for number in range(1600)])
    replies = client.call(*exec_command([[b"HGETALL", b"h"]] * STEPS_MAX, {}, []))
    assert [type(reply) for reply in replies] == [dict] * (STEPS_MAX // 100) + [Error] * (STEPS_MAX - STEPS_MAX // 100)


@pytest.mark.usefixtures("low_limits")
@pytest.mark.parametrize(
    ("write", "read"),
    [("HSET {k}hash n%d 1", "HGETALL {k}hash"), ("SADD {k}set n%d", "SMEMBERS {k}set"), ("SET n%d 1", "KEYS *")],
)
def test_long_replies_between_writes_count_as_work(write: str, read: str) -> None:
    """Each reply copies the changes since the first one. Once, a transaction with 50,000 such pairs took 100 GB of
    memory. All members stop at the same read."""
    pairs = [line.encode().split() for number in range(1000) for line in (write % number, read)]
    hashes = set()
    for wants_replies in (True, False):
        machine = prepared().machine
        machine.handle_write(context(1), [[b"MSET", *[b"%d" % number for number in range(4000)]]])
        entry = context(2)
        entry.wants_replies = wants_replies
        [reply] = write_without_undo(machine, entry, [exec_command(pairs, {}, [])])
        assert "replies are too large" in reply.text
        hashes.add(machine.state_hash())
    assert len(hashes) == 1


def test_short_commands_that_take_much_memory_count_as_work() -> None:
    """An edit of a long string takes 2 KB, at any place. An edit beyond the end of a short string fills the gap with
    zeros. BITOP takes as much memory as its result."""
    client = MachineClient()
    client.call(b"SETRANGE", b"long", b"536870911", b"x")
    client.call(b"SET", b"short", b"x")

    def steps(line: str) -> int:
        return client.machine.steps_of(line.encode().split(), 0)

    def spent(line: str) -> int:
        client.call(*line.encode().split())
        return client.machine.keyspace.budget.units

    for line in ("SETBIT {} 7 1", "SETRANGE {} 7 x", "BITFIELD {} SET u8 0 1"):
        assert (steps(line.format("short")), steps(line.format("long"))) == (0, 9)
    assert (spent("SETRANGE short 7 x"), spent("SETRANGE long 7 x")) == (0, 9)
    assert spent("SETBIT filled 130000 1") == 130000 // 8 // 256
    assert spent("SETRANGE far 536870911 x") == 136
    assert spent("BITFIELD long SET u8 0 1 SET u8 8 1") == 18
    edits = [[b"SETRANGE", b"far%d" % number, b"536870911", b"x"] for number in range(60_000)]
    assert client.call(*exec_command(edits, {}, [])) == TRANSACTION_TOO_LONG
    assert steps("BITOP NOT d long") > 2_000_000
    assert client.call(*exec_command([[b"BITOP", b"NOT", b"d", b"long"]] * 10, {}, [])) == TRANSACTION_TOO_LONG


@pytest.mark.parametrize("line", ["INCRBYFLOAT number 1e4900", "HINCRBYFLOAT hash field 1e4900"])
def test_numbers_with_thousands_of_digits_count_as_work(line: str) -> None:
    """Once, a transaction with 100,000 such commands stopped all members for seven seconds."""
    client = MachineClient()
    client.call(*line.encode().split())
    assert client.machine.keyspace.budget.units == 4901 // 64


def test_compressed_libraries_count_as_work() -> None:
    """Otherwise many such commands could stop all members for seconds, although most of them are refused. The first
    wrong library ends the command, and the second one is not unpacked."""
    client, size = MachineClient(), 1 + 264 * 4000
    compressed = b"\x00a" + b"\xe0\xff\x00" * 4000
    library = b"\xc3" + made.length(len(compressed)) + made.length(size) + compressed
    reply = client.call(b"FUNCTION", b"RESTORE", made.payload(0xF5, library, b"\xf5", library))
    assert reply == Error("ERR Missing library metadata")
    translation = 1_000_000
    assert client.machine.keyspace.budget.units == size // limits.NEW_BYTES_PER_UNIT + translation


def test_a_payload_for_restore_ends_a_pipeline() -> None:
    """Its length alone says little: 1.2 MB can unpack to 106 MB."""
    client, size = MachineClient(), 1 + 264 * 4000
    compressed = b"\x00a" + b"\xe0\xff\x00" * 4000
    string = b"\xc3" + made.length(len(compressed)) + made.length(size) + compressed
    text = b"\xc3" * 6400

    def steps(payload: bytes) -> int:
        assert client.call(b"RESTORE", b"key", b"0", payload, b"REPLACE") == OK
        return client.machine.steps_of([b"RESTORE", b"key", b"0", payload, b"REPLACE"], 0)

    assert steps(made.payload(0, string)) > len(compressed)
    assert steps(made.payload(1, made.length(1), string)) > len(compressed)
    assert steps(made.payload(0, made.string(text))) == len(text) // 32
    members = made.payload(2, made.strings(*(b"%04d" % number for number in range(1000))))
    assert steps(members) == len(members) // 4


def test_commands_for_whole_databases_look_at_none_of_the_others() -> None:
    """Otherwise a pipeline of them would stop a member that has 10,000 databases."""
    machine = RedisMachine(10_000)
    for line in ("SWAPDB 0 1", "FLUSHDB"):
        assert lines_run(partial(machine.steps_of, line.encode().split(), 0), 100)[0] == 0


def test_a_snapshot_looks_at_each_database_a_few_times() -> None:
    """Otherwise each snapshot would stop a member that has 10,000 databases."""
    machine = RedisMachine(1000)
    assert len(lines_run(lambda: list(machine.snapshot()), 200 * 1000)[0]) > 1


def test_flushall_counts_the_databases_as_work() -> None:
    """With 10,000 databases, each FLUSHALL takes nine milliseconds. A script or transaction had them without end."""
    client = MachineClient(RedisMachine(10_000))
    assert client.call(b"FLUSHALL") == OK
    assert client.machine.steps_of([b"FLUSHALL"], 0) == client.machine.keyspace.budget.units == 10_000
    assert client.call(*exec_command([[b"FLUSHALL"]] * 501, {}, [])) == TRANSACTION_TOO_LONG


def test_a_long_range_of_a_stream_ends_a_pipeline() -> None:
    """Once, thousands of them went together, and other clients waited for ten seconds."""
    client = MachineClient()
    for _ in range(50):
        client.call(b"XADD", b"x", b"*", b"field", b"value")

    def steps(line: str) -> int:
        return client.machine.steps_of(line.encode().split(), 0)

    assert steps("XRANGE x - +") == steps("XREVRANGE x + - COUNT 1000") == 100
    assert steps("XRANGE x - + COUNT 7") == 14
    assert steps("XRANGE x 5-1 5-1") == 2


def test_members_with_bytes_and_with_a_rope_count_the_same() -> None:
    """A member that was restored from a snapshot has bytes where the others have a rope. Once, it counted fewer steps,
    and could execute a transaction that the others refused."""
    for line in ("SETRANGE k 7 x", "SETBIT k 7 0", "SETBIT k 140000 1", "SETBIT k 170000 1", "BITFIELD k SET u8 0 1"):
        roped, restored = MachineClient(), MachineClient()
        roped.call(b"SET", b"k", b"x" * 20_000)
        roped.call(b"SETBIT", b"k", b"0", b"1")
        restored.machine.restore(iter(list(roped.machine.snapshot())))
        counted = []
        for client in (roped, restored):
            ahead = client.machine.steps_of(line.encode().split(), 0)
            client.call(*line.encode().split())
            counted.append((ahead, client.machine.keyspace.budget.units))
        assert counted[0] == counted[1], line


def test_entries_of_version_1_have_no_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Such an entry was written before all members had limits. Its results must stay the same for ever."""
    monkeypatch.setattr(limits, "REPEATED_COST_MAX", 10)
    monkeypatch.setattr(limits, "BATCH_COST_MAX", 10)
    machine = prepared().machine
    entry = context(1)
    entry.version = 1
    line = [b"ZUNIONSTORE", b"d", b"3", *[b"{k}zset"] * 3]
    assert machine.handle_write(entry, [line] * 3) == [MEMBERS] * 3


def test_entries_of_version_1_accept_values_that_are_refused_now(monkeypatch: pytest.MonkeyPatch) -> None:
    """If a member refused these while it replays an old log, its state would differ from the replies that clients have
    got."""
    monkeypatch.setattr(sort, "_LONG_BYTES_MAX", 10_000)
    header = b"HYLL\1" + bytes(11)
    elements = [b"%d" % number for number in range(9)]
    lines = [
        [b"PFADD", b"broken", *elements],
        [b"PFADD", b"long", b"x"],
        [b"SORT", b"l", b"GET", b"text*", b"STORE", b"d"],
    ]

    def replies(version: int) -> list[Any]:
        client = MachineClient()
        client.call(b"SET", b"broken", header + b"\x7f\xff\x00")  # one register too many
        client.call(b"SET", b"long", header + bytes(40_000))
        client.call(b"SET", b"text1", b"x" * 2_000_000)
        client.call(b"RPUSH", b"l", b"1")
        entry = context(1)
        entry.version = version
        return client.machine.handle_write(entry, lines)

    assert replies(1) == [1, 1, 1]
    assert all(isinstance(reply, Error) for reply in replies(2))


@pytest.mark.parametrize(
    ("script", "most"),
    [
        ("redis.call('COPY', 'list', 'copy:' .. count)", 30_500),
        ("redis.error_reply(text)", 6_000),
    ],
)
def test_scripts_cannot_copy_without_end(script: str, most: int) -> None:
    """With 100 bytes, a client once kept every member busy for four seconds, and took a gigabyte from each. With the
    other script, for 25 seconds."""
    begin = "local text, count = string.rep('x', 100000), 0 "
    source = f"{begin} while count < {most} do count = count + 1 {script} end redis.call('SET', 'ended', 1)"

    def ends(version: int) -> bool:
        client = MachineClient()
        client.call(b"RPUSH", b"list", *[b"x"] * 5000)
        entry = context(1)
        entry.version = version
        client.machine.handle_write(entry, [[b"EVAL", source.encode(), b"0"]])
        return bool(client.call(b"EXISTS", b"ended") == 1)

    assert not ends(10)


@pytest.mark.parametrize("start", [b"", b"0x"])
def test_long_texts_that_are_nearly_numbers_are_refused_at_once(start: bytes) -> None:
    """Once, the time grew with the square of the length. A single ZADD like this would have kept all members busy for
    hours, and again after each restart. If it is so again, this test does not end."""
    wrong, short = start + b"1" * 1_000_000 + b"x", start + b"1" * 5000 + b"x"
    client = MachineClient()
    client.call(b"SET", b"number", short)
    client.call(b"HSET", b"hash", b"f", short)
    for argv in (
        [b"ZADD", b"z", wrong, b"a"],
        [b"ZINCRBY", b"z", wrong, b"a"],
        [b"ZCOUNT", b"z", b"0", wrong],
        [b"GEOADD", b"g", wrong, b"1", b"a"],
        [b"ZUNION", b"1", b"z", b"WEIGHTS", wrong],
    ):
        assert isinstance(client.call(*argv), Error)
    for _ in range(1000):
        assert isinstance(client.call(b"INCRBYFLOAT", b"number", b"1"), Error)
        assert isinstance(client.call(b"HINCRBYFLOAT", b"hash", b"f", b"1"), Error)


@pytest.mark.parametrize("call", ["struct.unpack, 's', text", "redis.acl_check_cmd, text"])
def test_scripts_cannot_read_a_long_text_again_and_again(call: str) -> None:
    """Both functions read the whole text for one step. If one does so again, this test takes very long: with a text of
    60 MB, all members were busy for ten minutes."""
    script = f"local text = string.rep('x', 30000000) while true do pcall({call}) end"
    reply = MachineClient().call(b"EVAL", script.encode(), b"0")
    assert isinstance(reply, Error)
    assert "script-steps-max" in reply.text


# Reads whose replies nobody needs


def test_reads_are_skipped_if_nobody_needs_the_replies() -> None:
    machine = prepared().machine
    while lazy_free.members_waiting():  # earlier tests have left something to free, and each entry would free a part
        lazy_free.free_some()
    entry = context(1)
    entry.wants_replies = False
    reads = [[b"SORT_RO", b"{k}set", b"ALPHA"], [b"srandmember", b"{k}set", b"-10000"], [b"GET", b"{k}string"]] * 50
    for commands in (reads, [exec_command(reads, {}, [])]):
        _, lines = lines_run(lambda commands=commands: machine.handle_write(entry, commands), LINES_MAX)
        assert lines < 200 * len(reads)  # admission looks at each, but one SORT would take thousands
    machine.handle_write(
        entry, [[b"GET", b"a"], [b"SET", b"a", b"1"], exec_command([[b"GET", b"a"], [b"INCR", b"a"]], {}, [])]
    )
    assert machine.keyspace.databases[0].values[b"a"] == b"2"


def test_the_steps_of_an_absurd_count_fit_into_a_message() -> None:
    """A follower tells the leader how much work a command is. Once, the number was too large for the message, and the
    follower stopped."""
    machine = RedisMachine()
    machine.handle_write(context(1), [[b"SADD", b"s", b"a"]])
    for line in (b"SRANDMEMBER s -9223372036854775807", b"SSCAN s 0 COUNT -9223372036854775808"):
        assert 0 <= machine.steps_of(line.split(), 0) <= limits.BATCH_COST_MAX


def test_sort_with_many_long_patterns_is_refused() -> None:
    """SORT creates a name of 8,000 bytes for each element and each pattern. This once stopped the member for eight
    seconds."""
    machine = RedisMachine()
    machine.handle_write(context(1), [[b"RPUSH", b"l", *(b"%d" % number for number in range(2000))]])
    sort = [b"SORT", b"l", *[b"GET", b"*" * 8000] * 500]
    assert machine.handle_write(context(2), [sort]) == [REPEATED_TOO_OFTEN]


# Long elements


@pytest.mark.parametrize("order", ["'ALPHA'", "'BY', 'a*'"])
def test_a_script_cannot_sort_long_elements_without_end(order: str) -> None:
    """Once, a script of 60 bytes stopped all members for half an hour, with a list of one element of 60 MB."""
    client = MachineClient()
    client.call(*configure_command({"script_steps_max": 1_000_000}))
    client.call(b"RPUSH", b"l", b"x" * 1_000_000, b"1")
    reply = client.call(b"EVAL", f"for i = 1, 300 do redis.call('SORT', 'l', {order}) end".encode(), b"0")
    assert "script-steps-max" in reply.text


def test_sort_does_not_copy_a_long_element_for_thousands_of_patterns() -> None:
    client = MachineClient()
    client.call(b"RPUSH", b"l", b"x" * 1_000_000)
    for order in ([b"ALPHA"], [b"BY", b"nosort"]):
        assert client.call(b"SORT", b"l", *order, *[b"GET", b"a*"] * 2500) == REPEATED_TOO_OFTEN


@pytest.mark.parametrize("call", ["'DUMP', 'z'", "'ZUNIONSTORE', 'stored', 1, 'z'"])
def test_a_script_cannot_copy_or_compare_long_members_without_end(call: str) -> None:
    client = MachineClient()
    client.call(*configure_command({"script_steps_max": 1_000_000}))
    client.call(b"ZADD", b"z", b"1", b"x" * 1_000_000 + b"a", b"1", b"x" * 1_000_000 + b"b")
    reply = client.call(b"EVAL", f"for i = 1, 150 do redis.call({call}) end".encode(), b"0")
    assert "script-steps-max" in reply.text


@pytest.mark.parametrize("call", ["'SSCAN', 's', 0, 'MATCH'", "'KEYS'", "'SCAN', 0, 'MATCH'"])
def test_a_script_cannot_search_long_names_without_end(call: str) -> None:
    client = MachineClient()
    client.call(*configure_command({"script_steps_max": 1_000_000}))
    client.call(b"SADD", b"s", b"x" * 1_000_000)
    client.call(b"SET", b"x" * 1_000_000, b"1")
    reply = client.call(b"EVAL", f"for i = 1, 100 do redis.call({call}, '*x?y*') end".encode(), b"0")
    assert "script-steps-max" in reply.text


def test_the_bytes_of_an_element_of_a_hyperloglog_count_as_work() -> None:
    client = MachineClient()
    client.call(b"PFADD", b"h", b"x" * 100_000)
    assert client.machine.keyspace.budget.units > 3000


# Many keys that expire


def test_to_remove_a_deadline_is_never_much_work() -> None:
    client = MachineClient()
    for number in range(5000):
        client.call(b"SET", b"%d" % number, b"1", b"EX", b"%d" % (1000 + number % 99))
    lines = [lines_run(partial(client.call, b"PERSIST", b"%d" % number), LINES_MAX)[1] for number in range(5000)]
    assert max(lines) < 200
    assert not client.machine.keyspace.databases[0].deadlines


@pytest.mark.parametrize(
    "lines",
    [
        "SET {} 1 PX {ms}; SET {} 1 EX 1000",
        "HSETEX {} PX {ms} FIELDS 1 a 1; HEXPIRE {} 1000 FIELDS 1 a",
        "HSETEX {} PX {ms} FIELDS 1 a 1; HSETEX {} EX 1000 FIELDS 1 b 1; HDEL {} a",
        "HSETEX {} PX {ms} FIELDS 1 a 1; DEL {}",
    ],
)
def test_deadlines_that_are_gone_leave_no_work_for_later(lines: str) -> None:
    client = MachineClient()
    client.call(*lines.split(";")[0].format("first", ms=500).encode().split())
    for line in lines.split(";"):
        for number in range(1000):
            client.call(*line.format(number, ms=1000).encode().split())
    assert lines_run(partial(client.advance, 2000), LINES_MAX)[1] < 500


@pytest.mark.parametrize("is_one_left", [True, False])
def test_a_script_cannot_search_for_living_keys_again_and_again(
    monkeypatch: pytest.MonkeyPatch, is_one_left: bool
) -> None:
    client = MachineClient()
    client.call(*configure_command({"script_steps_max": 20_000}))
    for number in range(2000):
        client.call(b"SET", b"%d" % number, b"1", b"EX", b"1")
    if is_one_left:
        client.call(b"SET", b"left", b"1")
    monkeypatch.setattr(database, "SWEEP_KEYS_MAX", 0)
    client.advance(1000)
    assert client.call(b"EVAL", b"return redis.call('RANDOMKEY')", b"0") == (b"left" if is_one_left else None)
    reply = client.call(b"EVAL", b"while true do redis.call('RANDOMKEY') end", b"0")
    assert "script-steps-max" in reply.text


def test_a_pipeline_of_randomkey_is_cut_while_keys_are_overdue(monkeypatch: pytest.MonkeyPatch) -> None:
    client = MachineClient()
    for number in range(2000):
        client.call(b"SET", b"%d" % number, b"1", b"EX", b"1")
    assert client.machine.steps_of([b"RANDOMKEY"], 0) == 0
    monkeypatch.setattr(database, "SWEEP_KEYS_MAX", 0)
    client.advance(1000)
    assert client.machine.steps_of([b"RANDOMKEY"], 0) == 500


def test_a_pipeline_of_keys_is_cut_when_the_keys_cannot_be_listed_later(monkeypatch: pytest.MonkeyPatch) -> None:
    client = MachineClient()
    for number in range(2000):
        client.call(b"SET", b"%d" % number, b"1", b"EX", b"1")
    client.call(b"SET", b"stays", b"1", b"EX", b"9")
    assert client.machine.steps_of([b"KEYS", b"*"], 0) == 0
    monkeypatch.setattr(database, "SWEEP_KEYS_MAX", 0)
    client.advance(1000)
    assert client.machine.steps_of([b"KEYS", b"*"], 0) == 200
    assert client.call(b"KEYS", b"*") == [b"stays"]


class CountedArguments(list[bytes]):
    """Counts how many words are copied when somebody takes a part of a command."""

    copied = 0

    def __getitem__(self, place: Any) -> Any:
        found = super().__getitem__(place)
        if not isinstance(place, slice):
            return found
        CountedArguments.copied += len(found)
        return CountedArguments(found)


@pytest.mark.parametrize(
    ("line", "option"),
    [
        ("ZUNIONSTORE d 1 z", "AGGREGATE MIN"),
        ("ZUNIONSTORE d 1 z", "WEIGHTS 1"),
        ("ZUNION 1 z", "WITHSCORES"),
        ("ZINTERCARD 1 z", "LIMIT 1"),
        ("SINTERCARD 1 s", "LIMIT 1"),
        ("SORT l", "BY x"),
        ("ZADD z", "CH"),
        ("XADD x", "NOMKSTREAM"),
        ("GEORADIUS g 1 1 1 m", "STORE d"),
        ("BITFIELD b", "OVERFLOW SAT"),
    ],
)
def test_a_repeated_option_is_read_in_one_pass(line: str, option: str) -> None:
    client = MachineClient()
    client.call(b"ZADD", b"z", b"1", b"a")
    args = CountedArguments([*line.encode().split(), *option.encode().split() * 1000])
    CountedArguments.copied = 0
    client.machine.handle_write(context(client.index + 1), [args])
    assert CountedArguments.copied <= 10 * len(args), "a million of these options would stop all members for hours"
