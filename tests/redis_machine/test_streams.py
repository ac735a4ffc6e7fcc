"""Streams. The cases below run on the machine here, and on a real redis-server in test_against_redis.py. The other
tests are about members that have reached a state in different ways, and about streams that a hostile client has made.
"""

import sys
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftkv.commands.replies import OK, Error, KeyedReplies, LazyItems, Reply, stream_id_text
from raftkv.machine.interface import Context
from raftkv.machine.internal_commands import configure_command
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import LISTED_MAX
from raftkv.redis.handlers import costs
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb import listpack, type_numbers
from raftkv.redis.rdb.fields import FieldWriter
from raftkv.redis.rdb.payload import with_footer
from raftkv.redis.types.stream import delivery as stream_delivery
from raftkv.redis.types.stream import group_commands as stream_groups
from raftkv.redis.types.stream import groups as stream_groups_type
from raftkv.redis.types.stream import rdb as rdb_streams
from raftkv.redis.types.stream.groups import Pending, PendingTable
from raftkv.redis.types.stream.ids import parse_id
from raftkv.redis.types.stream.node import ID_MAX
from raftkv.redis.types.stream.rdb import _elements_of, _put_id
from tests.redis_machine.casework import START_MS, Case, MachineClient, cases, context, error, run_on_machine

FIRST: Reply = [b"1-1", [b"f", b"a"]]
SECOND: Reply = [b"2-1", [b"f", b"b"]]
THIRD: Reply = [b"3-1", [b"g", b"c"]]
HIGHEST: Reply = [b"18446744073709551615-5", [b"f", b"b"]]

UNBALANCED = "Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified."

CASES = cases(
    {
        "XADD and reads": [
            ("XADD s 1-1 f a", b"1-1"),
            ("XADD s 2-1 f b", b"2-1"),
            ("XADD s MAXLEN 5 3-1 g c", b"3-1"),
            ("XADD s 2-9 f x", error("The ID specified in XADD is equal or smaller than the target stream top item")),
            ("XLEN s", 3),
            ("XRANGE s - +", [FIRST, SECOND, THIRD]),
            ("XREVRANGE s + - COUNT 2", [THIRD, SECOND]),
            ("XREAD COUNT 1 STREAMS s 1-1", KeyedReplies([(b"s", [SECOND])])),
            ("XREAD BLOCK 0 STREAMS s 2-1", KeyedReplies([(b"s", [THIRD])])),
            ("XREAD COUNT 1 STREAMS s", error(UNBALANCED)),
        ],
        "the lowest and the highest time": [
            ("XADD s 1-1 f a", b"1-1"),
            ("XADD s 18446744073709551615-5 f b", b"18446744073709551615-5"),
            ("XRANGE s - +", [FIRST, HIGHEST]),
            ("XDEL s 18446744073709551615-5", 1),
            ("XRANGE s - +", [FIRST]),
        ],
        "XDEL, XTRIM and XSETID": [
            *((f"XADD s {number}-1 f a", b"%d-1" % number) for number in range(1, 6)),
            ("XDEL s 1-1 3-1 3-1 9-1", 2),
            ("XTRIM s MAXLEN 2", 1),
            ("XTRIM s MINID 5", 1),
            ("XRANGE s - +", [[b"5-1", [b"f", b"a"]]]),
            ("XSETID s 9-0", OK),
            ("XADD s 9-* f a", b"9-1"),
        ],
        "XADD of an entry from a distant future": [
            ("XADD s 1-1 f a", b"1-1"),
            ("XADD s 9999999999999999999-1 f b", b"9999999999999999999-1"),
            ("XRANGE s - +", [[b"1-1", [b"f", b"a"]], [b"9999999999999999999-1", [b"f", b"b"]]]),
        ],
        "consumer groups": [
            ("XGROUP CREATE s g 0 MKSTREAM", OK),
            ("XADD s 1-1 f a", b"1-1"),
            ("XADD s 2-1 f b", b"2-1"),
            ("XREADGROUP GROUP g ann BLOCK 0 STREAMS s >", KeyedReplies([(b"s", [FIRST, SECOND])])),
            ("XPENDING s g", [2, b"1-1", b"2-1", [[b"ann", b"2"]]]),
            ("XCLAIM s g bob 0 1-1", [FIRST]),
            ("XACK s g 1-1 7-7", 1),
            ("XAUTOCLAIM s g bob 0 0", [b"0-0", [SECOND], []]),
            ("XREADGROUP GROUP g bob STREAMS s 0", KeyedReplies([(b"s", [SECOND])])),
            ("XGROUP DELCONSUMER s g bob", 1),
            ("XINFO STREAM nothing", error("no such key")),
        ],
    }
)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_cases(case: Case) -> None:
    run_on_machine(case)


@pytest.fixture
def client() -> MachineClient:
    return MachineClient()


def ask(client: MachineClient, line: str) -> object:
    return client.call(*line.encode().split())


def restored(client: MachineClient) -> MachineClient:
    """Return a member that begins with a snapshot of the other one."""
    machine = RedisMachine()
    machine.restore(client.machine.snapshot())
    copy = MachineClient(machine)
    copy.index = client.index
    return copy


def check_alike(one: MachineClient, other: MachineClient) -> None:
    assert one.machine.state_hash() == other.machine.state_hash()
    assert sum(one.machine.digests()) == sum(other.machine.digests())


@pytest.mark.parametrize("change", ["XDEL s 1-1", "XDEL s 2-1 1-1", "XTRIM s MAXLEN 2", "XADD s MAXLEN 3 9-1 f v"])
def test_a_restored_member_has_the_same_digest_after_deletions(change: str) -> None:
    old = MachineClient()
    for number in range(1, 6):
        ask(old, f"XADD s {number}-1 f v")
    new = restored(old)
    for member in (old, new):
        ask(member, change)
    check_alike(old, new)


def test_nodes_end_at_the_same_entry_on_a_restored_member() -> None:
    """The first sequence number is high. Entries store their distance from it, so here they take much room in a
    listpack."""
    old = MachineClient()
    ask(old, f"XADD s 1-{2**63} first v")
    for number in range(1, 20):
        ask(old, f"XADD s {number << 23}-0 g {'x' * 26}")
    new = restored(old)
    for member in (old, new):
        for number in range(20, 100):
            ask(member, f"XADD s {number << 23}-0 g {'x' * 26}")
    check_alike(old, new)


def test_xdel_counts_each_entry_once() -> None:
    client = MachineClient()
    for number in range(1, 251):
        ask(client, f"XADD s {number}-1 f {number}")
    assert ask(client, "XDEL s 1-1 2-1 130-1 130-1 999-1 249-1 1-2") == 4
    assert ask(client, "XLEN s") == 246
    assert ask(client, "XRANGE s - 3-1") == [[b"3-1", [b"f", b"3"]]]
    assert ask(client, "XRANGE s 129-1 131-1") == [[b"129-1", [b"f", b"129"]], [b"131-1", [b"f", b"131"]]]
    assert ask(client, "XTRIM s MAXLEN 2") == 244
    assert ask(client, "XRANGE s - +") == [[b"248-1", [b"f", b"248"]], [b"250-1", [b"f", b"250"]]]


def test_entries_may_be_claimed_in_any_order() -> None:
    client = MachineClient()
    ask(client, "XGROUP CREATE s g 0 MKSTREAM")
    ids = [*range(1, 1500)]
    for number in ids:
        ask(client, f"XADD s {number}-0 f v")
    ask(client, "XREADGROUP GROUP g a STREAMS s >")
    for first in (1400, 700, 2, 1, 0):
        ask(client, f"XAUTOCLAIM s g b 0 {first} COUNT 300")
    pending = client.machine.keyspace.databases[0].values[b"s"].groups[b"g"].consumers[b"b"].pending  # type: ignore
    found = [entry_id >> 64 for entry_id, _ in pending.copy().items()]
    assert found == sorted({*range(1, 302), *range(700, 1000), *range(1400, 1500)})
    assert (pending.first_id >> 64, pending.last_id >> 64, len(pending)) == (1, 1499, len(found))
    check_alike(client, restored(client))


# Payloads


def payload(*, entries_added: int = 1, delivered_date: int = 0, deliveries: int = 1, entry_ms: int = 0) -> bytes:
    """A stream with the entry 5-0, which is pending in a group."""
    writer, first = FieldWriter(), 5 << 64
    writer.put_length(1)
    writer.put_string(first.to_bytes(16, "big"))
    writer.put_string(listpack.pack(_elements_of(first, [b"f"], [(first + (entry_ms << 64), [b"f", b"v"])])))
    writer.put_length(1)
    for entry_id in (first, first + (entry_ms << 64), 0):
        _put_id(writer, entry_id)
    writer.put_length(entries_added)
    writer.put_length(1)
    writer.put_string(b"g")
    _put_id(writer, first)
    writer.put_length(1)
    writer.put_length(1)
    writer.parts.append(first.to_bytes(16, "big"))
    writer.put_date(delivered_date)
    writer.put_length(deliveries)
    writer.put_length(1)
    writer.put_string(b"consumer")
    writer.put_date(0)
    writer.put_length(1)
    writer.parts.append(first.to_bytes(16, "big"))
    return with_footer(bytes((type_numbers.STREAM_2,)) + b"".join(writer.parts))


def test_a_stream_can_be_restored() -> None:
    client = MachineClient()
    assert client.call(b"RESTORE", b"s", b"0", payload()) == OK
    assert ask(client, "XRANGE s - +") == [[b"5-0", [b"f", b"v"]]]


@pytest.mark.parametrize(
    "numbers",
    [{"entries_added": 2**64 - 2}, {"deliveries": 2**64 - 2}, {"delivered_date": -(2**63)}, {"entry_ms": -1}],
)
def test_restore_refuses_numbers_that_a_snapshot_cannot_store(numbers: dict[str, int]) -> None:
    """A snapshot cannot store numbers beyond 64 bits. If RESTORE accepted them, the member could take no snapshot any
    more."""
    client = MachineClient()
    reply = client.call(b"RESTORE", b"s", b"0", payload(**numbers))
    for _ in range(2):
        ask(client, "XADD s * f v")
        ask(client, "XREADGROUP GROUP g consumer STREAMS s 0")
    check_alike(client, restored(client))
    assert reply == Error("ERR Bad data format")


def test_restore_refuses_streams_until_all_members_know_them() -> None:
    """Members of an older version refuse the payload with the same error."""
    machine = RedisMachine()
    entry = Context(index=1, term=1, time_ms=START_MS, seed=1, version=1)
    assert machine.handle_write(entry, [[b"RESTORE", b"s", b"0", payload()]]) == [Error("ERR Bad data format")]
    assert not machine.keyspace.databases[0].values


# Work


@pytest.mark.parametrize("options", ["", "COUNT 0", "COUNT 1 COUNT 0", "NOACK NOACK NOACK COUNT 200 BLOCK 1 NOACK"])
def test_reading_a_stream_many_times_in_one_command_counts_as_work(options: str) -> None:
    client = MachineClient()
    for number in range(1, 101):
        ask(client, f"XADD s {number}-1 f v")
    ask(client, "XGROUP CREATE s streams 0")
    ask(client, "XREADGROUP GROUP streams c STREAMS s >")
    ask(client, "XTRIM s MAXLEN 0")  # all entries are still pending
    argv = f"XREADGROUP GROUP streams c {options} STREAMS {'s ' * 50}{'0 ' * 50}".encode().split()
    cost = costs.stream_read(client.machine.keyspace.databases[0], argv)
    assert cost.repeated >= 49 * 100


# Details that the comparison with redis-server does not cover


@pytest.mark.long
@settings(max_examples=30, deadline=None)
@given(seed=st.integers(0, 2**32))
def test_a_table_of_pending_entries_behaves_like_a_sorted_dict(seed: int) -> None:
    """This includes its copies, which share their contents with it."""
    random = Random(seed)
    pairs: list[tuple[PendingTable, dict[int, Pending]]] = [(PendingTable(), {})]
    for number in range(60):
        table, expected = random.choice(pairs)
        pending = Pending(b"ann", number, 1)
        action = random.randrange(6)
        if action == 0:
            first = max(expected, default=0) + random.randint(1, 9)
            ids = list(range(first, first + random.choice((1, 10, 600))))
            table.append(ids, pending)
            expected |= dict.fromkeys(ids, pending)
        elif action == 1 and len(pairs) < 4:
            pairs.append((table.copy(), expected.copy()))
        elif action in (2, 3):
            for entry_id in random.sample(sorted(expected), min(len(expected), random.choice((1, 300)))):
                assert table.pop(entry_id) is expected.pop(entry_id)
            assert table.pop(0) is None
        else:
            for _ in range(random.choice((1, 50))):
                entry_id = random.randint(1, 2000)
                table.put(entry_id, pending)
                expected[entry_id] = pending
        for each, its_contents in pairs:
            low = random.choice((0, random.randint(1, 2000)))
            assert list(each.items(low)) == sorted(item for item in its_contents.items() if item[0] >= low)
            assert len(each) == len(its_contents)
            if its_contents:
                assert (each.first_id, each.last_id) == (min(its_contents), max(its_contents))


def test_a_star_among_the_values_is_not_an_id(client: MachineClient) -> None:
    assert ask(client, "XADD s 5-1 f *") == b"5-1"
    assert ask(client, "XADD s MAXLEN 5 5-2 * 1") == b"5-2"
    assert ask(client, "XADD s NOMKSTREAM MAXLEN ~ 5 5-3 f *") == b"5-3"
    assert isinstance(ask(client, "XADD s MAXLEN * f v"), Error)
    assert ask(client, "XLEN s") == 3


def test_the_size_of_nodes_decides_what_is_trimmed(client: MachineClient) -> None:
    for entries_max, left in ((10, 10), (4, 4)):
        assert client.call(*configure_command({"stream_node_max_entries": entries_max})) == OK
        ask(client, "DEL s")
        for _ in range(3 * entries_max):
            ask(client, "XADD s MAXLEN ~ 1 * f v")
        assert ask(client, "XLEN s") == left


def test_members_of_an_older_version_do_not_know_the_size_of_nodes() -> None:
    machine = RedisMachine()
    entry = context(1)
    entry.version = 1
    [reply] = machine.handle_write(entry, [configure_command({"stream_node_max_entries": 7})])
    assert isinstance(reply, Error)
    assert machine.settings()["stream_node_max_entries"] == 100


def test_trimming_ends_before_a_node_with_a_deleted_entry(client: MachineClient) -> None:
    for number in range(1, 251):
        ask(client, f"XADD s {number}-0 f v")
    ask(client, "XDEL s 150")
    assert ask(client, "XTRIM s MINID 101") == 100
    assert ask(client, "XTRIM s MINID 101") == 0
    assert ask(client, "XLEN s") == len(ask(client, "XRANGE s - +")) == 149  # type: ignore


def test_a_command_delivers_a_limited_number_of_entries(client: MachineClient, monkeypatch: pytest.MonkeyPatch) -> None:
    """A million entries at once would stop all members for seconds."""
    monkeypatch.setattr(stream_groups, "DELIVERED_MAX", 20)
    monkeypatch.setattr(stream_delivery, "DELIVERED_MAX", 20)
    ask(client, "XGROUP CREATE s g 0 MKSTREAM")
    for number in range(1, 51):
        ask(client, f"XADD s {number}-0 f v")
    sizes = [len(ask(client, "XREADGROUP GROUP g ann STREAMS s >").items[0][1]) for _ in range(3)]  # type: ignore
    assert sizes == [20, 20, 10]
    assert len(ask(client, "XREADGROUP GROUP g ann COUNT 30 STREAMS s 0").items[0][1]) == 20  # type: ignore
    found: Any = ask(client, "XAUTOCLAIM s g bob 0 0 COUNT 40 JUSTID")
    assert (found[0], len(found[1])) == (b"21-0", 20)


def test_one_xclaim_does_not_name_too_many_entries() -> None:
    entry, client = context(3), MachineClient()
    ask(client, "XGROUP CREATE s g 0 MKSTREAM")
    ids = [b"%d" % number for number in range(60_000)]
    [reply] = client.machine.handle_write(entry, [[b"XCLAIM", b"s", b"g", b"ann", b"0", *ids]])
    assert isinstance(reply, Error)


class Counted(int):
    """An ID that counts how often it is compared with another one that has the same hash."""

    times = 0

    def __eq__(self, other: object) -> bool:
        Counted.times += 1
        return int(self) == other

    __hash__ = int.__hash__


def test_ids_with_the_same_hash_are_no_more_work(client: MachineClient, monkeypatch: pytest.MonkeyPatch) -> None:
    """Once, an XDEL or a RESTORE with 100,000 such IDs stopped all members for minutes, and again at each restart."""
    ids = [number * sys.hash_info.modulus for number in range(1000, 1500)]
    assert len(set(map(hash, ids))) == 1
    for each in ids:
        client.call(b"XADD", b"s", stream_id_text(each), b"f", b"v")
    client.call(*b"XGROUP CREATE s g 0".split())
    client.call(*b"XREADGROUP GROUP g c STREAMS s >".split())
    dumped = client.call(b"DUMP", b"s")
    monkeypatch.setattr(stream_groups_type, "_PART_MAX", 4)
    monkeypatch.setattr(rdb_streams, "int", Counted, raising=False)
    monkeypatch.setattr(Counted, "times", 0)
    assert client.call(b"RESTORE", b"restored", b"0", dumped) == OK
    assert Counted.times < 50 * len(ids)
    monkeypatch.setattr(Counted, "times", 0)
    stream: Any = client.machine.keyspace.databases[0].peek(b"s")
    assert len(stream.delete(map(Counted, [*ids, *ids]))) == len(ids)
    assert Counted.times < 50 * len(ids)


def test_xclaim_of_ids_with_the_same_hash_is_no_more_work(
    client: MachineClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Once, an XCLAIM with 50,000 such IDs stopped all members for minutes, and again at each restart."""
    ids = [number * sys.hash_info.modulus for number in range(1000, 1500)]
    client.call(*b"XGROUP CREATE s g 0 MKSTREAM".split())
    stream: Any = client.machine.keyspace.databases[0].peek(b"s")
    for each in ids:  # one node has all of them, as RESTORE may bring it
        stream.add_all([(Counted(each), [b"f", b"v"])], Thresholds(stream_node_max_bytes=0, stream_node_max_entries=0))
    monkeypatch.setattr(stream_groups_type, "_PART_MAX", 4)
    monkeypatch.setattr(stream_groups, "parse_id", lambda text: Counted(parse_id(text)))
    monkeypatch.setattr(Counted, "times", 0)
    texts = list(map(stream_id_text, reversed(ids)))
    assert client.call(b"XCLAIM", b"s", b"g", b"c", b"0", *texts, b"FORCE", b"JUSTID") == texts
    assert Counted.times < 100 * len(ids)


@pytest.mark.slow
def test_restore_cuts_long_nodes(client: MachineClient, monkeypatch: pytest.MonkeyPatch) -> None:
    """Once, each XCLAIM of a few entries took seconds on all members if RESTORE had brought nodes with a million."""
    monkeypatch.setattr("raftkv.redis.engine.thresholds.STREAM_NODE_BYTES_MAX", 1 << 30)  # as in a payload of Redis
    client.call(*configure_command({"stream_node_max_entries": 0, "stream_node_max_bytes": 0}))
    for number in range(1, 2502):
        ask(client, f"XADD s {number}-1 f v g {number}" if number % 7 else f"XADD s {number}-1 h v")
    ask(client, "XDEL s 5-1 2501-1")
    dumped: Any = client.call(b"DUMP", b"s")
    entry = Context(index=9999, term=1, time_ms=START_MS, seed=1, version=10)
    assert client.machine.handle_write(entry, [[b"RESTORE", b"t", b"0", dumped]]) == [OK]
    stream: Any = client.machine.keyspace.databases[0].peek(b"t")
    assert stream.node_count == 3
    one, other = (list(client.machine.keyspace.databases[0].peek(name).entries(0, ID_MAX)) for name in (b"s", b"t"))  # type: ignore[union-attr]
    assert one == other
    check_alike(client, restored(client))


def test_a_consumer_is_removed_with_its_entries_alone(client: MachineClient) -> None:
    ask(client, "XGROUP CREATE s g 0 MKSTREAM")
    for number in range(1, 2001):
        ask(client, f"XADD s {number}-0 f v")
    ask(client, "XREADGROUP GROUP g ann COUNT 1200 STREAMS s >")
    ask(client, "XREADGROUP GROUP g bob COUNT 700 STREAMS s >")
    ask(client, "XREADGROUP GROUP g cat COUNT 50 STREAMS s >")
    ask(client, "XCLAIM s g bob 0 1-0 600-0")
    for name, left in (("cat", 1900), ("ann", 702)):
        ask(client, f"XGROUP DELCONSUMER s g {name}")
        assert ask(client, "XPENDING s g")[0] == left  # type: ignore[index]
        check_alike(client, restored(client))
    assert ask(client, "XPENDING s g") == [702, b"1-0", b"1900-0", [[b"bob", b"702"]]]


def test_copies_of_a_stream_share_groups_and_consumers_that_do_not_change(client: MachineClient) -> None:
    """A snapshot copies a stream when it changes. This must not take long, however many groups and consumers there
    are."""
    ask(client, "XGROUP CREATE s g 0 MKSTREAM")
    for number in range(5):
        ask(client, f"XADD s {number + 1}-0 f v")
        ask(client, f"XREADGROUP GROUP g consumer{number} STREAMS s >")
    ask(client, "XGROUP CREATE s h 0")
    ask(client, "COPY s t")
    streams: list[Any] = [client.machine.keyspace.databases[0].values[name] for name in (b"s", b"t")]
    for line in ("XPENDING t g", "XPENDING t g - + 5", "XINFO CONSUMERS t g"):
        ask(client, line)
    assert streams[0].groups[b"g"] is streams[1].groups[b"g"]
    client.advance(5)
    ask(client, "XACK s g 1-0")
    ask(client, "XCLAIM t g consumer2 0 2-0")
    one, other = (stream.groups[b"g"].consumers for stream in streams)
    assert streams[0].groups[b"h"] is streams[1].groups[b"h"]
    assert [len(each.pending) for each in one.values()] == [0, 1, 1, 1, 1]
    assert [len(each.pending) for each in other.values()] == [1, 0, 2, 1, 1]
    assert [one[name] is other[name] for name in one] == [False, False, False, True, True]


@pytest.mark.slow
def test_thousands_of_groups_and_consumers_are_listed_while_the_reply_is_being_sent(client: MachineClient) -> None:
    """Once, each command on such a stream looked at every group, and this did not count as work. So a short pipeline of
    COPY could stop all members for hours."""
    ask(client, "XGROUP CREATE s g 0 MKSTREAM")
    for number in range(LISTED_MAX):
        ask(client, f"XGROUP CREATE s g{number} 0")
        ask(client, f"XGROUP CREATECONSUMER s g c{number}")
    ask(client, "XGROUP CREATECONSUMER s g c")
    replies: list[Any] = [client.call(*line.split()) for line in (b"XINFO GROUPS s", b"XINFO CONSUMERS s g")]
    full: Any = client.call(*b"XINFO STREAM s FULL".split())
    [*_, last] = full[b"groups"]
    ask(client, "XGROUP DESTROY s g1")
    ask(client, "XGROUP DELCONSUMER s g c1")
    for reply in (*replies, full[b"groups"], next(iter(full[b"groups"]))[b"consumers"]):
        assert isinstance(reply, LazyItems)
        names = [each[b"name"] for each in reply]
        assert len(names) == len(reply) == LISTED_MAX + 1
        assert names == sorted(names)
    assert last[b"name"] == b"g999"


def test_groups_and_consumers_count_as_work(client: MachineClient) -> None:
    ask(client, "XGROUP CREATE s g 0 MKSTREAM")
    for number in range(100):
        ask(client, f"XGROUP CREATE s g{number} 0")
        ask(client, f"XGROUP CREATECONSUMER s g c{number}")
    for line in (
        *("XINFO GROUPS s", "XINFO CONSUMERS s g", "XINFO STREAM s FULL"),
        *("XPENDING s g", "MEMORY USAGE s", "DUMP s"),
    ):
        argv = line.encode().split()
        assert client.machine.steps_of(argv, 0) >= 100


@pytest.mark.long
def test_a_script_cannot_copy_the_consumers_of_a_group_without_end(client: MachineClient) -> None:
    """COPY shares the groups of a stream, and the next change copies one. Once, only the number of groups counted, so a
    short script could stop all members for an hour."""
    ask(client, "XGROUP CREATE s g 0 MKSTREAM")
    client.machine.handle_write(
        context(99), [[b"XGROUP", b"CREATECONSUMER", b"s", b"g", b"%d" % number] for number in range(20_000)]
    )
    script = b"for i = 1, 3000 do redis.call('COPY', 's', 't', 'REPLACE'); redis.call('XACK', 's', 'g', '1-1') end"
    reply: Any = client.call(b"EVAL", script, b"0")
    assert "script-steps-max" in reply.text


@pytest.mark.long
def test_a_snapshot_does_not_see_later_changes(client: MachineClient) -> None:
    ask(client, "XGROUP CREATE s g 0 MKSTREAM")
    for number in range(1000):
        ask(client, f"XADD s {number + 1}-1 f {number} g {'x' * (number % 50)}")
    ask(client, "XREADGROUP GROUP g ann COUNT 700 STREAMS s >")
    ask(client, "XDEL s 3-1 500-1 1000-1")
    before = client.machine.state_hash()

    slices = client.machine.snapshot()
    taken = [next(slices)]
    for line in (
        "XADD s 2000-1 f new",
        "XACK s g 1-1 2-1 600-1",
        "XREADGROUP GROUP g bob COUNT 100 STREAMS s >",
        "XCLAIM s g cat 0 5-1 6-1",
        "XDEL s 7-1 999-1",
        "XTRIM s MAXLEN 300",
        "XGROUP CREATE s h 0",
        "XGROUP DELCONSUMER s g ann",
    ):
        assert not isinstance(ask(client, line), Error)
        taken += [each for each in [next(slices, None)] if each is not None]
    taken += slices

    other = RedisMachine()
    other.restore(iter(taken))
    assert other.state_hash() == before
    other.restore(iter(list(client.machine.snapshot())))
    assert other.state_hash() == client.machine.state_hash()
