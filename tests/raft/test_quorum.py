"""The arithmetic of majorities is compared with simple definitions that count members."""

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.raft.membership import Membership, VoterSet, are_enough, majority, voter_sets_of
from raftkv.raft.replication import commit_what_a_quorum_has
from raftkv.raft.state import agreed
from tests.raft.harness import Cluster


def agreed_on(values: list[int], needed: int) -> int:
    return agreed([(VoterSet((), False, needed), values)], int, 0)


VALUES = st.lists(st.integers(0, 12), max_size=9)


@given(st.integers(1, 9))
def test_any_two_majorities_have_a_common_member(voters: int) -> None:
    def always_meet(size: int) -> bool:
        groups = list(combinations(range(voters), size))
        return all(set(a) & set(b) for a in groups for b in groups)

    assert majority(voters) == next(size for size in range(1, voters + 1) if always_meet(size))


@pytest.mark.slow
@given(st.integers(1, 99), st.integers(0, 99))
def test_min_majority_only_raises_the_necessary_number(voters: int, min_majority: int) -> None:
    assert majority(voters, min_majority) == max(majority(voters), min_majority)


def test_half_is_not_a_majority() -> None:
    assert [majority(voters) for voters in range(1, 8)] == [1, 2, 2, 3, 3, 4, 4]


@pytest.mark.slow
@given(VALUES, st.integers(1, 9))
def test_agreed_is_the_highest_number_that_enough_members_have_reached(values: list[int], needed: int) -> None:
    reached = [x for x in range(13) if sum(value >= x for value in values) >= needed]
    assert agreed_on(values, needed) == max(reached, default=0)


@pytest.mark.slow
@given(VALUES, st.integers(1, 9), st.randoms())
def test_agreed_does_not_depend_on_the_order(values: list[int], needed: int, random: object) -> None:
    shuffled = list(values)
    random.shuffle(shuffled)  # type: ignore[attr-defined]
    assert agreed_on(shuffled, needed) == agreed_on(values, needed)


@pytest.mark.slow
@given(VALUES, st.integers(1, 9), st.integers(0, 8), st.integers(0, 5))
def test_agreed_never_falls_when_a_member_advances(values: list[int], needed: int, who: int, by: int) -> None:
    advanced = [value + by if place == who else value for place, value in enumerate(values)]
    assert agreed_on(advanced, needed) >= agreed_on(values, needed)


@pytest.mark.slow
@given(VALUES)
def test_agreed_is_0_if_more_members_are_needed_than_there_are(values: list[int]) -> None:
    assert agreed_on(values, len(values) + 1) == 0


# ---- two sets of voters, while the voters change

IDS = st.frozensets(st.integers(1, 7), min_size=1, max_size=5)


def model_is_enough(membership: Membership, who: frozenset[int], min_majority: int) -> bool:
    """The definition: more than half of the voters, and at least `min_majority`. If there are outgoing voters, the same
    must hold for them."""
    voter_sets = [set(membership.voters)] + ([set(membership.outgoing)] if membership.outgoing else [])
    return all(
        2 * len(voter_set & who) > len(voter_set) and len(voter_set & who) >= min_majority for voter_set in voter_sets
    )


@pytest.mark.slow
@given(IDS, st.one_of(st.just(frozenset[int]()), IDS), st.frozensets(st.integers(1, 9)), st.integers(0, 4))
def test_a_decision_needs_a_majority_of_both_voter_sets(
    voters: frozenset[int], outgoing: frozenset[int], who: frozenset[int], min_majority: int
) -> None:
    """Each member in `who` must come to the same result. Learners and unknown members (8 and 9) do not count."""
    membership = Membership(tuple(sorted(voters)), tuple(sorted(outgoing)), learners=(8,))
    expected = model_is_enough(membership, who, min_majority)
    for me in who:
        assert are_enough(voter_sets_of(membership, me, min_majority), who - {me}) is expected


@pytest.mark.slow
@given(IDS, IDS, st.integers(0, 3))
def test_joint_majorities_meet_those_of_the_old_and_of_the_new_voters(
    old: frozenset[int], new: frozenset[int], min_majority: int
) -> None:
    """So neither the old voters nor the new ones can decide anything alone without a member of the joint majority."""
    joint = Membership(tuple(sorted(new)), tuple(sorted(old)))
    everybody = sorted(old | new)
    groups = [frozenset(g) for size in range(len(everybody) + 1) for g in combinations(everybody, size)]

    def quorums(membership: Membership) -> list[frozenset[int]]:
        seen_by_outsider = voter_sets_of(membership, 9, min_majority)
        return [group for group in groups if are_enough(seen_by_outsider, group)]

    enough = quorums(joint)
    assert enough or min_majority > min(len(old), len(new))
    for single in (Membership(joint.voters), Membership(joint.outgoing)):
        alone = quorums(single)
        assert all(a & b for a in enough for b in alone)


@pytest.mark.slow
@given(st.lists(st.integers(0, 5), min_size=6, max_size=6), IDS, IDS)
def test_committed_entries_are_on_a_majority_of_both_voter_sets(
    values: list[int], new: frozenset[int], old: frozenset[int]
) -> None:
    """Member 1 leads, and may be a voter or not. `values` has the last entry of each of the members 2 to 7."""
    cluster = Cluster(1, spares=6)
    cluster.elect(1)
    cluster.slow_disk(1)
    node = cluster[1]
    node.memberships.append(node.log.last_index, Membership(tuple(sorted(new)), tuple(sorted(old))))
    node._adopt()
    node.is_changing = False
    for _ in range(4):
        node.propose(b"")
    assert (node.term_start, node.log.commit, node.log.synced) == (1, 1, 1)
    for peer, value in enumerate(values, 2):
        if peer in node.progress:
            node.progress[peer].match = value
    commit_what_a_quorum_has(node)
    has = {1: node.log.synced, **dict(enumerate(values, 2))}
    expected = [
        index
        for index in range(1, 6)
        if model_is_enough(node.membership, frozenset(member for member in has if has[member] >= index), 0)
    ]
    assert node.log.commit == max(expected, default=1)
