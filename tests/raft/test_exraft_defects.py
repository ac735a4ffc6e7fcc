"""Bugs that were found in ExRaft. raftkv keeps ExRaft's contract, and must not have its bugs.

Each docstring tells what ExRaft did. The numbers are those of the list of bugs. E11 and E14 are in
tests/replica/test_exraft_callbacks.py. E12 and E13 are tested here with members that never change.
"""

import pytest

from raftkv.errors import NotLeader
from raftkv.raft.membership import MEMBERSHIP, Membership
from raftkv.raft.messages import Append, AppendReply, Entry, Heartbeat, VoteReply, VoteRequest
from raftkv.raft.state import Role
from tests.raft.alone import Alone, accepted, entries, granted, vote_request
from tests.raft.harness import Cluster, Disk
from tests.raft.script import Trace
from tests.support.current import current


def elected(count: int = 3, **settings: int) -> Cluster:
    cluster = Cluster(count, observer=None, **settings)
    cluster.elect(1)
    cluster.run(100)
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 4, 6])
def test_e01_half_of_the_members_neither_elect_nor_commit(count: int) -> None:
    """Half of the members counted as a majority. So both halves of a divided cluster continued separately."""
    cluster = elected(count)
    voter_set = range(1, count // 2 + 1)
    cluster.partition(voter_set, range(count // 2 + 1, count + 1))
    committed = cluster[1].log.commit
    cluster.propose(1, b"x")
    cluster.run(5_000)
    assert cluster.leaders() == []
    for number in cluster.members:
        cluster.campaign(number)
        cluster.stabilize()
    assert cluster.leaders() == []
    assert {node.log.commit for node in cluster.up()} == {committed}
    cluster.heal()
    cluster.run(3_000)
    assert len(cluster.leaders()) == 1


@pytest.mark.parametrize("count", [3, 4, 5])
def test_e01_min_majority_raises_the_necessary_number(count: int) -> None:
    """An operator can demand a higher number. It counts for votes, commits and reads."""
    cluster = elected(count, min_majority=count)
    cluster.isolate(count)
    commit = cluster[1].log.commit
    cluster.propose(1, b"x")
    number = cluster.begin_read_round(1)
    cluster.stabilize()
    assert cluster[1].log.commit == commit
    assert cluster[1].confirmed_round < number
    cluster.crash(1)
    cluster.heal()
    cluster.run(3_000)
    assert cluster.leaders() == []


def test_e01_a_lone_member_waits_if_min_majority_is_2() -> None:
    """With `min_majority = 2`, the first member of a cluster must not elect itself."""
    cluster = Cluster(1, min_majority=2)
    cluster.run(5_000, step_ms=100)
    assert cluster.leaders() == []


def test_e02_an_isolated_leader_confirms_no_read() -> None:
    """The leader answered reads from its memory, and did not check whether it still led."""
    cluster = elected()
    cluster.isolate(1)
    for number in (2, 3):
        cluster.tick(number, 400)
    cluster.elect(2)
    cluster.propose(2, b"newer")
    cluster.stabilize()
    number = cluster.begin_read_round(1)
    cluster.stabilize()
    assert cluster[1].confirmed_round < number
    cluster.heal()
    cluster.run(1_000)
    assert cluster[1].confirmed_round < number, "a later heartbeat must not confirm the read either"
    assert cluster[1].role is Role.FOLLOWER


def test_e03_a_new_leader_is_not_ready_before_it_knows_what_is_committed() -> None:
    """The old leader has acknowledged x. The new leader has x in its log, but does not know yet that x is committed."""
    cluster = elected()
    cluster.propose(1, b"x")
    cluster.deliver(1, 2)
    cluster.deliver(1, 3)
    cluster.deliver(2, 1)
    assert cluster[1].log.commit == 2
    assert cluster[2].log.commit == 1
    cluster.crash(1)
    cluster.drop(1, 2)  # these messages had the new commit index
    cluster.drop(1, 3)
    cluster.forget_leaders()
    cluster.slow_disk(3)
    cluster.campaign(2)
    cluster.stabilize()
    for _ in range(2):  # the test finishes each disk write of member 3, so the election goes on step by step
        cluster.sync(3)
        cluster.deliver(3, 2)
    assert cluster[2].role is Role.LEADER
    assert not cluster[2].leads_and_is_ready
    assert cluster.data_of(2) == []
    cluster.slow_disk(3, False)
    cluster.stabilize()
    assert current(cluster[2].leads_and_is_ready)
    assert cluster.data_of(2) == [b"x"]


def test_e04_an_earlier_terms_entry_is_not_committed_by_counting() -> None:
    """Figure 8 of the paper: such an entry can still be replaced. scripts/figure_8.txt has the whole story."""
    alone = Alone([1, 2], term=3, count=5)
    alone.becomes_leader()
    for peer in alone.node.peers:
        alone.receives(peer, accepted(4, 2))
    assert alone.node.log.commit == 0


def test_e05_a_follower_acknowledges_only_what_the_append_has_proven() -> None:
    """The follower acknowledged its own last entry. So its differing entries counted as copies of the leader's."""
    alone = Alone([1, 2, 2, 2, 2], term=3)
    answer = alone.answer(2, Append(3, 1, 1, 0, []))
    assert answer == AppendReply(3, True, 1, 1, 0, 0)
    answer = alone.answer(2, Append(3, 1, 1, 0, entries(2, 3)))
    assert answer == AppendReply(3, True, 1, 2, 0, 0)
    assert alone.terms() == [1, 3], "the entries that differed are gone"


def test_e06_a_follower_commits_no_further_than_the_append_reaches() -> None:
    """The follower used the leader's commit index, even for entries that the message did not cover. These may
    differ."""
    alone = Alone([1, 2, 2, 2], term=3)
    alone.receives(2, Append(3, 0, 0, 4, entries(1, 1)))
    assert alone.node.log.commit == 1


def test_e06_a_heartbeat_commits_no_more_than_the_follower_is_known_to_have() -> None:
    """A heartbeat proves nothing about the log, so it must not commit more than the follower is known to have."""
    alone = Alone([1, 1], term=1)
    term = alone.becomes_leader()
    alone.receives(2, accepted(term, 3))
    alone.sent()
    alone.time_passes(50)
    assert alone.sent(Heartbeat) == [(2, Heartbeat(term, 3, 0)), (3, Heartbeat(term, 0, 0))]


def test_e07_stepping_down_within_a_term_keeps_the_vote() -> None:
    """A leader that stepped down forgot its vote, even in the same term. So it could vote twice in this term."""
    alone = Alone()
    term = alone.becomes_leader()
    alone.time_passes(801)
    assert (alone.node.role, alone.node.term) == (Role.FOLLOWER, term), "the leader has heard no majority"
    assert not granted(alone.answer(2, vote_request(term, 9, term)))
    alone.restarts()
    assert not granted(alone.answer(2, vote_request(term, 9, term)))


def test_e07_losing_an_election_keeps_the_vote() -> None:
    """A candidate that a majority had refused forgot its vote in the same way."""
    alone = Alone()
    term = alone.becomes_candidate()
    for peer in (2, 3):
        alone.receives(peer, VoteReply(term, False, False))
    assert alone.node.role is Role.FOLLOWER
    assert not granted(alone.answer(2, vote_request(term, 9, term)))


def test_e08_a_candidate_that_learns_of_a_newer_term_may_vote_in_it() -> None:
    """A candidate that learned of a newer term still believed that it had voted. So it could not vote in this term."""
    alone = Alone()
    alone.becomes_candidate()
    alone.receives(3, VoteReply(5, False, False))
    assert (alone.node.term, alone.node.vote) == (5, 0)
    assert granted(alone.answer(2, vote_request(5)))


def test_e09_a_leader_answers_every_vote_request() -> None:
    """The leader did not answer requests of its own term or an older one. So the candidate never learned who leads."""
    alone = Alone(term=3)
    term = alone.becomes_leader()
    for asked in (term - 1, term, term + 5):
        assert alone.answer(2, vote_request(asked, 99, 99)) == VoteReply(term, False, False)


@pytest.mark.parametrize("outdated", [1, 2, 3])
def test_e10_a_member_that_lacks_an_entry_is_not_elected(outdated: int) -> None:
    """ExRaft chose the next leader by name. If this member lacked the last entries, they were lost."""
    others = [number for number in (1, 2, 3) if number != outdated]
    cluster = Cluster(3)
    cluster.elect(others[0])
    cluster.run(100)
    cluster.isolate(outdated)
    cluster.propose(others[0], b"acknowledged")
    cluster.run(100)
    cluster.heal()
    cluster.crash(others[0])
    cluster.campaign(outdated)
    cluster.run(3_000)
    assert cluster.leaders() == [others[1]]
    assert b"acknowledged" in cluster.data_of(others[1])


def test_e12_only_members_count_for_a_commit() -> None:
    """Removed members still counted. So entries were committed that no majority had."""
    alone = Alone(term=3)
    alone.becomes_leader()
    last = alone.node.log.last_index
    alone.node.on_message(99, AppendReply(alone.node.term, True, last - 1, last, 0, 0))
    assert alone.node.log.commit < last
    assert 99 not in alone.node.progress


def test_e13_a_removed_member_cannot_raise_the_term() -> None:
    """A removed member did not learn of its removal. It stood for election again and again, and replaced the leader
    each time."""
    alone = Alone()
    without_99 = Entry(1, 1, MEMBERSHIP, Membership((1, 2, 3), removed=(99,)).encode())
    alone.receives(2, Append(1, 0, 0, 1, [without_99]))
    alone.time_passes(10_000)
    term = alone.node.term
    assert alone.receives(99, vote_request(term + 50, 99, 99)) == []
    assert alone.receives(99, VoteRequest(term + 50, 99, 99, False, True)) == [], (
        "the request of a triggered election is ignored too"
    )
    assert alone.node.term == term


def test_e13_an_unknown_member_cannot_raise_the_term_while_there_is_a_leader() -> None:
    alone = Alone()
    alone.follows(2, 1)
    assert alone.answer(99, vote_request(50, 99, 99)) == VoteReply(1, False, False)
    assert alone.node.term == 1


def test_e15_a_newer_term_forgets_the_leader() -> None:
    """The member still named the old leader, and clients were sent there."""
    alone = Alone()
    alone.follows(2, 1)
    alone.receives(3, AppendReply(2, False, 0, 0, 0, 0))
    assert (alone.node.term, alone.node.leader_id) == (2, None)
    with pytest.raises(NotLeader, match="leader is unknown"):
        alone.node.propose(b"x")


def test_e15_a_candidate_names_no_leader() -> None:
    """A leader that has been silent for an election timeout is not named to clients."""
    alone = Alone()
    alone.follows(2, 1)
    alone.time_passes(800)
    assert alone.node.leader_id is None


def test_e16_a_leader_without_a_quorum_steps_down() -> None:
    """The leader accepted writes for ever, but could not commit them. Each client waited until its timeout."""
    cluster = elected(5)
    cluster.partition([1, 2])
    cluster.run(700)
    assert cluster[1].role is Role.LEADER, "a short interruption must not end the leadership"
    cluster.run(300)
    assert current(cluster[1].role) is not Role.LEADER
    with pytest.raises(NotLeader):
        cluster.propose(1, b"x")


def test_e16_a_leader_with_exactly_a_quorum_stays() -> None:
    """With exactly three of five members, the leader stays for a long time."""
    cluster = elected(5)
    cluster.partition([1, 2, 3])
    cluster.run(5_000)
    assert cluster.leaders() == [1]
    cluster.propose(1, b"x")
    cluster.stabilize()
    assert cluster.data_of(1) == [b"x"]


class _RoundTrips(Trace):
    rejections = appends = 0

    def on_delivered(self, sender: int, receiver: int, message: object) -> None:
        self.rejections += isinstance(message, AppendReply) and not message.accepted
        self.appends += isinstance(message, Append)

    def after_step(self, member: object) -> None: ...


@pytest.mark.slow
@pytest.mark.parametrize(
    ("follower", "rejections"),
    [([], 1), ([1] * 100, 1), ([1] * 10 + [2] * 4000, 1), ([1] * 10 + [2] * 2000 + [3] * 2000, 1)],
    ids=["empty", "far behind", "a long tail of its own", "two terms of its own"],
)
def test_e17_a_follower_thousands_of_entries_behind_converges_in_few_round_trips(
    follower: list[int], rejections: int
) -> None:
    """The leader went back by only one entry per round trip. And a message from the start of the log always matched."""
    trips = _RoundTrips()
    cluster = Cluster(2, observer=trips)
    cluster.write_log(1, [1] * 5_000 + [5] * 5_000, term=5)
    cluster.write_log(2, follower, term=5)
    cluster.elect(1)
    assert cluster[2].log.last_index == 10_001
    assert trips.rejections <= rejections + 1
    assert trips.appends <= 10_000 / cluster.settings.append_entries_max + 5


def test_e17_an_append_at_the_start_of_the_log_replaces_only_what_differs() -> None:
    """Index 0 always matches. After that, the entries themselves decide which ones are replaced."""
    alone = Alone([1, 2, 2], term=3)
    alone.receives(2, Append(3, 0, 0, 0, entries(1, 1, 2)))
    assert alone.terms() == [1, 2, 2]
    alone.receives(2, Append(3, 0, 0, 0, entries(1, 3)))
    assert alone.terms() == [3]


def test_a_new_leaders_link_reset_does_not_send_the_whole_log_again() -> None:
    """This bug was in raftkv. A new leader does not know which entries match. It took that for "no entry matches"."""
    cluster = Cluster(3)
    for number in cluster.members:
        cluster.write_log(number, [1] * 1_000)
    cluster.crash(3)
    cluster.campaign(1)
    cluster.stabilize()
    cluster.restart(3)
    cluster.reset_link(1, 3)
    first = cluster.queues[1, 3][0]
    assert isinstance(first, Append)
    assert first.prev_index >= 1_000


def test_a_stream_of_reads_does_not_deferred_the_search_for_lost_appends() -> None:
    """This bug was in raftkv. The leader notices lost messages with its heartbeats. Each read round counted as such a
    heartbeat."""
    cluster = elected()
    cluster.propose(1, b"x")
    for peer in (2, 3):
        cluster.drop(1, peer)
    for _ in range(20):
        cluster.begin_read_round(1)
        cluster.tick(1, 40)
        cluster.stabilize()
    assert cluster.data_of(1) == [b"x"]


def test_an_answer_to_an_old_append_tells_nothing_about_the_log() -> None:
    """This bug was in raftkv. The sender may have become leader in the answer's term. It took the answer for "no entry
    matches"."""
    alone = Alone([1, 1, 1], term=1)
    term = alone.becomes_leader()
    deposed = Alone([1], term=term)
    answer = deposed.answer(2, Append(term - 1, 3, 1, 0, []))
    alone.receives(2, accepted(term, 0))
    assert alone.receives(2, answer) == []
    assert alone.node.progress[2].next == 5


def test_a_member_with_a_new_disk_gets_everything_again() -> None:
    """A follower got a new, empty disk. The leader sends everything again, without waiting for the next election.
    docs/operations/troubleshooting.md tells what is dangerous about new disks."""
    cluster = elected()
    for number in range(5):
        cluster.propose(1, b"%d" % number)
    cluster.stabilize()
    cluster.crash(2)
    cluster.members[2].disk = Disk(Membership((1,)))
    cluster.restart(2)
    cluster.reset_link(1, 2)
    cluster.reset_link(2, 1)
    cluster.run(1_000)
    assert cluster.data_of(2) == cluster.data_of(1)
    assert cluster.leaders() == [1]
    assert cluster[1].term == 1
