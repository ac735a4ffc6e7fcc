"""Which slots ``raftkv move`` and ``raftkv spread`` give to which group."""

import random
from collections import Counter
from itertools import groupby

import pytest

from raftkv.client.slot_plans import plan_move, plan_spread, read_groups, read_slots
from raftkv.commands.keys import SLOTS
from raftkv.commands.slots import ALL_SLOTS, count_slots, slots_in
from raftkv.errors import InvalidRequest

WHOLE = [1] * SLOTS


def owners_after(owners, plan):
    targets = {slot: target for target, slots in plan.items() for slot in slots_in(slots)}
    return [targets.get(slot, owner) for slot, owner in enumerate(owners)]


def spread(owners, groups):
    return owners_after(owners, plan_spread(owners, groups))


def runs(owners):
    return [group for group, _ in groupby(owners)]


def test_slots_and_groups_are_read_in_any_order():
    assert read_slots("200, 0 - 99,100,16383") == ((0, 100), (200, 200), (16383, 16383))
    assert read_slots("0-16383") == ALL_SLOTS
    assert read_groups("3, 2") == [2, 3]


@pytest.mark.parametrize(
    ("read", "text", "said"),
    [
        (read_slots, "99-0", "reversed. Write 0-99"),
        (read_slots, "0-99,50-200", "slot 50 twice"),
        (read_slots, "0-16384", "no slot 16384"),
        *((read_slots, text, "is neither") for text in ("", "1,", "-1", "1-2-3", "1 2", "a", "\u0663", "9" * 5000)),
        (read_groups, "2,3,2", "shard 2 twice"),
        *((read_groups, text, "such as 2,3") for text in ("", "2,", "2-3", "2 3", "-1")),
    ],
    ids=lambda each: each[:20] if isinstance(each, str) else "",
)
def test_bad_input_is_explained(read, text, said):
    with pytest.raises(InvalidRequest, match=said):
        read(text)


def test_a_move_leaves_out_what_the_target_has():
    owners = owners_after(WHOLE, {2: ((10, 19),)})
    assert plan_move(owners, ((0, 99),), 2) == {2: ((0, 9), (20, 99))}
    assert plan_move(owners, ((10, 19),), 2) == {}


def test_a_whole_database_is_cut_in_the_order_of_the_groups():
    assert plan_spread(WHOLE, [1, 2, 3]) == {2: ((5462, 10922),), 3: ((10923, 16383),)}
    assert plan_spread(WHOLE, [2, 3]) == {2: ((0, 8191),), 3: ((8192, 16383),)}
    assert plan_spread(WHOLE, [2]) == {2: ALL_SLOTS}


@pytest.mark.parametrize("moved", [((5462, 6000),), ((5462, 10922),)])
def test_an_interruption_does_not_change_the_result(moved):
    assert spread(owners_after(WHOLE, {2: moved}), [1, 2, 3]) == spread(WHOLE, [1, 2, 3])


def test_a_group_that_comes_and_goes_leaves_no_trace():
    two = spread(WHOLE, [1, 2])
    three = spread(two, [1, 2, 3])
    assert runs(three) == [1, 3, 2]
    assert spread(three, [1, 2]) == two


@pytest.mark.slow
def test_only_the_share_of_a_new_group_moves_and_ranges_stay_few():
    owners = WHOLE
    for new in range(2, 17):
        plan = plan_spread(owners, range(1, new + 1))
        assert {group: count_slots(slots) for group, slots in plan.items()} == {new: SLOTS // new}
        owners = owners_after(owners, plan)
    assert len(runs(owners)) <= 121


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_any_division_becomes_even_with_the_fewest_moves(seed):
    generator, owners = random.Random(seed), WHOLE
    for _ in range(generator.randrange(8)):
        first, last = sorted(generator.choices(range(SLOTS), k=2))
        owners = owners_after(owners, {generator.randint(1, 7): ((first, last),)})
    groups = generator.sample(range(1, 8), generator.randint(1, 7))
    after = spread(owners, groups)
    share, rest = divmod(SLOTS, len(groups))
    assert sorted(Counter(after).values()) == [share] * (len(groups) - rest) + [share + 1] * rest
    assert {*after} == {*groups}
    had = [owners.count(group) for group in groups]
    can_stay = sum(min(each, share) for each in had) + min(rest, sum(each > share for each in had))
    assert sum(old == new for old, new in zip(owners, after, strict=True)) == can_stay
    assert plan_spread(after, groups) == {}
