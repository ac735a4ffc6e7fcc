"""Snapshots of the Redis machine: writes happen between the slices, but the snapshot has the state at its beginning.

Most tests use slices of one to three keys, so that a few keys already make many slices.
"""

from collections.abc import Iterator
from types import SimpleNamespace
from typing import ClassVar

import pytest
from hypothesis import HealthCheck, given, settings

from raftkv.errors import BrokenInvariant, ConfigError, StorageCorrupt
from raftkv.machine.digests import HASH_MODULUS
from raftkv.machine.interface import ReadContext
from raftkv.redis import snapshot
from raftkv.redis.engine import database
from raftkv.redis.engine.values import Collection
from raftkv.redis.machine import RedisMachine
from raftkv.redis.registry import BUILT_IN
from raftkv.redis.types.codec import CollectionCodec
from tests.redis_machine.casework import START_MS, MachineClient, context
from tests.redis_machine.differential import sequences
from tests.redis_machine.words import Argv

READ = ReadContext(START_MS)


class Bag(Collection):
    """A collection with only the methods that every type needs."""

    type_name: ClassVar[str] = "bag"

    def __init__(self, *members: bytes) -> None:
        self.members = list(members)
        self.copies = 0

    @property
    def encoding(self) -> str:
        return "plain"

    def size_bytes(self, samples: int) -> int:
        return len(self)

    def copy(self) -> Bag:
        self.copies += 1
        return Bag(*self.members)

    def digest_parts(self) -> list[bytes]:
        return sorted(self.members)

    def __len__(self) -> int:
        return len(self.members)

    def pieces(self) -> Iterator[bytes]:
        return iter(self.members)

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Bag:
        return cls(*pieces)


@pytest.fixture(autouse=True)
def bags(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(BUILT_IN._by_name, "bag", SimpleNamespace(codec=CollectionCodec(Bag)))


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "SLICE_KEYS_MAX", 2)
    monkeypatch.setattr(snapshot, "SLICE_LISTED_MAX", 4)
    monkeypatch.setattr(database, "MERGE_KEYS_MAX", 2)


@pytest.fixture
def client() -> MachineClient:
    return MachineClient()


def restored(slices: list[bytes]) -> RedisMachine:
    machine = RedisMachine()
    machine.restore(iter(slices))
    return machine


def check_unaffected_by(client: MachineClient, *lines: str) -> RedisMachine:
    """Run `lines` after the first slice. The snapshot must have the state before them."""
    before = client.machine.state_hash()
    slices = client.machine.snapshot()
    head = next(slices)
    for line in lines:
        client.call(*line.encode().split())
    again = restored([head, *slices])
    assert again.state_hash() == before
    return again


def test_an_empty_machine_and_a_full_one(client: MachineClient) -> None:
    assert restored(list(client.machine.snapshot())).state_hash() == client.machine.state_hash()
    client.call(b"MSET", b"a", b"1", b"", b"\0\xff")
    client.call(b"SET", b"b", b"2", b"PX", b"1500")
    client.database = 15
    client.call(b"SET", b"a", b"other")
    again = restored(list(client.machine.snapshot()))
    assert again.state_hash() == client.machine.state_hash()
    assert again.deadline_ms() == START_MS + 1500
    assert again.info()["Keyspace"] == client.machine.info()["Keyspace"]


@pytest.mark.parametrize(
    "line",
    [
        *("SET a 9", "SET a 9 EX 9", "SET a 9 XX GET", "SETEX a 9 9", "MSET a 9 b 9 new 9", "APPEND a 9"),
        *("DEL a", "GETDEL a", "EXPIRE a 9", "PEXPIRE b 1", "PERSIST b", "GETEX b PERSIST", "EXPIREAT a 1"),
        *("RENAME a b", "RENAME a new", "RENAMENX b new", "COPY a b REPLACE", "COPY a c DB 1", "MOVE a 1"),
        *("FLUSHDB", "FLUSHALL", "SWAPDB 0 1", "INCR a", "SETRANGE a 3 x"),
    ],
)
def test_a_snapshot_is_unaffected_by_each_kind_of_change(client: MachineClient, line: str) -> None:
    for setup in ("MSET a 1 b 2", "PEXPIRE b 5000"):
        client.call(*setup.encode().split())
    check_unaffected_by(client, line, "SET a later", "DEL b", "SET new later")


def test_a_snapshot_is_unaffected_by_swapdb_and_flushall(client: MachineClient) -> None:
    client.call(b"SET", b"a", b"zero")
    client.database = 1
    client.call(b"SET", b"a", b"one")
    check_unaffected_by(client, "SWAPDB 0 1", "SET a changed", "FLUSHALL", "SET a fresh", "SWAPDB 1 2")


def test_a_snapshot_has_keys_that_expire_while_it_is_taken(client: MachineClient) -> None:
    for number in range(20):
        client.call(b"SET", b"k%d" % number, b"1", b"PX", b"%d" % (1 + number))
    before = client.machine.state_hash()
    slices = client.machine.snapshot()
    head = next(slices)
    client.advance(10)
    again = restored([head, *slices])
    assert again.state_hash() == before
    again.handle_write(context(99, client.time_ms), [])
    assert again.state_hash() == client.machine.state_hash()


def test_a_snapshot_has_expired_keys_that_are_not_removed_yet(client: MachineClient) -> None:
    for number in range(1500):  # more keys than one step removes
        client.call(b"SET", b"k%d" % number, b"1", b"PX", b"1")
    client.advance(10)
    again = check_unaffected_by(client, "SET k1400 fresh", "GETEX k1401", "INCR k1402")
    assert again.handle_read(READ, [[b"GET", b"k1400"], [b"DBSIZE"]]) == [None, 500]
    assert again.deadline_ms() == START_MS + 1


@pytest.mark.usefixtures("small")
def test_changes_before_and_after_the_slice_of_a_key(client: MachineClient) -> None:
    client.call(b"MSET", *(b"%d" % number for number in range(20)))
    before = client.machine.state_hash()
    slices: list[bytes] = []
    for number, slice_ in enumerate(client.machine.snapshot()):
        slices.append(slice_)
        client.call(b"SET", b"%d" % (2 * number), b"changed")
        client.call(b"SET", b"new%d" % number, b"changed")
    assert sum(slice_ != snapshot._NOTHING for slice_ in slices) == 7
    assert restored(slices).state_hash() == before


def test_a_restored_member_can_continue_a_scan(client: MachineClient) -> None:
    for number in range(300):
        client.call(b"SET", b"key:%d" % number, b"1")
    [reply] = client.machine.handle_read(READ, [[b"SCAN", b"0", b"COUNT", b"20"]])
    assert isinstance(reply, list)
    cursor, page = reply
    assert isinstance(cursor, bytes)
    assert isinstance(page, list)
    assert isinstance(page[0], bytes)
    again = check_unaffected_by(client, "DEL " + page[0].decode(), "SET another 1")
    client.call(b"DEL", b"another")
    go_on = [[b"SCAN", cursor, b"COUNT", b"50"]]
    assert again.handle_read(READ, go_on) == client.machine.handle_read(READ, go_on)


# The keys are listed in several steps


@pytest.mark.usefixtures("small")
def test_each_slice_lists_a_limited_number_of_keys(client: MachineClient) -> None:
    client.call(b"MSET", *(b"%d" % number for number in range(20)))
    carry_nothing = [slice_ == snapshot._NOTHING for slice_ in client.machine.snapshot()]
    assert carry_nothing[:4] == [False, True, True, False]  # the head; 4 keys; 4 keys; 2 keys and the first values


@pytest.mark.usefixtures("small")
def test_a_snapshot_does_not_change_any_reply(client: MachineClient) -> None:
    reference = MachineClient()
    for each in (client, reference):
        each.call(b"MSET", *(b"%d" % number for number in range(40)))
        each.call(b"SCAN", b"0")
    lines = ("SET new 1", "DEL 2", "SET 2 again", "DEL 4", "SET 4 again", "DEL 4", "SET 6 x EX 9", "RENAME 8 renamed")
    reads = ("DBSIZE", "GET 2", "GET 4", "GET gone", "SCAN 0 COUNT 100", "EXISTS new 2 4", "MGET 6 8 renamed")
    slices = client.machine.snapshot()
    next(slices)
    for line in (*lines, *reversed(lines), "FLUSHDB", *lines):
        for command in (line, *reads):
            assert client.call(*command.encode().split()) == reference.call(*command.encode().split()), command
        assert sorted(client.call(b"KEYS", b"*")) == sorted(reference.call(b"KEYS", b"*"))
        assert client.machine.state_hash() == reference.machine.state_hash()
        next(slices, None)


# Sizes


def test_a_slice_has_limits_in_keys_and_in_bytes(client: MachineClient) -> None:
    for number in range(10_000):
        client.call(b"SET", b"key:%d" % number, b"1")
    assert sum(slice_ != snapshot._NOTHING for slice_ in client.machine.snapshot()) == 1 + 20 + 1
    client.machine = RedisMachine()
    for number in range(40):
        client.call(b"SET", b"key:%d" % number, b"x" * 100_000)
    assert max(map(len, client.machine.snapshot())) < snapshot.SLICE_BYTES_MAX + 200_000


def test_long_strings_are_divided_into_pieces(client: MachineClient) -> None:
    client.call(b"SET", b"long", bytes(range(256)) * 20_000, b"EX", b"100")
    client.call(b"SET", b"longer", b"x" * (2 * snapshot.SLICE_BYTES_MAX))
    client.call(b"SET", b"short", b"1")
    check_unaffected_by(client, "SET longer 1")
    assert max(map(len, client.machine.snapshot())) < snapshot.SLICE_BYTES_MAX + 1000


# Types that are not strings


@pytest.mark.usefixtures("small")
def test_a_collection_that_changes_in_place_before_or_during_its_slices(client: MachineClient) -> None:
    db = client.machine.keyspace.databases[0]
    for name in (b"x", b"y"):
        db.put(name, Bag(*(b"%d" % number for number in range(7))))
    before = client.machine.state_hash()
    slices = client.machine.snapshot()
    taken = [next(slices), next(slices)]  # the head, and the first part of x
    for name in (b"x", b"y"):
        bag = db.fetch(name)
        assert isinstance(bag, Bag)
        bag.members.append(b"changed")
    assert restored([*taken, *slices]).state_hash() == before


@pytest.mark.parametrize(
    "fill",
    [
        ["HSET", "h", *(f"{number}" for number in range(1400))],
        ["HSET", "h", *("x" * 100_000 + str(n) for n in range(8))],
    ],
    ids=["many-pieces", "long-pieces"],
)
def test_a_collection_that_changes_between_its_slices(client: MachineClient, fill: list[str]) -> None:
    """The collection changes for the first time when some of its slices have been taken."""
    client.call(*(arg.encode() for arg in fill))
    before = client.machine.state_hash()
    slices = client.machine.snapshot()
    taken = [next(slices), next(slices)]
    client.call(b"HSET", b"h", fill[-2].encode(), b"changed", b"new", b"1")
    taken += slices
    assert len(taken) > 3
    assert restored(taken).state_hash() == before


def test_a_changed_collection_is_copied_only_before_its_slice(client: MachineClient) -> None:
    db, bag = client.machine.keyspace.databases[0], Bag(b"1")
    db.put(b"x", bag)
    db.fetch(b"x")
    assert bag.copies == 0
    slices = client.machine.snapshot()
    next(slices)
    next(slices)
    db.fetch(b"x")
    assert bag.copies == 0
    for _ in slices:
        pass
    for _ in client.machine.snapshot():
        db.peek(b"x")
        db.fetch(b"x")
        db.fetch(b"x")
    assert bag.copies == 1


# The end of a snapshot


def check_nothing_is_left(client: MachineClient) -> None:
    for db in client.machine.keyspace.databases:
        assert db.old_contents is None
        assert type(db.values) is dict
        assert not db.has_observers
    assert not client.machine.keyspace.is_merging


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("taken", range(14))
def test_an_abandoned_snapshot_leaves_nothing_behind(client: MachineClient, taken: int) -> None:
    reference = MachineClient()
    slices = client.machine.snapshot()
    for each in (client, reference):
        each.call(b"MSET", *(b"%d" % number for number in range(20)))
    for number, _ in zip(range(taken), slices, strict=False):
        for each in (client, reference):
            each.call(b"MSET", b"%d" % number, b"1", b"new%d" % number, b"1")
            each.call(b"SWAPDB", b"0", b"1")
    slices.close()  # type: ignore[attr-defined]
    assert client.machine.state_hash() == reference.machine.state_hash()
    second = client.machine.snapshot()
    head = next(second)
    client.call(b"FLUSHALL")
    assert restored([head, *second]).state_hash() == reference.machine.state_hash()
    for _ in range(20):
        client.advance(1)
        client.call(b"SET", b"a", b"1")
    check_nothing_is_left(client)


@pytest.mark.usefixtures("small")
def test_after_an_abandoned_snapshot_the_next_entries_merge_its_changes(client: MachineClient) -> None:
    client.call(b"MSET", *(b"%d" % number for number in range(20)))
    slices = client.machine.snapshot()
    next(slices)
    client.call(b"MSET", *(b"new%d" % number for number in range(20)))
    del slices
    entries = 0
    while client.machine.keyspace.is_merging:
        client.call(b"DBSIZE")
        client.machine.handle_write(context(entries + 100, client.time_ms), [])
        entries += 1
    assert entries == 5
    check_nothing_is_left(client)


@pytest.mark.usefixtures("small")
def test_an_old_value_is_dropped_after_its_slice(client: MachineClient) -> None:
    client.call(b"MSET", *(b"%d" % number for number in range(20)))
    slices = client.machine.snapshot()
    next(slices)
    client.call(b"MSET", *(b"%d" % number for number in range(20)))
    old_contents = client.machine.keyspace.databases[0].old_contents
    assert old_contents is not None
    sizes = [sum(value is not None for value in old_contents.values.values()) for _ in slices]
    assert sizes[:8] == [10, 10, 8, 6, 4, 2, 0, 0]
    assert not old_contents.values


def test_flushed_keys_are_freed_while_the_snapshot_proceeds(
    client: MachineClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshot, "SLICE_KEYS_MAX", 2)
    client.call(b"MSET", *(b"%d" % number for number in range(20)))
    values = client.machine.keyspace.databases[0].values
    slices = client.machine.snapshot()
    next(slices)
    client.call(b"FLUSHALL")
    assert [len(values) for _ in slices] == [10, 8, 6, 4, 2, 2]


def test_one_snapshot_at_a_time(client: MachineClient) -> None:
    first = client.machine.snapshot()
    next(first)
    with pytest.raises(BrokenInvariant, match="under way"):
        next(client.machine.snapshot())
    assert len(list(first)) == 1


def test_incomplete_and_malformed_snapshots_are_refused(client: MachineClient) -> None:
    client.call(b"SET", b"a", b"1")
    slices = list(client.machine.snapshot())
    before = client.machine.state_hash()
    unknown = snapshot._encode([snapshot.SnapshotHead(9, START_MS, 16)])
    wrong_database = snapshot._encode([snapshot.ShortStrings(16, [b"a"], [b"1"], {})])
    strange = snapshot._encode([snapshot.ValuePieces(0, b"a", "tree", None, [], more=False)])
    for broken in (
        *([], slices[:-1], slices[1:], [slices[0], slices[2]], slices + slices[1:2], [b"x"], [slices[0][:-1]]),
        *([unknown], [slices[0], wrong_database], [slices[0], strange]),
    ):
        with pytest.raises(StorageCorrupt, match="snapshot"):
            client.machine.restore(iter(broken))
    with pytest.raises(ConfigError, match=r"redis\.databases"):
        RedisMachine(databases=4).restore(iter(slices))
    client.machine.restore(iter(slices))
    assert client.machine.state_hash() == before


# Hashes for RAFT.VERIFY


def digest(machine: RedisMachine) -> int:
    return sum(machine.digests()) % HASH_MODULUS


@pytest.mark.long
@settings(max_examples=40, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(sequence=sequences)
def test_a_hash_has_the_state_at_its_beginning_in_any_order(sequence: list[tuple[int, Argv]]) -> None:
    """Writes between its parts do not change the hash."""
    before, other = MachineClient(), MachineClient()
    half = len(sequence) // 2
    for client in (before, other):
        for number, argv in sequence[:half]:
            client.database = number
            client.call(*argv)
    again = restored(list(other.machine.snapshot()))
    expected = digest(other.machine)
    assert digest(again) == expected
    total = 0
    parts = before.machine.digests()
    rest = iter(sequence[half:])
    for part in parts:
        total += part
        if (following := next(rest, None)) is not None:
            before.database = following[0]
            before.call(*following[1])
    assert total % HASH_MODULUS == expected


def test_each_part_of_a_hash_takes_limited_work(client: MachineClient) -> None:
    """Tested with one large collection, many small ones, many long strings, and a very long string."""
    db = client.machine.keyspace.databases[0]
    db.put(b"bag", Bag(*(b"%d" % number for number in range(10_000))))
    assert len(list(client.machine.digests())) > 10_000 // 1024
    for number in range(100):
        db.put(b"bag:%d" % number, Bag(*(b"%d" % each for each in range(500))))
    assert len(list(client.machine.digests())) > (10_000 + 100 * 500) // 1024
    client.call(b"FLUSHALL")
    for number in range(50):
        db.put(b"long:%d" % number, b"x" * 100_000)
    assert len(list(client.machine.digests())) > 50 * 100_000 // (256 * 1024 + 100_000)
    client.call(b"FLUSHALL")
    db.put(b"very long", b"x" * 5_000_000)
    assert len(list(client.machine.digests())) > 5_000_000 // (256 * 1024)


def test_the_hash_depends_on_each_byte_of_a_collection(client: MachineClient) -> None:
    seen = set()
    for line in (
        "HSET h a 1 b 2",
        "HSET h a 1 b 3",
        "HSET h a 1 b2",
        "HSET h b 2 a 1",
        "HSET i a 1 b 2",
        "SADD h a 1 b 2",
    ):
        client.call(b"FLUSHALL")
        client.call(*line.encode().split())
        seen.add(digest(client.machine))
    client.call(b"PEXPIRE", b"h", b"1000")
    assert len({*seen, digest(client.machine)}) == 7


def test_a_hash_is_unaffected_by_writes_to_a_large_collection(client: MachineClient) -> None:
    client.call(b"HSET", b"h", *(b"%d" % number for number in range(1400)))
    expected = digest(client.machine)
    parts = client.machine.digests()
    total = next(parts) + next(parts)
    for number, part in enumerate(parts):
        total += part
        client.call(b"HSET", b"h", b"0", b"changed", b"new:%d" % number, b"1")
    assert total % HASH_MODULUS == expected


def test_flushed_keys_are_freed_while_the_hash_is_computed(
    client: MachineClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshot, "DIGEST_MEMBERS_MAX", 2)
    client.call(b"MSET", *(b"%d" % number for number in range(20)))
    values = client.machine.keyspace.databases[0].values
    parts = client.machine.digests()
    next(parts)
    client.call(b"FLUSHALL")
    sizes = [len(values) for _ in parts]
    assert sizes[0] == 10
    assert sizes[-1] == 2
