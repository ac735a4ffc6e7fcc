"""Collections of named members: iterating with a cursor, choosing random members, and freeing memory."""

from collections import Counter
from collections.abc import Iterator
from random import Random
from typing import Self

import pytest

from raftkv.redis.engine import lazy_free
from raftkv.redis.types.dict_collection import WALK_MEMBERS_MAX, DictCollection

MANY = [b"member:%d" % number for number in range(5000)]


class Names(DictCollection[None]):
    type_name = "names"
    encoding = "plain"

    def digest_parts(self) -> list[bytes]:
        return sorted(self.members)

    def pieces(self) -> Iterator[bytes]:
        return iter(self.members)

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        return cls(dict.fromkeys(pieces), is_compact=False)

    @staticmethod
    def value_bytes(value: None) -> int:
        return 0


def names(members: list[bytes]) -> Names:
    return Names.from_pieces(members)


def test_a_scan_returns_each_permanent_member_once() -> None:
    here = names(MANY)
    cursor, met = here.page(0, 10)
    here.discard(MANY[1])
    here.put(b"late", None)
    while cursor:
        cursor, page = here.page(cursor, 100)
        met += page
    assert len(met) == len(set(met))
    assert set(MANY) - set(met) <= {MANY[1]}


@pytest.mark.slow
def test_random_members_do_not_depend_on_the_history() -> None:
    grown = names(MANY[:1000])
    grown.draw(Random(0))  # this creates the index
    for name in MANY[1000:]:
        grown.put(name, None)
    for name in MANY[:500]:
        grown.discard(name)
    restored = names(list(grown.members))
    for seed in range(200):
        assert grown.draw(Random(seed)) == restored.draw(Random(seed))
        assert grown.sample(Random(seed), 20) == restored.sample(Random(seed), 20)


@pytest.mark.slow
@pytest.mark.parametrize("length", [1, 5, WALK_MEMBERS_MAX, WALK_MEMBERS_MAX + 1, 3000])
def test_all_members_are_equally_likely(length: int) -> None:
    here, chance = names(MANY[:length]), Random(7)
    drawn = Counter(here.draw(chance) for _ in range(20_000))
    halves = sum(drawn[name] for name in MANY[: length // 2]), sum(drawn[name] for name in MANY[length // 2 : length])
    assert set(drawn) <= set(MANY[:length])
    if length % 2 == 0:
        assert abs(halves[0] - halves[1]) < 800
    assert max(drawn.values()) < 20_000 / length + 6 * (20_000 / length) ** 0.5 + 1


@pytest.mark.parametrize("count", [0, 1, 10, 1700, 5000, 6000])
def test_a_sample_has_no_member_twice(count: int) -> None:
    sample = names(MANY).sample(Random(3), count)
    assert len(sample) == len(set(sample)) == min(count, 5000)


def test_a_large_collection_is_freed_in_steps() -> None:
    before = lazy_free.members_waiting()
    here = names([b"%d" % number for number in range(3 * lazy_free.FREED_MEMBERS_MAX)])
    del here
    assert lazy_free.members_waiting() - before == 3 * lazy_free.FREED_MEMBERS_MAX
    lazy_free.free_some()
    assert lazy_free.members_waiting() - before == 2 * lazy_free.FREED_MEMBERS_MAX
    while lazy_free.members_waiting():
        lazy_free.free_some()


def test_the_index_of_a_large_collection_is_freed_little_by_little(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lazy_free, "LARGE_MEMBERS", 100)
    monkeypatch.setattr(lazy_free, "FREED_MEMBERS_MAX", 100)
    here = names(MANY)
    here.page(0, 10)  # this creates the index
    buckets = here._hash_order().buckets
    before = len(buckets)
    assert before > 100
    del here
    lazy_free.free_some()
    assert len(buckets) == before - 100
    while lazy_free.free_some():
        pass


def test_a_small_collection_is_freed_at_once() -> None:
    before = lazy_free.members_waiting()
    here = names(MANY[:100])
    here.page(0, 10)
    del here
    assert lazy_free.members_waiting() == before


def test_the_size_grows_with_the_members() -> None:
    small, large = names(MANY[:100]).size_bytes(5), names(MANY).size_bytes(5)
    assert 25 * small < large < 100 * small
