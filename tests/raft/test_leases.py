"""The rules that keep reads by lease from returning old values, with one test for each (`raft/reads.py`)."""

import pytest

from raftkv.errors import LeaseInForce
from raftkv.raft.messages import Heartbeat, HeartbeatReply, TimeoutNow, VoteReply, VoteRequest
from raftkv.raft.reads import LEASE_SLACK_MS
from raftkv.raft.state import Role
from tests.raft.alone import Alone, accepted
from tests.support.current import current

TIMEOUT_MS, DRIFT_PERCENT = 1000, 10
LEASE_MS = 900 - LEASE_SLACK_MS
SETTINGS = {
    "election_timeout_ms_min": TIMEOUT_MS,
    "election_timeout_ms_max": 2 * TIMEOUT_MS,
    "heartbeat_interval_ms": 100,
    "lease_drift_percent_max": DRIFT_PERCENT,
}


def leader(**settings: int) -> Alone:
    """Return a leader of three members. Its first entry is committed, and it has no lease yet."""
    alone = Alone((), term=1, **SETTINGS | settings)
    alone.time_passes(2 * TIMEOUT_MS)
    term = alone.becomes_leader()
    alone.receives(2, accepted(term, 1))
    alone.sent()
    assert alone.node.leads_and_is_ready
    return alone


def answer_heartbeat(alone: Alone, after_ms: int = 0) -> None:
    """Let member 2 answer the next heartbeat. The answer arrives `after_ms` later."""
    node = alone.node
    while not (rounds := [each.round for _, each in alone.sent(Heartbeat) if isinstance(each, Heartbeat)]):
        alone.time_passes(10)
    alone.time_passes(after_ms)
    alone.receives(2, HeartbeatReply(node.term, max(rounds)))


def test_a_lease_begins_when_the_heartbeat_is_sent() -> None:
    alone = leader()
    assert not alone.node.holds_lease
    answer_heartbeat(alone, after_ms=80)
    assert current(alone.node.holds_lease)
    assert alone.node.lease_from_ms == alone.node.now_ms - 80


def test_a_lease_ends_before_the_voters_that_answered_may_vote() -> None:
    alone = leader()
    answer_heartbeat(alone)
    began_ms = alone.node.now_ms
    alone.node.on_clock(began_ms + LEASE_MS - 1)
    assert alone.node.holds_lease
    alone.node.on_clock(began_ms + LEASE_MS)
    assert not alone.node.holds_lease


def test_each_answered_heartbeat_extends_the_lease() -> None:
    alone = leader()
    for _ in range(30):
        answer_heartbeat(alone)
        alone.time_passes(100)
        assert alone.node.holds_lease


def test_a_lease_needs_the_answers_of_a_majority() -> None:
    alone = Alone((), term=1, count=5, **SETTINGS)
    alone.time_passes(2 * TIMEOUT_MS)
    term = alone.becomes_leader()
    for peer in (2, 3):
        alone.receives(peer, accepted(term, 1))
    answer_heartbeat(alone)
    assert not alone.node.holds_lease
    alone.receives(3, HeartbeatReply(term, alone.node.round))
    assert alone.node.holds_lease


def test_a_new_leader_begins_without_a_lease() -> None:
    alone = leader()
    answer_heartbeat(alone)
    alone.receives(3, VoteRequest(alone.node.term + 1, 9, 9, False, True))
    assert not alone.node.holds_lease
    alone.becomes_leader()
    assert not alone.node.holds_lease


def test_a_leadership_transfer_ends_leases_for_the_rest_of_the_term() -> None:
    """The transfer may fail and be forgotten. Its message may still arrive much later. Then the target is elected at
    once."""
    alone = leader()
    answer_heartbeat(alone)
    alone.cluster.transfer(1, 2)
    assert alone.sent(TimeoutNow)
    for _ in range(30):
        alone.time_passes(100)
        alone.receives(2, HeartbeatReply(alone.node.term, alone.node.round))
    assert (alone.node.role, alone.node.transferring) == (Role.LEADER, None)
    assert alone.node.confirmed_round == alone.node.round
    assert not alone.node.holds_lease


@pytest.mark.parametrize("pre", [True, False])
def test_a_member_that_has_just_started_grants_no_vote(pre: bool) -> None:
    """The member may have answered a leader just before it crashed."""
    alone = Alone((), term=1, **SETTINGS)
    alone.time_passes(2 * TIMEOUT_MS)
    alone.restarts()
    alone.time_passes(TIMEOUT_MS - 1)
    alone.sent()
    request = VoteRequest(5, 9, 9, pre, False)
    assert alone.answer(2, request) == VoteReply(1, False, pre)
    alone.time_passes(1)
    reply = alone.answer(2, request)
    assert isinstance(reply, VoteReply)
    assert reply.granted


def follower() -> Alone:
    """Return a follower of three members. It has just answered a heartbeat of member 2."""
    alone = Alone((), term=1, **SETTINGS)
    alone.time_passes(TIMEOUT_MS)
    alone.receives(2, Heartbeat(1, 0, 1))
    return alone


def would_vote(alone: Alone, term: int) -> bool:
    reply = alone.answer(3, VoteRequest(term, 9, 9, True, False))
    assert isinstance(reply, VoteReply)
    return reply.granted


def test_an_operator_cannot_trigger_an_election_during_a_lease() -> None:
    """An operator triggers an election. A voter that has just answered a leader must not vote for itself, and must not
    forget the leader. Otherwise another candidate could get its vote."""
    alone = follower()
    with pytest.raises(LeaseInForce, match="promised member 2 not to stand"):
        alone.cluster.trigger_election(1)
    alone.cluster.campaign(1)
    assert not alone.sent(VoteRequest)
    assert (alone.node.role, alone.node.leader_id) == (Role.FOLLOWER, 2)
    assert not would_vote(alone, 2)
    alone.time_passes(TIMEOUT_MS)
    alone.sent()
    alone.cluster.trigger_election(1)
    assert alone.sent(VoteRequest)


def test_a_higher_term_does_not_end_the_promise_to_the_leader() -> None:
    """The member gets a late answer with a higher term, from a candidate that nobody elected. It must still remember
    its leader."""
    alone = follower()
    alone.receives(3, VoteReply(6, False, True))
    assert (alone.node.term, alone.node.leader_id) == (6, None)
    alone.time_passes(TIMEOUT_MS - 1)
    assert not would_vote(alone, 7)
    alone.time_passes(1)
    assert would_vote(alone, 7)


def test_a_lone_voter_waits_after_its_start_too() -> None:
    """Other voters may have been removed by an entry of the former leader. This leader may still answer reads, because
    of the last answer of this member."""
    alone = Alone((), term=1, count=1, **SETTINGS)
    alone.time_passes(TIMEOUT_MS - 1)
    assert alone.node.role is Role.FOLLOWER
    alone.time_passes(1)
    assert current(alone.node.role) is Role.LEADER


def test_a_leader_can_end_its_own_lease_by_an_election() -> None:
    alone = leader()
    alone.node.trigger_election()
    alone.time_passes(0)
    assert not alone.node.holds_lease
    assert any(isinstance(message, VoteRequest) and message.forced for _, message in alone.sent())


def test_leases_are_off_by_default() -> None:
    alone = leader(lease_drift_percent_max=0)
    answer_heartbeat(alone)
    assert not alone.node.holds_lease
    alone.restarts()
    reply = alone.answer(2, VoteRequest(9, 9, 9, True, False))
    assert isinstance(reply, VoteReply)
    assert reply.granted
