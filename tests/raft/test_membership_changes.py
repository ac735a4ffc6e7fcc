"""Changes of the members: the rules of section 6 of the paper and chapter 4 of the thesis, and bugs of other
projects."""

import pytest

from raftkv.errors import InvalidMembership, LastServer, NotLeader, ProtocolError, UnstableConfig, UnstableLeader
from raftkv.raft.membership import MEMBERSHIP, Membership
from raftkv.raft.messages import Append, Entry, HeartbeatReply, VoteReply, VoteRequest
from raftkv.raft.state import Mode, Role
from tests.raft.alone import Alone, accepted, entries, granted, vote_request
from tests.raft.harness import Cluster
from tests.support.current import current


def elected(count: int = 3, *, spares: int = 0, **settings: int) -> Cluster:
    cluster = Cluster(count, spares=spares, observer=None, **settings)
    cluster.elect(1)
    cluster.run(100)
    return cluster


def voters(cluster: Cluster, member_id: int) -> tuple[tuple[int, ...], tuple[int, ...]]:
    return cluster[member_id].membership.voters, cluster[member_id].membership.outgoing


# ---- joint consensus (paper, section 6)


def test_a_server_always_uses_the_latest_configuration_in_its_log_committed_or_not() -> None:
    cluster = elected(spares=1)
    cluster.change(1, Membership((1, 2, 3, 4)))
    assert voters(cluster, 1) == ((1, 2, 3, 4), (1, 2, 3)), "the leader uses the new membership at once"
    cluster.deliver(1, 2)
    assert voters(cluster, 2) == ((1, 2, 3, 4), (1, 2, 3)), "a follower uses it as soon as it is in its log"
    assert not cluster[2].membership_is_committed
    assert voters(cluster, 3) == ((1, 2, 3), ())


def test_a_configuration_that_is_cut_from_the_log_no_longer_counts() -> None:
    """etcd and others used the new membership too early, and could not return to the old one."""
    cluster = elected(spares=1)
    cluster.isolate(1)
    cluster.change(1, Membership((1, 2, 3, 4)))
    cluster.forget_leaders()
    cluster.elect(2)
    cluster.heal()
    cluster.run(200)
    assert voters(cluster, 1) == ((1, 2, 3), ())
    assert cluster[1].peers == (2, 3)


@pytest.mark.parametrize(
    ("reached", "is_enough"), [([1, 2, 3], False), ([1, 4, 5, 6], False), ([1, 2, 4], False), ([1, 2, 4, 5], True)]
)
def test_agreement_requires_separate_majorities_from_both(reached: list[int], is_enough: bool) -> None:
    cluster = elected(spares=3)
    joint = cluster.change(1, Membership((4, 5, 6)))
    cluster.partition(reached)
    cluster.run(100)
    assert (cluster[1].log.commit >= joint) is is_enough


def test_an_election_requires_separate_majorities_from_both() -> None:
    cluster = elected(spares=2)
    cluster.change(1, Membership((3, 4, 5)))
    for number in (2, 3, 4, 5):
        cluster.deliver(1, number)
    cluster.crash(1)
    cluster.forget_leaders()
    cluster.partition([3, 4, 5])
    cluster.campaign(3)
    cluster.stabilize()
    assert cluster[3].role is not Role.LEADER, "only one of the three old voters agrees"
    cluster.heal()
    cluster.elect(3)


def test_a_read_requires_separate_majorities_from_both() -> None:
    cluster = elected(spares=3)
    cluster.change(1, Membership((4, 5, 6)))
    cluster.partition([1, 2, 3])
    number = cluster.begin_read_round(1)
    cluster.run(50)
    assert cluster[1].confirmed_round < number
    cluster.partition([1, 2, 5, 6])
    cluster.run(50)
    assert cluster[1].confirmed_round >= number


def test_once_the_joint_configuration_is_committed_the_leader_creates_the_new_one() -> None:
    cluster = elected(spares=1)
    joint = cluster.change(1, Membership((1, 2, 3, 4)))
    cluster.run(100)
    for number in (1, 2, 3, 4):
        assert voters(cluster, number) == ((1, 2, 3, 4), ())
        assert cluster[number].membership_is_committed
    assert cluster[1].membership_index == joint + 1


def test_a_later_leader_completes_the_change() -> None:
    """In etcd, the entry that ends the joint membership was lost together with the leader. Nobody wrote it again."""
    cluster = elected(spares=1)
    cluster.change(1, Membership((1, 2, 3, 4)))
    for number in (2, 3, 4):
        cluster.deliver(1, number)
    cluster.crash(1)
    cluster.forget_leaders()
    cluster.elect(2)
    cluster.run(100)
    assert voters(cluster, 2) == ((1, 2, 3, 4), ())
    assert cluster[2].membership_is_committed


def test_the_leader_may_not_be_part_of_the_new_configuration() -> None:
    """The leader manages the cluster without counting itself. It steps down when the new membership is committed."""
    cluster = elected(spares=1)
    cluster.change(1, Membership((2, 3, 4)))
    for number in (2, 3, 4):
        cluster.deliver(1, number)
    cluster.deliver(2, 1)
    cluster.deliver(3, 1)
    cluster.deliver(4, 1)
    assert voters(cluster, 1) == ((2, 3, 4), ())
    last = cluster[1].log.last_index
    cluster.deliver(1, 2)
    cluster.deliver(2, 1)
    assert cluster[1].role is Role.LEADER
    assert cluster[1].log.commit < last, (
        "only member 2 of three has the entry, because the leader no longer counts itself"
    )
    cluster.stabilize()
    cluster.run(1_000)
    assert current(cluster[1].role) is Role.FOLLOWER
    assert cluster[1].is_removed
    assert cluster.leaders() != [1]
    assert len(cluster.leaders()) == 1


def test_a_leader_that_removes_itself_hands_over() -> None:
    cluster = elected()
    term = cluster[1].term
    cluster.change(1, Membership((2, 3)))
    cluster.run(60)
    assert cluster.leaders() in ([2], [3]), "the new leader must not have waited for an election timeout"
    assert cluster[cluster.leaders()[0]].term == term + 1


def test_a_member_outside_of_an_uncommitted_configuration_can_still_be_elected() -> None:
    """Thesis, 4.2.2: a member that the new membership leaves out may have the only log with this membership. It must be
    allowed to stand for election, because it would vote for nobody else."""
    cluster = elected(3, spares=2)
    cluster.change(1, Membership((3, 4, 5)))
    for number in (2, 3, 4, 5, 4, 5, 4, 5):
        if cluster[1].membership.is_joint:
            cluster.deliver(1, number)
            cluster.deliver(number, 1)
    assert voters(cluster, 1) == ((3, 4, 5), ())
    cluster.deliver(1, 2)
    cluster.crash(1)
    for number in (3, 4, 5):
        cluster.drop(1, number)
        cluster.drop(2, number)
    assert voters(cluster, 2) == ((3, 4, 5), ())
    assert voters(cluster, 3) == ((3, 4, 5), (1, 2, 3))
    cluster.run(3_000)
    assert cluster.leaders() in ([3], [4], [5])
    assert voters(cluster, 3) == ((3, 4, 5), ())
    assert cluster[2].is_removed


# ---- which changes are allowed, and when


def test_no_change_while_one_is_in_flight() -> None:
    cluster = elected(spares=2)
    cluster.change(1, Membership((1, 2, 3, 4)))
    with pytest.raises(UnstableConfig):
        cluster.change(1, Membership((1, 2, 3, 5)))
    for number in (2, 3, 4):
        cluster.deliver(1, number)
        cluster.deliver(number, 1)
    assert not cluster[1].membership.is_joint
    with pytest.raises(UnstableConfig):
        cluster.change(1, Membership((1, 2, 3, 5)))
    cluster.run(100)
    cluster.change(1, Membership((1, 2, 3, 4, 5)))


def test_no_change_before_the_leader_has_committed_in_its_own_term() -> None:
    cluster = Cluster(3)
    cluster.campaign(1)
    while cluster[1].role is not Role.LEADER:
        for number in (2, 3):
            cluster.deliver(1, number, 1)
            cluster.deliver(number, 1, 1)
    with pytest.raises(UnstableLeader):
        cluster.change(1, Membership((1, 2)))
    cluster.stabilize()
    cluster.change(1, Membership((1, 2)))


def test_only_a_leader_can_change_the_membership() -> None:
    with pytest.raises(NotLeader):
        elected().change(2, Membership((1, 2)))


def test_the_last_voter_cannot_be_removed() -> None:
    cluster = elected(1)
    with pytest.raises(LastServer):
        cluster.change(1, Membership((), learners=(1,)))


def test_there_are_always_at_least_min_majority_voters() -> None:
    cluster = elected(3, min_majority=3)
    with pytest.raises(InvalidMembership, match="min_majority"):
        cluster.change(1, Membership((1, 2)))


@pytest.mark.parametrize(
    "target",
    [
        Membership((1, 2, 3), learners=(3,)),
        Membership((2, 1, 3)),
        Membership((1, 1, 2)),
        Membership((1, 2, 3), joining=(4,)),
    ],
)
def test_malformed_memberships_are_refused(target: Membership) -> None:
    with pytest.raises(InvalidMembership):
        elected(spares=1).change(1, target)


def test_a_change_to_the_present_membership_needs_no_entry() -> None:
    cluster = elected()
    assert cluster.change(1, Membership((1, 2, 3))) == cluster[1].membership_index
    assert cluster[1].log.last_index == 1


def test_the_id_of_a_removed_member_is_never_used_again() -> None:
    cluster = elected()
    cluster.change(1, Membership((1, 2)))
    cluster.run(100)
    assert cluster[1].membership.removed == (3,)
    with pytest.raises(InvalidMembership, match="never used again"):
        cluster.change(1, Membership((1, 2), learners=(3,)))


def test_a_new_address_needs_no_joint_configuration() -> None:
    cluster = elected(spares=1)
    cluster.change(1, Membership((1, 2, 3), learners=(4,), addresses={4: "d:4", 9: "z:9"}))
    cluster.run(100)
    assert cluster[4].membership.addresses == {4: "d:4"}
    index = cluster.change(1, Membership((1, 2, 3), learners=(4,), addresses={4: "e:4"}))
    cluster.run(100)
    assert (cluster[4].membership_index, cluster[4].membership.addresses) == (index, {4: "e:4"})


def test_a_lone_member_grows_and_shrinks_again() -> None:
    cluster = elected(1, spares=4)
    cluster.change(1, Membership((1, 2, 3, 4, 5)))
    cluster.run(100)
    assert voters(cluster, 5) == ((1, 2, 3, 4, 5), ())
    cluster.change(1, Membership((1,)))
    cluster.run(100)
    assert voters(cluster, 1) == ((1,), ())
    cluster.propose(1, b"x")
    cluster.stabilize()
    assert cluster.data_of(1) == [b"x"]


def test_a_member_without_a_cluster_never_stands_for_election() -> None:
    cluster = Cluster(1, spares=1)
    cluster.run(5_000)
    assert (cluster[2].role, cluster[2].term) == (Role.FOLLOWER, 0)
    cluster.trigger_election(2)
    assert cluster[2].role is Role.FOLLOWER


# ---- learners (4.2.1)


def test_learners_receive_the_log_but_do_not_count_for_majorities() -> None:
    cluster = elected(spares=2)
    cluster.change(1, Membership((1, 2, 3), learners=(4, 5)))
    cluster.run(100)
    cluster.propose(1, b"x")
    cluster.run(100)
    assert cluster.data_of(4) == [b"x"]
    cluster.partition([1, 4, 5])
    commit = cluster[1].log.commit
    cluster.propose(1, b"y")
    number = cluster.begin_read_round(1)
    cluster.run(300)
    assert cluster[1].log.commit == commit
    assert cluster[1].confirmed_round < number
    cluster.run(600)
    assert cluster[1].role is Role.FOLLOWER, "the leader has heard no majority of the voters"


def test_a_learner_never_stands_for_election_but_forgets_a_silent_leader() -> None:
    cluster = elected(spares=1)
    cluster.change(1, Membership((1, 2, 3), learners=(4,)))
    cluster.run(100)
    cluster.isolate(4)
    cluster.run(5_000)
    assert cluster[4].role is Role.FOLLOWER
    assert (cluster[4].leader_id, cluster[4].term) == (None, cluster[1].term)


def test_the_vote_of_a_learner_does_not_count() -> None:
    alone = Alone(count=3)
    learner = Entry(1, 1, MEMBERSHIP, Membership((1, 2, 3), learners=(4,)).encode())
    alone.receives(2, Append(1, 0, 0, 1, [learner]))
    alone.time_passes(1_000)
    assert alone.node.role is Role.PRE_CANDIDATE
    alone.receives(4, VoteReply(2, True, True))
    assert alone.node.role is Role.PRE_CANDIDATE
    alone.receives(3, VoteReply(2, True, True))
    assert current(alone.node.role) is Role.CANDIDATE


def test_a_learner_votes_because_it_may_be_a_voter_by_now() -> None:
    alone = Alone(count=3)
    learner = Entry(1, 1, MEMBERSHIP, Membership((2, 3), learners=(1,)).encode())
    alone.receives(2, Append(1, 0, 0, 1, [learner]))
    alone.time_passes(1_000)
    assert granted(alone.answer(3, vote_request(2, 2, 1)))


def test_a_joining_learner_becomes_a_voter_once_it_has_caught_up() -> None:
    cluster = elected(spares=1)
    for number in range(50):
        cluster.propose(1, b"%d" % number)
    cluster.partition([1, 2, 3])
    cluster.change(1, Membership((1, 2, 3), learners=(4,), joining=(4,)))
    cluster.run(2_000)
    assert cluster[1].membership.learners == (4,), "member 4 has received nothing yet"
    cluster.heal()
    cluster.run(2_000)
    assert voters(cluster, 4) == ((1, 2, 3, 4), ())
    assert cluster[4].membership.joining == ()


def test_a_learner_that_is_down_is_not_promoted() -> None:
    """etcd promoted a learner whose log had been complete earlier, although the learner was down by then."""
    cluster = elected(spares=1)
    cluster.change(1, Membership((1, 2, 3), learners=(4,)))
    cluster.run(100)
    cluster.crash(4)
    cluster.change(1, Membership((1, 2, 3), learners=(4,), joining=(4,)))
    cluster.run(3_000)
    assert cluster[1].membership.joining == (4,)
    cluster.restart(4)
    cluster.run(2_000)
    assert voters(cluster, 4) == ((1, 2, 3, 4), ())


def test_a_new_leader_promotes_the_joining_learner() -> None:
    cluster = elected(spares=1)
    cluster.partition([1, 2, 3])
    cluster.change(1, Membership((1, 2, 3), learners=(4,), joining=(4,)))
    cluster.run(100)
    cluster.crash(1)
    cluster.heal()
    cluster.run(4_000)
    assert voters(cluster, 4) == ((1, 2, 3, 4), ())


def test_a_demoted_voter_stays_as_learner() -> None:
    cluster = elected()
    cluster.change(1, Membership((1, 2), learners=(3,)))
    cluster.run(100)
    cluster.propose(1, b"x")
    cluster.run(100)
    assert cluster.data_of(3) == [b"x"]
    assert cluster[3].membership.removed == ()


# ---- removed members (4.2.3)


def test_removed_members_hear_of_their_removal() -> None:
    cluster = elected(5)
    cluster.change(1, Membership((1, 2, 3)))
    cluster.run(300)
    for number in (4, 5):
        assert cluster[number].is_removed
        term = cluster[number].term
        cluster.tick(number, 5_000)
        assert (cluster[number].role, cluster[number].term) == (Role.FOLLOWER, term)
    assert cluster[1].peers == (2, 3)
    assert cluster.leaders() == [1]


def test_a_removed_member_knows_it_after_a_restart() -> None:
    cluster = elected()
    cluster.change(1, Membership((1, 2)))
    cluster.run(300)
    cluster.restart(3)
    assert cluster[3].is_removed


def test_the_leader_stops_trying_to_tell_a_removed_member_that_is_down() -> None:
    cluster = elected(3, removal_notice_ms_max=500)
    cluster.crash(3)
    cluster.change(1, Membership((1, 2)))
    cluster.run(300)
    assert cluster[1].peers == (2, 3)
    cluster.run(400)
    assert current(cluster[1].peers) == (2,)


def test_a_removed_member_that_does_not_know_it_cannot_disturb_the_cluster() -> None:
    """Thesis, 4.2.3: the removed member does not hear from the leader, and asks for votes. Members that hear from the
    leader do not answer."""
    cluster = elected(4)
    cluster.partition([1, 2, 3])
    cluster.change(1, Membership((1, 2, 3)))
    cluster.run(11_000, step_ms=50)
    cluster.heal()
    term = cluster[1].term
    cluster.trigger_election(4)
    cluster.run(2_000)
    assert (cluster.leaders(), cluster[1].term) == ([1], term)


def test_a_removed_leader_is_not_counted() -> None:
    """A leader removes itself from a cluster of two. Then the other member decides alone."""
    cluster = elected(2)
    cluster.change(1, Membership((2,)))
    cluster.deliver(1, 2)
    cluster.deliver(2, 1)
    assert voters(cluster, 1) == ((2,), ())
    assert cluster[1].log.commit < cluster[1].log.last_index
    cluster.run(200)
    assert cluster.leaders() == [2]
    assert cluster[1].is_removed


def test_an_answer_of_a_removed_member_does_not_depose_the_leader() -> None:
    cluster = elected(3)
    cluster.change(1, Membership((1, 2)))
    cluster.partition([1, 2])
    cluster.run(100)
    term = cluster[1].term
    cluster.inject(3, 1, HeartbeatReply(term + 5, 0))
    assert (cluster[1].role, cluster[1].term) == (Role.LEADER, term)


# ---- requests of unknown members (4.2.2)


def test_an_unknown_candidate_can_get_a_vote() -> None:
    alone = Alone(term=1)
    assert granted(alone.answer(7, vote_request(2)))


def test_a_forced_vote_request_is_granted_although_there_is_a_leader() -> None:
    alone = Alone()
    alone.follows(2, 1)
    assert granted(alone.answer(3, VoteRequest(2, 0, 0, False, True)))


def test_a_malformed_membership_refuses_the_whole_append() -> None:
    alone = Alone()
    with pytest.raises(ProtocolError, match="membership"):
        alone.receives(2, Append(1, 0, 0, 0, [*entries(1, 1), Entry(2, 1, MEMBERSHIP, b"\x93")]))
    assert alone.terms() == []


def test_a_restart_finds_the_membership_in_the_log() -> None:
    cluster = elected(spares=1)
    cluster.change(1, Membership((1, 2, 3, 4)))
    cluster.run(100)
    cluster.restart(4)
    assert voters(cluster, 4) == ((1, 2, 3, 4), ())
    cluster.compact(4)
    cluster.restart(4)
    assert voters(cluster, 4) == ((1, 2, 3, 4), ())


def test_a_new_members_log_is_probed_from_the_leaders_last_entry() -> None:
    alone = Alone([1, 1], term=1)
    alone.becomes_leader()
    for peer in (2, 3):
        alone.receives(peer, accepted(alone.node.term, 3))
    alone.cluster.change(1, Membership((1, 2, 3), learners=(4,)))
    progress = alone.node.progress[4]
    assert (progress.mode, progress.next, progress.match) == (Mode.PROBE, 5, 0)
