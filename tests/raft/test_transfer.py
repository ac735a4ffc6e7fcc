"""Leadership transfer (thesis, 3.10), and leaders that must step down because their disk hangs."""

import pytest

from raftkv.errors import HandingOver, NotLeader, NotVoter
from raftkv.raft.membership import Membership
from raftkv.raft.messages import TimeoutNow, VoteRequest
from raftkv.raft.state import Role
from tests.raft.alone import Alone, accepted
from tests.raft.harness import Cluster
from tests.support.current import current


def elected(count: int = 3, *, spares: int = 0, **settings: int) -> Cluster:
    cluster = Cluster(count, spares=spares, observer=None, **settings)
    cluster.elect(1)
    cluster.run(100)
    return cluster


def test_the_target_is_elected_at_once_in_the_next_term() -> None:
    cluster = elected()
    term = cluster[1].term
    cluster.transfer(1, 3)
    cluster.stabilize()
    assert (cluster.leaders(), cluster[3].term) == ([3], term + 1)
    assert cluster[1].transferring is None


def test_without_a_target_the_member_with_the_longest_log_is_chosen() -> None:
    cluster = elected()
    cluster.sever(1, 2)
    cluster.propose(1, b"x")
    cluster.stabilize()
    cluster.heal()
    cluster.transfer(1)
    assert cluster[1].transferring == 3
    cluster.stabilize()
    assert cluster.leaders() == [3]


def test_the_prior_leader_stops_accepting_new_requests() -> None:
    cluster = elected()
    cluster.sever(1, 3)
    cluster.propose(1, b"x")
    cluster.transfer(1, 3)
    with pytest.raises(HandingOver):
        cluster.propose(1, b"y")
    with pytest.raises(HandingOver):
        cluster.change(1, Membership((1, 2)))


def test_the_target_stands_only_when_its_log_is_complete() -> None:
    alone = Alone(term=1)
    term = alone.becomes_leader()
    alone.receives(2, accepted(term, 1))
    alone.cluster.propose(1, b"x")
    alone.sent()
    alone.cluster.transfer(1, 2)
    assert alone.sent(TimeoutNow) == []
    assert TimeoutNow(term) in alone.receives(2, accepted(term, 2))


def test_entries_proposed_before_a_transfer_are_not_lost() -> None:
    cluster = elected()
    cluster.propose(1, b"x")
    cluster.transfer(1, 2)
    cluster.stabilize()
    assert cluster.leaders() == [2]
    cluster.run(100)
    assert cluster.data_of(2) == cluster.data_of(1) == [b"x"]


def test_a_transfer_ends_after_an_election_timeout() -> None:
    cluster = elected()
    cluster.crash(3)
    cluster.transfer(1, 3)
    cluster.run(700)
    assert cluster[1].transferring == 3
    cluster.run(200)
    assert (cluster.leaders(), current(cluster[1].transferring)) == ([1], None)
    cluster.propose(1, b"x")
    cluster.stabilize()
    assert cluster.data_of(1) == [b"x"]


def test_the_target_stands_although_there_is_a_leader() -> None:
    alone = Alone()
    alone.follows(2, 1)
    alone.receives(2, TimeoutNow(1))
    assert alone.node.role is Role.CANDIDATE
    requests = [message for _, message in alone.sent(VoteRequest)]
    assert alone.node.term == 2
    assert all(request.forced and not request.pre for request in requests)  # type: ignore[union-attr]


def test_only_the_leader_of_the_term_can_hand_over() -> None:
    alone = Alone()
    alone.follows(2, 4)
    alone.receives(3, TimeoutNow(4))
    alone.receives(2, TimeoutNow(3))
    assert alone.node.role is Role.FOLLOWER


def test_a_repeated_request_starts_only_one_election() -> None:
    alone = Alone()
    alone.follows(2, 1)
    for _ in range(2):
        alone.receives(2, TimeoutNow(1))
    assert alone.node.term == 2


def test_a_learner_does_not_stand_for_election() -> None:
    cluster = elected(spares=1)
    cluster.change(1, Membership((1, 2, 3), learners=(4,)))
    cluster.run(100)
    cluster.inject(1, 4, TimeoutNow(cluster[1].term))
    assert cluster[4].role is Role.FOLLOWER


def test_only_a_voter_can_be_the_target() -> None:
    cluster = elected(spares=1)
    cluster.change(1, Membership((1, 2, 3), learners=(4,)))
    cluster.run(100)
    for target in (4, 9):
        with pytest.raises(NotVoter):
            cluster.transfer(1, target)
    with pytest.raises(NotVoter):
        elected(1).transfer(1)
    with pytest.raises(NotLeader):
        cluster.transfer(2, 3)


def test_a_transfer_to_the_leader_itself_does_nothing() -> None:
    cluster = elected()
    cluster.transfer(1, 1)
    assert cluster[1].transferring is None


def test_the_transfer_ends_when_its_target_is_removed() -> None:
    cluster = elected()
    cluster.change(1, Membership((1, 2)))
    cluster.crash(3)
    cluster.transfer(1, 3)
    cluster.run(100)
    assert cluster[1].membership.voters == (1, 2)
    assert (cluster.leaders(), cluster[1].transferring) == ([1], None)


# ---- a disk that does not answer


def test_a_leader_with_a_hanging_disk_hands_over() -> None:
    """The disks of the other members still commit its entries. But a member with a hanging disk can promise nothing, so
    it cannot vote either."""
    cluster = elected(disk_stall_ms_max=1_000)
    cluster.slow_disk(1)
    cluster.propose(1, b"x")
    cluster.run(900)
    assert cluster.leaders() == [1]
    cluster.run(300)
    assert cluster.leaders() in ([2], [3])
    assert b"x" in cluster.data_of(cluster.leaders()[0])
    cluster.run(5_000)
    assert cluster.leaders() in ([2], [3]), "the member does not stand for election while its disk hangs"


def test_a_leader_with_a_slow_disk_stays() -> None:
    cluster = elected(disk_stall_ms_max=1_000)
    cluster.slow_disk(1)
    for number in range(20):
        cluster.propose(1, b"%d" % number)
        cluster.run(500)
        cluster.sync(1)
    assert (cluster.leaders(), cluster[1].term) == ([1], 1)


def test_a_lone_member_waits_for_its_disk() -> None:
    cluster = elected(1, disk_stall_ms_max=1_000)
    cluster.slow_disk(1)
    cluster.propose(1, b"x")
    cluster.run(5_000)
    assert cluster.leaders() == [1]
    cluster.slow_disk(1, False)
    assert cluster.data_of(1) == [b"x"]


def test_when_the_successor_does_not_take_over_the_leader_steps_down() -> None:
    alone = Alone(disk_stall_ms_max=100)
    term = alone.becomes_leader()
    for peer in (2, 3):
        alone.receives(peer, accepted(term, 1))
    alone.cluster.slow_disk(1)
    alone.cluster.propose(1, b"x")
    for peer in (2, 3):
        alone.receives(peer, accepted(term, 2))
    alone.time_passes(100)
    assert alone.node.transferring == 2
    for _ in range(20):
        alone.time_passes(50)
        for peer in (2, 3):
            alone.receives(peer, accepted(term, 2))
    assert (alone.node.role, alone.node.term) == (Role.FOLLOWER, term)
