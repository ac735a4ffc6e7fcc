"""Both forms of `Order` do what a sorted list does (`raftkv/redis/types/order.py`)."""

import sys
from bisect import bisect_left, insort
from math import inf
from random import Random

import pytest

from raftkv.redis.engine import lazy_free
from raftkv.redis.types.order import Order, PythonOrder, in_slices

pytestmark = pytest.mark.slow

FORMS = pytest.mark.parametrize("form", [Order, PythonOrder], ids=["compiled", "python"])


def free_all() -> None:
    while lazy_free.free_some():
        pass


def test_the_compiled_form_is_in_use() -> None:
    assert not issubclass(Order, PythonOrder)


class BesideModel:
    """An order, and a list that gets the same changes."""

    def __init__(self, order, pairs, chance):
        self.order, self.pairs, self.chance = order, pairs, chance

    def score(self):
        chance = self.chance
        return chance.choice([chance.random(), float(chance.randrange(3)), chance.choice([-inf, -0.0, inf])])

    def range(self):
        first = self.chance.choice([0, self.chance.randint(0, len(self.pairs))])
        return first, min(len(self.pairs), first + self.chance.choice([0, 1, 30, 250, 700, 9999]))

    def put(self):
        pair = self.score(), bytes(self.chance.choices(b"\0a\xff", k=self.chance.randrange(12)))
        place = bisect_left(self.pairs, pair)
        assert self.order.place(*pair) == place
        if self.pairs[place : place + 1] != [pair]:
            self.order.put(*pair)
            self.pairs.insert(place, pair)

    def take(self):
        self.order.take(*self.pairs.pop(self.chance.randrange(len(self.pairs))))

    def move(self):
        place, score = self.chance.randrange(len(self.pairs)), self.chance.random()
        before, name = self.pairs.pop(place)
        self.order.move(before, score, name)
        insort(self.pairs, (score, name))

    def pop(self):
        place = self.chance.choice([0, len(self.pairs) - 1, self.chance.randrange(len(self.pairs))])
        assert self.order.pop_at(place) == self.pairs.pop(place)

    def cut(self):
        first, behind = self.range()
        self.order.cut(first, behind)
        del self.pairs[first:behind]

    def part(self):
        first, behind = self.range()
        return BesideModel(self.order.part(first, behind), self.pairs[first:behind], self.chance)

    def check(self):
        first, behind = self.range()
        assert len(self.order) == len(self.pairs)
        assert self.order.names(first, behind) == [name for _, name in self.pairs[first:behind]]
        assert repr(self.order.pairs(first, behind)[:50]) == repr(self.pairs[first:behind][:50])  # tells -0 from 0
        assert list(in_slices(self.order.pairs, len(self.pairs), backwards=True)) == self.pairs[::-1]


@pytest.mark.long
@FORMS
@pytest.mark.parametrize("seed", range(3))
def test_random_steps(form, seed, monkeypatch) -> None:
    """Blocks are split, joined, shared and dropped. No change of an order shows in its parts, nor the other way."""
    monkeypatch.setattr(PythonOrder, "DEFAULT_LOAD_FACTOR", 8)
    chance = Random(seed)
    scores = {b"first %d" % number: chance.random() for number in range(3000)}
    alive = [BesideModel(form(scores), sorted((score, name) for name, score in scores.items()), chance)]
    for _ in range(120):
        one = chance.choice(alive)
        alive.append(one.part())
        if chance.random() < 0.3:
            one.cut()
        steps = chance.choice([[one.put], [one.take, one.pop], [one.put, one.take, one.move, one.pop]])
        for _ in range(chance.choice([1, 40, 600])):
            (chance.choice(steps) if one.pairs else one.put)()
        for each in alive:
            each.check()
        if len(alive) > 3:
            alive.remove(min(chance.sample(alive, 2), key=lambda each: len(each.pairs)))


@FORMS
def test_an_order_is_freed_in_steps_after_its_last_part(form) -> None:
    free_all()
    names = [b"name %d" % number for number in range(4 * lazy_free.LARGE_MEMBERS)]
    references = list(map(sys.getrefcount, names))
    order = form(dict.fromkeys(names, 1.0))
    part = order.part(0, len(order))
    order.move(1.0, 2.0, b"name 5000")
    order.cut(100, 900)
    order.pop_at(7000)
    del order
    free_all()
    assert part.names(0, len(part)) == sorted(names)
    del part
    assert lazy_free.members_waiting() == len(names)
    lazy_free.free_some()
    assert lazy_free.members_waiting() == len(names) - lazy_free.FREED_MEMBERS_MAX
    free_all()
    assert list(map(sys.getrefcount, names)) == references


@pytest.mark.parametrize("scores", [{}, {b"a": 1.0}])
def test_the_compiled_form_refuses_what_would_damage_memory(scores) -> None:
    order = Order(scores)
    for first, behind in [(-1, 0), (0, 2), (1, 0), (2, 2)]:
        for method in (order.pairs, order.names, order.part, order.cut):
            with pytest.raises(IndexError):
                method(first, behind)
    for place in (-1, len(order)):
        with pytest.raises(IndexError):
            order.pop_at(place)
    for score in (0.0, 1.0, 2.0):
        with pytest.raises(ValueError):
            order.take(score, b"b")
    for name in (None, "text"):
        with pytest.raises(TypeError):
            order.put(1.0, name)
        with pytest.raises(TypeError):
            Order({name: 1.0})
    assert len(order) == len(scores)
