"""The index that keeps keys in order: its buckets stay consistent after any changes."""

import itertools
import random
from zlib import crc32

import pytest

from raftkv.redis.engine import key_index
from raftkv.redis.engine.key_index import BUCKET_KEYS_MAX, KeyIndex


def check(index: KeyIndex, keys: set[bytes]) -> None:
    starts = list(zip(index.starts, index.start_keys, strict=True))
    assert starts[0] == (0, b"")
    assert starts == sorted(set(starts))
    for start, end, bucket in zip(starts, [*starts[1:], (2**32, b"")], index.buckets, strict=True):
        assert all(start <= (crc32(key), key) < end for key in bucket)
        assert len(bucket) <= BUCKET_KEYS_MAX
    assert sorted(key for bucket in index.buckets for key in bucket) == sorted(keys)


@pytest.mark.parametrize("seed", range(5))
def test_random_changes(seed: int) -> None:
    chance = random.Random(seed)
    keys = {b"%d" % number for number in range(chance.choice([0, 10, 2000]))}
    index = KeyIndex(sorted(keys))
    for _ in range(4000):
        key = b"%d" % chance.randrange(3000)
        if key in keys:
            keys.remove(key)
            index.discard(key)
        else:
            keys.add(key)
            index.add(key)
    check(index, keys)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(5))
def test_random_keys_do_not_depend_on_the_history(seed: int) -> None:
    chance = random.Random(seed)
    keys = {b"%d" % number for number in range(chance.choice([1, 100, 5000]))}
    old = KeyIndex(keys)
    for number in range(chance.randrange(6000)):
        old.draw(random.Random(number), len(keys))
        key = b"%d" % chance.randrange(9000)
        if key not in keys:
            keys.add(key)
            old.add(key)
        elif len(keys) > 1:
            keys.remove(key)
            old.discard(key)
    in_order = sorted(keys, key=lambda key: (crc32(key), key))
    for rank in [0, len(keys) - 1, *(chance.randrange(len(keys)) for _ in range(300))]:
        assert old.draw(Drawn(rank), len(keys)) == KeyIndex(keys).draw(Drawn(rank), len(keys)) == in_order[rank]


def test_a_scan_does_not_depend_on_the_history() -> None:
    """A script may store the order in which SCAN has returned the keys."""
    keys = [b"plumless", b"buckeroo"]
    assert crc32(keys[0]) == crc32(keys[1])
    assert KeyIndex(keys).page(0, 10) == KeyIndex(reversed(keys)).page(0, 10) == (0, sorted(keys))


class Drawn(random.Random):
    """A random number generator that always returns the same number."""

    def __init__(self, number: int) -> None:
        super().__init__()
        self._number = number

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        return self._number


def pages(index: KeyIndex, count: int) -> list[list[bytes]]:
    cursor, page = index.page(0, count)
    found = [page]
    while cursor:
        cursor, page = index.page(cursor, count)
        found.append(page)
    return found


def test_pages_cover_everything_in_order() -> None:
    keys = {b"%d" % number for number in range(1000)}
    found = pages(KeyIndex(keys), 7)
    assert list(itertools.chain(*found)) == sorted(keys, key=lambda key: (crc32(key), key))
    assert {*map(len, found[:-1])} == {7}


# Keys with the same hash: CRC-32 does not change if its own polynomial is added (XOR) to a key, at any place.
POLYNOMIAL = bytes.fromhex("410671db01")


def test_keys_with_the_same_hash_share_a_page_and_no_bucket() -> None:
    """Once, they shared a bucket. An SADD of 100,000 such members took minutes on all members of the cluster."""
    choices = itertools.product([bytes(len(POLYNOMIAL)), POLYNOMIAL], repeat=9)
    colliding = {b"".join(parts) for parts in choices}
    assert len({crc32(key) for key in colliding}) == 1
    check(KeyIndex(colliding), colliding)
    index = KeyIndex([])
    for key in colliding:
        index.add(key)
    check(index, colliding)
    cursor, page = index.page(0, 1)
    assert cursor == 0
    assert set(page) == colliding
    others = {b"%d" % number for number in range(500)}
    for key in others:
        index.add(key)
    check(index, colliding | others)
    found = pages(index, 1)
    assert sorted(map(len, found)) == [1] * 500 + [len(colliding)]
    assert {*itertools.chain(*found)} == colliding | others
    cursor, page = index.page(crc32(page[0]), 500)
    assert {*page} == colliding, "a page that is too long already does not go on in the next bucket"
    for key in colliding:
        index.discard(key)
    check(index, others)


def test_long_keys_are_hashed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Once, each SSCAN hashed all members in its bucket. A set with one member of 60 MB was enough for a short script
    that stopped all members of the cluster for an hour."""
    hashed = 0

    def counting(key: bytes) -> int:
        nonlocal hashed
        hashed += len(key)
        return crc32(key)

    monkeypatch.setattr(key_index, "crc32", counting)
    keys = [b"%d" % number * 100_000 for number in range(10, 40)]
    index = KeyIndex(keys[1:])
    index.add(keys[0])
    assert hashed < 1.1 * sum(map(len, keys)) + sum(map(len, keys[1:]))
    hashed = 0
    for number in range(100):
        index.page(0, 10)
        index.draw(random.Random(number), len(keys))
        index.add(b"short")
        index.discard(b"short")
    for key in keys:
        index.discard(key)
    assert hashed < 100_000


@pytest.mark.slow
def test_keys_with_the_same_hash_are_ordered_by_name() -> None:
    colliding = [b"".join(parts) for parts in itertools.product([bytes(len(POLYNOMIAL)), POLYNOMIAL], repeat=5)]
    chance = random.Random(0)
    chance.shuffle(colliding)
    index = KeyIndex(colliding[:10])
    present = set(colliding[:10])
    for _ in range(300):
        in_order = sorted(present)
        assert [index.draw(Drawn(rank), len(present)) for rank in range(len(present))] == in_order
        key = chance.choice(colliding)
        if key not in present:
            present.add(key)
            index.add(key)
        elif len(present) > 1:
            present.remove(key)
            index.discard(key)
