"""An operator triggers an election (ExRaft's trigger_election): one test for each sentence of the contract."""

import pytest

from raftkv.raft.messages import Append, VoteReply, VoteRequest
from raftkv.raft.state import Role
from tests.raft.alone import Alone, entries, granted, vote_request
from tests.raft.harness import Cluster


def led_by_1(count: int = 3) -> Cluster:
    cluster = Cluster(count)
    cluster.elect(1)
    cluster.run(100)
    return cluster


def test_a_follower_that_hears_a_leader_becomes_candidate_in_the_next_term() -> None:
    alone = Alone([1])
    alone.follows(2, 4)
    alone.cluster.trigger_election(1)
    assert (alone.node.role, alone.node.term, alone.node.vote, alone.node.leader_id) == (Role.CANDIDATE, 5, 1, None)


def test_it_asks_for_votes_at_once_and_marks_the_requests_as_forced() -> None:
    alone = Alone([1])
    alone.follows(2, 4)
    alone.sent()
    alone.cluster.trigger_election(1)
    assert alone.sent() == [(2, VoteRequest(5, 1, 1, False, True)), (3, VoteRequest(5, 1, 1, False, True))]


def test_a_leader_gives_up_its_leadership_and_becomes_candidate_in_the_next_term() -> None:
    alone = Alone()
    term = alone.becomes_leader()
    alone.cluster.trigger_election(1)
    node = alone.node
    assert (node.role, node.term, node.vote, node.leader_id) == (Role.CANDIDATE, term + 1, 1, None)
    assert not node.progress


def test_a_leader_that_steps_down_commits_nothing_more_in_its_old_term() -> None:
    cluster = led_by_1()
    cluster.isolate(1)
    cluster.propose(1, b"x")
    committed = cluster[1].log.commit
    cluster.heal()
    cluster.trigger_election(1)
    assert cluster[1].log.commit == committed
    cluster.run(200)
    [leader] = cluster.leaders()
    assert cluster.terms_of(leader)[committed:] == [1, 2], "the first entry of the new term commits the old one"
    assert cluster[leader].log.commit == committed + 2


def test_a_candidate_continues_its_election() -> None:
    alone = Alone()
    term = alone.becomes_candidate()
    alone.sent()
    alone.cluster.trigger_election(1)
    assert (alone.node.role, alone.node.term) == (Role.CANDIDATE, term)
    assert alone.sent() == []


def test_a_pre_candidate_becomes_candidate() -> None:
    alone = Alone([1])
    alone.cluster.campaign(1)
    assert alone.node.role is Role.PRE_CANDIDATE
    alone.cluster.trigger_election(1)
    assert (alone.node.role, alone.node.term) == (Role.CANDIDATE, 2)


def test_a_member_without_data_does_not_vote_for_itself_before_a_pre_vote() -> None:
    alone = Alone()
    alone.cluster.trigger_election(1)
    assert (alone.node.role, alone.node.term, alone.node.vote) == (Role.PRE_CANDIDATE, 0, 0)


def test_a_voter_with_a_leader_votes_only_if_the_election_is_forced() -> None:
    for forced in (False, True):
        alone = Alone()
        alone.follows(2, 4)
        assert granted(alone.answer(3, VoteRequest(5, 0, 0, False, forced))) is forced
        assert alone.node.term == (5 if forced else 4)


def test_a_leader_votes_for_the_candidate_of_a_forced_election() -> None:
    alone = Alone()
    term = alone.becomes_leader()
    assert granted(alone.answer(2, VoteRequest(term + 1, 9, term, False, True)))
    assert (alone.node.role, alone.node.term, alone.node.vote) == (Role.FOLLOWER, term + 1, 2)


def test_a_candidate_with_an_incomplete_log_gets_no_vote_even_if_forced() -> None:
    alone = Alone()
    alone.receives(2, Append(4, 0, 0, 0, entries(1, 4)))
    assert not granted(alone.answer(3, VoteRequest(5, 0, 0, False, True)))


def test_a_forced_election_gives_nobody_a_second_vote() -> None:
    """E7: a leader that stepped down forgot its vote, and could vote again in the same term."""
    alone = Alone()
    term = alone.becomes_leader()
    alone.cluster.trigger_election(1)
    for forced in (False, True):
        assert not granted(alone.answer(2, VoteRequest(term + 1, 9, term, False, forced))), (
            "the member has voted for itself"
        )
    assert alone.answer(3, vote_request(term, 9, term)) == VoteReply(term + 1, False, False)


def test_the_candidates_own_vote_is_on_disk_before_it_asks_others() -> None:
    alone = Alone([1])
    alone.follows(2, 4)
    alone.cluster.slow_disk(1)
    alone.sent()
    alone.cluster.trigger_election(1)
    assert alone.sent() == []
    alone.cluster.sync(1)
    assert len(alone.sent(VoteRequest)) == 2
    alone.restarts()
    assert (alone.node.term, alone.node.vote) == (5, 1)


@pytest.mark.parametrize("count", [3, 4, 5])
def test_a_follower_takes_over_from_a_healthy_leader(count: int) -> None:
    cluster = led_by_1(count)
    cluster.trigger_election(2)
    cluster.stabilize()
    assert cluster.leaders() == [2]
    assert {node.term for node in cluster.up()} == {2}


def test_a_lone_member_leads_in_the_next_term_at_once() -> None:
    cluster = Cluster(1)
    cluster.elect(1)
    term = cluster[1].term
    cluster.trigger_election(1)
    assert (cluster[1].role, cluster[1].term) == (Role.LEADER, term + 1)
