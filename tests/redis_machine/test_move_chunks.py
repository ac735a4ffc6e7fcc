"""Keys go from one machine to another in the chunks of a move."""

import weakref
from functools import partial

import msgspec
import pytest

from raftkv.commands.replies import Error
from raftkv.redis.engine import lazy_free, tables
from raftkv.redis.types.codec import ChunkSize
from raftkv.redis.types.stream.value import Stream
from raftkv.sharding.moves.chunks import MoveChunk, chunks_of, unpack
from tests.redis_machine.casework import MachineClient
from tests.redis_machine.test_limits import lines_run
from tests.support.releases import data_of

SHIFT_MS = -7000


def machine_after(*lines):
    """A line with # is repeated for the numbers from 1 to 1000."""
    client = MachineClient()
    for line in lines:
        for number in range(1, 1001 if "#" in line else 2):
            reply = client.call(*line.replace("#", str(number)).encode().split())
            assert not isinstance(reply, Error), (line, reply)
        client.advance(30_000)
    return client


def chunks_from(client, size):
    database = client.machine.keyspace.databases[0]
    for chunk in chunks_of(database, list(database.values), size, lambda: 0):
        yield msgspec.msgpack.decode(msgspec.msgpack.encode(chunk), type=MoveChunk)


@pytest.fixture
def source():
    return machine_after(
        "XADD s # f v",
        "XDEL s 1 150",
        "XADD s IDMP old 1 * f v",
        "XGROUP CREATE s g 0",
        "XGROUP CREATE s unused $",
        "XGROUP CREATECONSUMER s g idle",
        "XREADGROUP GROUP g b COUNT 9 STREAMS s >",
        "XREADGROUP GROUP g a COUNT 9 STREAMS s >",
        "XCLAIM s g a 0 3 5",
        "XNACK s g FAIL IDS 2 7 4",
        "XADD s IDMP young 1 * f v",
    )


def shifted_pieces(client):
    stream = Stream.from_pieces(list(client.machine.keyspace.databases[0].values[b"s"].pieces()))
    stream.shift_times(SHIFT_MS)
    return list(stream.pieces())


@pytest.mark.parametrize("pieces", [1, 20, 10_000])
def test_a_stream_arrives_with_one_time_shift_despite_snapshots_and_writes(source, pieces):
    expected, target = shifted_pieces(source), MachineClient().machine
    for number, chunk in enumerate(chunks_from(source, ChunkSize(pieces, 100_000))):
        source.call(b"XACK", b"s", b"g", b"%d" % (number + 2))
        slices = target.snapshot()
        first = next(slices)
        unpack(chunk, target.keyspace.hidden, SHIFT_MS + number)
        restored = MachineClient().machine
        restored.restore(iter([first, *slices]))
        unpack(chunk, restored.keyspace.hidden, SHIFT_MS + number)
        assert sum(restored.digests()) == sum(target.digests())
        target = restored
    assert list(target.keyspace.hidden.values[b"s"].pieces()) == expected


def test_the_entries_of_a_move_by_release_0_4_0_replay(source):
    """They have the pieces of a snapshot, also for a short string, and no further fields."""
    hidden = MachineClient().machine.keyspace.hidden
    for part in msgspec.msgpack.decode((data_of("0.4.0") / "move_parts.bin").read_bytes()):
        unpack(msgspec.convert([0, [], [part]], MoveChunk), hidden, SHIFT_MS)
    assert list(hidden.values[b"s"].pieces()) == shifted_pieces(source)
    assert hidden.values[b"k"] == b"v"


@pytest.mark.long
@pytest.mark.parametrize(
    "lines",
    [
        ("XADD s # f v", "XREADGROUP GROUP g c STREAMS s >"),
        ("XADD s # f v", "XNACK s g FAIL IDS 1 # FORCE"),
        ("XADD s # f v", "XDEL s #0"),
        ("XGROUP CREATECONSUMER s g c#",),
        ("XGROUP CREATE s g# 0",),
        ("XADD s IDMP p# 1 * f v",),
        ("SET k# v EX 1000",),
    ],
    ids=lambda lines: lines[-1],
)
def test_the_work_for_a_chunk_is_bounded_at_both_ends(lines):
    source = machine_after("XGROUP CREATE s g 0 MKSTREAM", *lines)
    chunks, hidden = chunks_from(source, ChunkSize(100, 100_000)), MachineClient().machine.keyspace.hidden
    while chunk := lines_run(partial(next, chunks, None), 4000)[0]:
        lines_run(partial(unpack, chunk, hidden, 0), 4000)
    original = source.machine.keyspace.databases[0]
    assert list(hidden.values[b"s"].pieces()) == list(original.values[b"s"].pieces())
    assert hidden.expires == original.expires


def test_a_string_that_is_sent_again_loses_its_ttl():
    hidden = MachineClient().machine.keyspace.hidden
    unpack(MoveChunk(strings={b"a": b"1", b"b": b"1"}, deadlines_ms={b"a": 10, b"b": 20, b"no key": 30}), hidden, 5)
    unpack(MoveChunk(strings={b"a": b"2"}), hidden, 6)
    assert hidden.values == {b"a": b"2", b"b": b"1"}
    assert (hidden.expires, len(hidden.deadlines)) == ({b"b": 25}, 1)


class Members:
    def __len__(self):
        return lazy_free.LARGE_MEMBERS // 2


@pytest.mark.parametrize("make_values", [dict, tables.new_table])
def test_the_collections_of_a_portion_are_freed_a_few_at_a_time(make_values):
    hidden = MachineClient().machine.keyspace.hidden
    hidden.values = make_values()
    hidden.values.update((b"%d" % number, Members()) for number in range(10))
    alive = weakref.WeakSet(hidden.values.values())
    hidden.clear()
    for left in (8, 6, 4, 2):
        assert len(alive) in (left, left + 1)  # the iterator of a dict holds its last item
        lazy_free.free_some()
    assert not alive


@pytest.mark.parametrize("observer", ["move", "scan", "snapshot", "view", "read across shards"])
def test_observers_see_keys_leave_at_once_as_they_do_one_by_one(observer):
    def seen_after(take):
        db = machine_after("SET a 1", "SET b 2 EX 1000", "SET c 3 EX 1000").machine.keyspace.databases[0]
        seen = db.note_changes({})
        if observer == "scan":
            seen = db.key_index().buckets
        elif observer == "snapshot":
            seen = db.begin_snapshot()[2].values
        elif observer == "view":
            db.observe((seen := []).append)
        elif observer == "read across shards":
            seen = db.unchanged_since = {b"a": 1, b"c": 1}
        take(db, [b"a", b"b", b"missing"])
        assert list(db.values) == list(db.expires) == [b"c"]
        return sorted(seen)

    at_once = seen_after(lambda db, keys: db.take_all_out(keys))
    assert at_once == seen_after(lambda db, keys: list(map(db.take_out, keys)))
