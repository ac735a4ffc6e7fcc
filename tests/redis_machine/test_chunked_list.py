"""A chunked list behaves as a plain Python list."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from raftkv.redis.engine import lazy_free
from raftkv.redis.types.list import chunked_list
from raftkv.redis.types.list.chunked_list import ChunkedList

ELEMENT = st.sampled_from([b"a", b"b", b"c"])
PLACE = st.integers(0, 10**6)


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chunked_list, "CHUNK_MAX", 4)


class BesideModel(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.ours, self.plain = ChunkedList(), list[bytes]()
        self.others: list[tuple[ChunkedList, list[bytes]]] = []

    @rule(element=ELEMENT, left=st.booleans(), count=st.integers(1, 6))
    def push(self, element: bytes, left: bool, count: int) -> None:
        for _ in range(count):
            (self.ours.push_left if left else self.ours.push_right)(element)
            self.plain.insert(0 if left else len(self.plain), element)

    @precondition(lambda self: self.plain)
    @rule(left=st.booleans())
    def pop(self, left: bool) -> None:
        taken = self.ours.pop_left() if left else self.ours.pop_right()
        assert taken == self.plain.pop(0 if left else -1)

    @rule(elements=st.lists(ELEMENT, max_size=10), left=st.booleans())
    def extend(self, elements: list[bytes], left: bool) -> None:
        (self.ours.extend_left if left else self.ours.extend_right)(elements)
        self.plain = elements[::-1] + self.plain if left else self.plain + elements

    @rule(place=PLACE, element=ELEMENT)
    def insert(self, place: int, element: bytes) -> None:
        at = place % (len(self.plain) + 1)
        self.ours.insert(at, element)
        self.plain.insert(at, element)

    @precondition(lambda self: self.plain)
    @rule(place=PLACE, element=ELEMENT)
    def replace(self, place: int, element: bytes) -> None:
        at = place % len(self.plain)
        assert self.ours.get(at) == self.plain[at]
        self.ours.set(at, element)
        self.plain[at] = element

    @precondition(lambda self: self.plain)
    @rule(start=PLACE, length=PLACE, trim=st.booleans())
    def cut(self, start: int, length: int, trim: bool) -> None:
        start %= len(self.plain)
        stop = start + 1 + length % (len(self.plain) - start)
        assert self.ours.range(start, stop) == self.plain[start:stop]
        if trim and stop - start > 2:
            self.ours.trim(start, stop)
            self.plain = self.plain[start:stop]

    @rule(element=ELEMENT, most=st.integers(1, 8), from_right=st.booleans())
    def remove(self, element: bytes, most: int, from_right: bool) -> None:
        rest, removed = self.plain[::-1] if from_right else self.plain[:], 0
        while element in rest and removed < most:
            place = rest.index(element)
            rest.remove(element)
            removed += 1
        searched = place + removed if removed == most else len(self.plain)
        assert self.ours.remove(element, most, from_right=from_right) == (removed, searched)
        self.plain = rest[::-1] if from_right else rest

    @rule(keep_copy=st.booleans())
    def copied(self, keep_copy: bool) -> None:
        other = self.ours.copy()
        if keep_copy:
            self.ours, other = other, self.ours
        self.others.append((other, self.plain[:]))

    @rule(element=ELEMENT, most=st.integers(0, 30), from_right=st.booleans())
    def find(self, element: bytes, most: int, from_right: bool) -> None:
        looked_at = (self.plain[::-1] if from_right else self.plain)[:most]
        places = [place for place, each in enumerate(looked_at) if each == element]
        assert list(self.ours.places_of(element, most, from_right=from_right)) == places

    @invariant()
    def equal(self) -> None:
        assert (len(self.ours), list(self.ours)) == (len(self.plain), self.plain)
        assert list(reversed(self.ours)) == self.plain[::-1]
        assert all(0 < len(chunk) <= 4 for chunk in self.ours._chunks)
        assert all(list(copied) == plain for copied, plain in self.others), "later changes must not reach a copy"


TestBesideModel: Any = pytest.mark.slow(BesideModel.TestCase)
TestBesideModel.settings = settings(max_examples=60, stateful_step_count=30)


@pytest.mark.slow
@given(st.lists(ELEMENT))
def test_a_list_can_be_created_from_elements(elements: list[bytes]) -> None:
    assert list(ChunkedList(elements)) == elements


def test_chunks_that_a_copy_still_uses_are_not_freed() -> None:
    made = ChunkedList([b"x"] * (2 * lazy_free.LARGE_MEMBERS))
    copied = made.copy()
    del made
    while lazy_free.members_waiting():
        lazy_free.free_some()
    assert len(list(copied)) == 2 * lazy_free.LARGE_MEMBERS


def test_a_long_list_is_freed_in_steps() -> None:
    before = lazy_free.members_waiting()
    made = ChunkedList([b"x"] * (2 * lazy_free.LARGE_MEMBERS))
    del made
    assert lazy_free.members_waiting() - before == 2 * lazy_free.LARGE_MEMBERS
    while lazy_free.members_waiting():
        lazy_free.free_some()
