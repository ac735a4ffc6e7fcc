"""The effect of liveness heartbeats from other members, and the effects that they must not have
(`raft/election.py`)."""

import pytest

from raftkv.raft.messages import Heartbeat, VoteReply, VoteRequest
from raftkv.raft.state import Role
from tests.raft.alone import Alone, accepted
from tests.support.current import current

TIMEOUT_MS = 1000
SETTINGS = {"election_timeout_ms_min": TIMEOUT_MS, "election_timeout_ms_max": 2 * TIMEOUT_MS}


def follower() -> Alone:
    """Return a follower of member 2, in term 5."""
    alone = Alone((), term=5, **SETTINGS)
    alone.receives(2, Heartbeat(5, 0, 0))
    return alone


def leader() -> Alone:
    """Return a leader of three members. Its first entry is committed."""
    alone = Alone((), term=1, **SETTINGS)
    alone.time_passes(2 * TIMEOUT_MS)
    alone.receives(2, accepted(alone.becomes_leader(), 1))
    alone.sent()
    return alone


def liveness(alone: Alone, sender: int, term: int, for_ms: int, *, leads: bool) -> None:
    """Let time pass while only liveness heartbeats arrive."""
    node = alone.node
    for _ in range(0, for_ms, 100):
        node.on_liveness(sender, term, node.now_ms + 50, leads=leads)
        alone.time_passes(100)


def test_a_follower_does_not_stand_for_election_while_its_leader_sends_liveness() -> None:
    alone = follower()
    liveness(alone, 2, 5, 10 * TIMEOUT_MS, leads=True)
    assert alone.node.role is Role.FOLLOWER
    assert alone.node.leader_id == 2
    alone.time_passes(2 * TIMEOUT_MS)
    assert current(alone.node.role) is Role.PRE_CANDIDATE


def test_a_follower_grants_no_vote_while_its_leader_sends_liveness() -> None:
    alone = follower()
    liveness(alone, 2, 5, 10 * TIMEOUT_MS, leads=True)
    assert alone.answer(3, VoteRequest(6, 100, 5, pre=False)) == VoteReply(5, granted=False, pre=False)


@pytest.mark.parametrize(
    ("sender", "term", "leads"), [(3, 5, True), (2, 4, True), (2, 6, True), (2, 5, False)], ids=str
)
def test_only_liveness_of_the_present_leader_prevent_an_election(sender: int, term: int, leads: bool) -> None:
    alone = follower()
    liveness(alone, sender, term, 2 * TIMEOUT_MS, leads=leads)
    assert alone.node.role is Role.PRE_CANDIDATE
    assert alone.node.term == 5


def test_a_liveness_during_a_long_turn_restarts_the_election_timeout() -> None:
    """The node gets the liveness heartbeat before it gets the new time. Once, the timeout restarted from the old time,
    so it was already over."""
    alone = follower()
    node = alone.node
    now_ms = node.now_ms + 10 * TIMEOUT_MS
    node.on_liveness(2, 5, now_ms, leads=True)
    node.on_tick(now_ms + 10)
    assert node.role is Role.FOLLOWER


def test_a_liveness_counts_for_check_quorum_but_confirms_no_read() -> None:
    alone = leader()
    node = alone.node
    round_ = node.begin_read_round()
    heard_ms, match = node.progress[3].heard_ms, node.progress[3].match
    liveness(alone, 3, node.term, 10 * TIMEOUT_MS, leads=False)
    assert node.role is Role.LEADER
    assert node.confirmed_round < round_
    assert (node.progress[3].heard_ms, node.progress[3].match) == (heard_ms, match)


def test_a_liveness_of_a_higher_term_does_not_keep_a_leader_in_office() -> None:
    alone = leader()
    liveness(alone, 3, alone.node.term + 1, 3 * TIMEOUT_MS, leads=False)
    assert alone.node.role is not Role.LEADER


def test_liveness_of_unknown_members_are_ignored() -> None:
    alone = leader()
    liveness(alone, 9, 1, 3 * TIMEOUT_MS, leads=True)
    assert alone.node.role is not Role.LEADER


@pytest.mark.parametrize(("count", "stands"), [(1, True), (3, False)])
def test_a_stall_defers_the_election_only_if_there_are_other_voters(count: int, stands: bool) -> None:
    """Loading a large snapshot is such a stall."""
    alone = Alone((1,), count=count, **SETTINGS)
    now_ms = alone.node.now_ms + 5 * TIMEOUT_MS
    alone.node.on_stalled(now_ms)
    alone.node.on_tick(now_ms)
    assert (alone.node.role is not Role.FOLLOWER) == stands
