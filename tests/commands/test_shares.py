"""`Share` and `DatabaseOwner` against sets and dicts of keys."""

import operator
from hashlib import sha256
from itertools import pairwise
from random import Random

import pytest

from raftkv.commands.keys import SLOTS, hash_slot
from raftkv.commands.shares import FULL_SHARE, Share
from raftkv.commands.slots import SHARDED, DatabaseOwner
from raftkv.sharding.state import _encoded
from raftkv.sharding.table import GroupTable, Move, MoveEnd, slots_digest_of

PARENTS = {b"a": b"", b"ab": b"a", b"abc": b"ab", b"ac": b"a", b"b": b""}
PREFIXES = [b"", *PARENTS]
TAGS = [b"{b}", b"{c}", b"{a}"]
RANGES = [(first, behind - 1) for first, behind in pairwise([0, *map(hash_slot, TAGS[1:]), SLOTS])]
"""Each has the slot of one tag, so KEYS tell any two placements apart."""

KEYS = [prefix + tag for prefix in PREFIXES for tag in TAGS]


def some_ranges(chance):
    return tuple(each for each in RANGES if chance.random() < 0.7)


def model_of(slots):
    def has(key):
        prefix = key[:-3]
        while prefix and prefix not in slots:
            prefix = PARENTS[prefix]
        return RANGES[TAGS.index(key[-3:])] in slots.get(prefix, ())

    return {*filter(has, KEYS)}


@pytest.mark.parametrize("combine", [operator.and_, operator.or_, operator.sub])
def test_shares_are_sets_of_keys(combine):
    chance = Random(1)
    for _ in range(300):
        one, two = ({each: some_ranges(chance) for each in chance.sample(PREFIXES, 3)} for _ in range(2))
        share, model = combine(Share.of(one), Share.of(two)), combine(model_of(one), model_of(two))
        assert {key for key in KEYS if key in share} == model
        assert (bool(share), share == Share.of(one)) == (bool(model), model == model_of(one))
        assert Share.of({each: share.slots_of(each) for each in share.prefixes}) == share


@pytest.mark.parametrize("seed", range(10))
def test_an_owner_follows_moves_and_lists_only_prefixes_that_differ(seed):
    chance, owner, model, listed = Random(seed), DatabaseOwner(1, 0), dict.fromkeys(KEYS, 1), []
    for _ in range(30):
        prefix, ranges, target = chance.choice(PREFIXES), some_ranges(chance), chance.randint(1, 3)
        owner = owner.after_move(owner.keys_in(prefix, ranges), target)
        model |= dict.fromkeys(model_of(dict.fromkeys(listed, ()) | {prefix: ranges}), target)
        groups = {each: [model[each + tag] for tag in TAGS] for each in PREFIXES}
        listed = [each for each, parent in PARENTS.items() if groups[each] != groups[parent]]
        assert {key: owner.group_of(key) for key in KEYS} == model
        assert [each for each, _ in owner.prefixes] == listed
        assert [*map(owner.is_whole, groups)] == [len({*each}) == 1 for each in groups.values()]
        assert (owner.groups, owner.is_sharded) == (sorted({*model.values()}), len(owner.groups) > 1)
    assert owner.after_move(FULL_SHARE, 2) == DatabaseOwner(2, 31)


def test_without_prefixes_snapshots_and_digests_are_those_of_release_0_4_0():
    halves = DatabaseOwner(SHARDED, 1, ((8192, 1), (8192, 2)))
    owners = {0: halves, 1: DatabaseOwner(2, 1)}
    table = GroupTable(1, {}, owners, Move(7, 0, 1, 2, ((0, 9),), halves), ended=MoveEnd(5, halves, ""))
    assert sha256(_encoded(table)).hexdigest().startswith("0d4c98be85d4a635")
    assert slots_digest_of(owners.values(), 1).hex().startswith("054944486f563157")
