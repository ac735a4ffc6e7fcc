"""Streams keep nearly all entries packed, and the native functions for nodes equal those in Python."""

import contextlib
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv import compiled
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.types.stream.node import ID_MAX, packed_node
from raftkv.redis.types.stream.value import Stream
from tests.redis_machine.casework import MachineClient, words
from tests.support.allocations import traced_memory
from tests.test_compiled import check

pytestmark = pytest.mark.slow

NUMBERS = st.sampled_from([0, 1, 2, 127, 128, 255, 256, 65_535, 65_536, 2**32 - 1, 2**32, 2**64 - 1])
IDS = st.builds(lambda time_ms, sequence: time_ms << 64 | sequence, NUMBERS, NUMBERS)
FIELDS = st.builds(
    lambda names, length: [each for name in names for each in (name, b"v" * length)],
    st.sampled_from([[b"a"], [b"a"], [b"a", b""], [], [b"b"] * 16]),
    st.sampled_from([0, 1, 2, 3, 4, 5, 6, 255, 256, 65_536]),
)


@pytest.mark.long
@given(st.dictionaries(IDS, FIELDS, min_size=1, max_size=40), st.lists(IDS), st.data())
def test_the_functions_for_nodes(by_id, wanted, data) -> None:
    entries = sorted(by_id.items())
    start, stop = sorted(data.draw(st.integers(0, len(entries))) for _ in range(2))
    first, last, names = entries[0][0], entries[-1][0], entries[0][1][::2]
    check("_node_with", packed_node(first, last, names, entries[:start]).packed, first, entries[start:])
    node = packed_node(first, last, names, entries)
    assert node.contents() == entries
    check("_node_names", node.packed)
    check("_node_id", node.packed, first, min(start, len(entries) - 1))
    check("_node_places", node.packed, first, sorted(wanted))
    check("_node_entries", node.packed, first, start, stop)


def test_a_damaged_node_is_never_read_beyond_its_end() -> None:
    """`make sanitize` would report that."""
    entries = [(number << 70, [b"%d" % (number % 2), b"value"]) for number in range(5)]
    packed = packed_node(0, ID_MAX, [b"1"], entries).packed
    read = compiled.NATIVE_VERSIONS["_node_entries"][1]
    for at, byte in product(range(len(packed)), b"\x00\x9f\xc6\xcf\xdd\xff"):
        with pytest.raises(OverflowError):
            read(packed[:at], 0, 0, 5)
        with contextlib.suppress(OverflowError):
            read(packed[:at] + bytes([byte]) + packed[at + 1 :], 0, 2, 5)


@pytest.mark.parametrize("line", ["xlen s", "xrange s - +", "xinfo stream s", "xtrim s maxlen 99", "xdel s 50-1"])
def test_a_stream_stays_compact_when_it_is_used(line: str) -> None:
    client = MachineClient()
    with traced_memory() as traced:
        for number in range(100):
            client.call(*words(f"xadd s {number}-1 field value:{number:08}"))
        client.call(*words(line))
        with_stream = traced()[0]
        client.machine.keyspace.databases[0].values.clear()
        assert 1400 < with_stream - traced()[0] < 5000


def test_readers_share_a_long_entry() -> None:
    stream = Stream.of_nodes([packed_node(1, 1, [b"a"], [(1, [b"a", bytes(100_000)])])])
    assert next(stream.entries(0, ID_MAX))[1] is next(stream.find_each([1]))


@pytest.mark.parametrize("node_entries", [3, 100])
def test_an_id_below_a_deleted_one(node_entries: int) -> None:
    """XSETID and RESTORE can lower the last ID."""
    stream, thresholds, fields = Stream(), Thresholds(stream_node_max_entries=node_entries), [b"a", b"b"]
    stream.add_all([(1, fields), (2, fields), (9, fields)], thresholds)
    stream.delete([9])
    stream.add_all([(5, fields)], thresholds)
    assert list(stream.find_each([1, 2, 5, 9])) == [fields, fields, fields, None]
    assert list(stream.entries(5, 5)) == [(5, fields)]
    assert stream.delete([5, 9]) == [5]


@pytest.mark.parametrize("length", [125, 1000])
def test_nodes_end_at_the_same_entries_whenever_they_are_filled(length: int) -> None:
    """A read such as XINFO fills the nodes on one member only. Beyond 127 entries, a node's counters take more room."""
    for node_bytes in range(2360, 2380):
        thresholds = Thresholds(stream_node_max_entries=0, stream_node_max_bytes=node_bytes)
        read, unread = Stream(), Stream()
        for entry_id, stream in product(range(1, 140), (read, unread)):
            stream.add_all([(entry_id, [b"a", b"%d" % 10**18])], thresholds)
            assert read.node_count
            stream.trim(length, None, by_nodes=False, limit=0)
        assert list(read.pieces()) == list(unread.pieces())


def test_approximate_trimming_counts_the_fresh_entries_of_a_node() -> None:
    stream, thresholds = Stream(), Thresholds(stream_node_max_entries=0)
    for ids in (range(1, 200), range(200, 205)):
        stream.add_all([(entry_id, [b"a", b"b"]) for entry_id in ids], thresholds)
    assert stream.trim(3, None, by_nodes=True, limit=0) == 0
