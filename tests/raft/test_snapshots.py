"""Logs that begin with a snapshot, and followers that need one (paper, section 7)."""

import pytest

from raftkv.errors import BrokenInvariant
from raftkv.raft.membership import MEMBERSHIP, Membership
from raftkv.raft.messages import Append, AppendReply, Entry, Heartbeat, SnapshotChunk, SnapshotReply, VoteReply
from raftkv.raft.state import Mode, Role
from tests.raft.alone import Alone, accepted, entries
from tests.raft.harness import Cluster, Snapshot

VOTERS = Membership((1, 2, 3))


def follower_with_snapshot(snapshot_position: int = 5, *, last: int = 8) -> Alone:
    """Return a follower in term 2. All entries of its log have term 1 and are committed. Its log begins after
    `snapshot_position`."""
    alone = Alone([1] * last, term=2)
    alone.receives(2, Append(2, last, 1, last, []))
    alone.cluster.compact(1, snapshot_position)
    return alone


def leader_with_snapshot() -> Alone:
    """Return a leader of term 2 with entries 1 to 6 committed. Its log begins after entry 4. Member 3 has not answered
    yet."""
    alone = Alone([1] * 5)
    term = alone.becomes_leader()
    alone.receives(2, accepted(term, 6))
    assert alone.node.log.commit == 6
    alone.cluster.compact(1, 4)
    return alone


# ---- the follower's log


def test_an_append_that_begins_before_the_snapshot_is_accepted() -> None:
    alone = follower_with_snapshot()
    assert alone.answer(2, Append(2, 2, 1, 8, entries(3, *[1] * 7))) == AppendReply(2, True, 2, 9, 0, 0)
    assert alone.node.log.last_index == 9


def test_an_append_that_ends_before_the_snapshot_is_acknowledged_up_to_it() -> None:
    """The follower's snapshot contains only committed entries, so the leader's entries up to there are equal, and need
    not be sent."""
    alone = follower_with_snapshot()
    assert alone.answer(2, Append(2, 1, 1, 8, entries(2, 1))) == AppendReply(2, True, 1, 5, 0, 0)


def test_a_rejection_never_names_an_entry_before_the_snapshot() -> None:
    """Up to the snapshot, the logs certainly agree."""
    alone = follower_with_snapshot(last=5)
    alone.receives(2, Append(2, 5, 1, 5, entries(6, 2, 2)))
    answer = alone.answer(2, Append(2, 7, 1, 5, []))
    assert answer == AppendReply(2, False, 7, 0, 5, 1)


def test_only_committed_entries_can_be_removed() -> None:
    alone = Alone([1, 1, 1])
    with pytest.raises(BrokenInvariant):
        alone.node.compact(1)


def test_removing_fewer_entries_than_before_changes_nothing() -> None:
    alone = follower_with_snapshot()
    alone.node.compact(3)
    assert alone.node.log.snapshot_index == 5
    assert alone.node.take_output().snapshot_position is None


def test_removed_entries_are_not_written_to_disk() -> None:
    """The disk first learns where the log begins. Pending entries before this position would leave a gap."""
    alone = Alone(term=1)
    node = alone.node
    node.on_message(2, Append(1, 0, 0, 3, entries(1, 1, 1, 1, 1)))
    node.compact(3)
    output = node.take_output()
    assert (output.snapshot_position, [entry.index for entry in output.entries]) == ((3, 1), [4])


def test_an_acknowledgement_waits_until_the_new_beginning_of_the_log_is_on_disk() -> None:
    alone = follower_with_snapshot()
    alone.cluster.slow_disk(1)
    alone.cluster.compact(1, 8)
    assert alone.receives(2, Append(2, 8, 1, 8, [])) == []
    alone.cluster.sync(1)
    assert (2, AppendReply(2, True, 8, 8, 0, 0)) in alone.sent()


def test_a_restart_finds_the_beginning_of_the_log() -> None:
    alone = follower_with_snapshot()
    alone.restarts()
    log = alone.node.log
    assert (log.snapshot_index, log.snapshot_term, log.commit, log.last_index) == (5, 1, 8, 8)


# ---- installing a snapshot


def test_entries_after_the_snapshot_are_kept_if_they_agree() -> None:
    """Section 7: if the log has an entry with the snapshot's index and term, it keeps all later entries."""
    alone = Alone([1, 1, 1, 1], term=1)
    alone.cluster.members[1].disk.snapshot = Snapshot(3, 1, VOTERS)
    assert alone.cluster.turn(1, lambda node: node.install_snapshot(3, 1, VOTERS)) is True
    log = alone.node.log
    assert (log.snapshot_index, log.commit, log.last_index) == (3, 3, 4)


def test_a_log_that_does_not_agree_with_the_snapshot_is_discarded() -> None:
    alone = Alone([1, 1, 1, 1], term=1)
    newer = Membership((1, 2, 3, 4))
    alone.cluster.members[1].disk.snapshot = Snapshot(3, 2, newer)
    assert alone.cluster.turn(1, lambda node: node.install_snapshot(3, 2, newer)) is True
    log = alone.node.log
    assert (log.snapshot_index, log.snapshot_term, log.commit, log.last_index, log.last_term) == (3, 2, 3, 3, 2)
    assert (alone.node.membership, alone.node.membership_is_committed) == (newer, True)


def test_pending_writes_do_not_count_for_entries_after_the_snapshot() -> None:
    """Entry 5 is written, replaced by the snapshot, and accepted again from another leader. Only its second write makes
    it durable."""
    alone = Alone(term=1)
    alone.cluster.slow_disk(1)
    alone.receives(2, Append(1, 0, 0, 0, entries(1, 1, 1, 1, 1, 1)))
    alone.cluster.members[1].disk.snapshot = Snapshot(4, 2, VOTERS)
    alone.cluster.turn(1, lambda node: node.install_snapshot(4, 2, VOTERS))
    alone.receives(3, Append(2, 4, 2, 4, entries(5, 2)))
    alone.cluster.sync(1, 1)
    assert alone.node.log.synced <= 4
    alone.cluster.sync(1)
    assert alone.node.log.synced == 5


def test_an_older_snapshot_is_not_installed() -> None:
    alone = follower_with_snapshot()
    assert alone.answer(2, SnapshotChunk(2, 7, 1, 100, 0, b"")) == SnapshotReply(2, 8, 0, True)
    assert alone.node.install_snapshot(8, 1, VOTERS) is False
    assert alone.node.snapshot_inputs == []


def test_the_answer_to_an_older_snapshot_waits_for_the_disk() -> None:
    alone = Alone(term=1)
    alone.cluster.slow_disk(1)
    alone.receives(2, Append(1, 0, 0, 2, entries(1, 1, 1)))
    assert alone.receives(2, SnapshotChunk(1, 1, 1, 100, 0, b"")) == []
    alone.cluster.sync(1)
    assert (2, SnapshotReply(1, 2, 0, True)) in alone.sent()


def test_a_leader_installs_no_snapshot() -> None:
    """The snapshot was on its way when this member was elected. The member's log already has all entries of the
    snapshot."""
    alone = leader_with_snapshot()
    assert alone.node.install_snapshot(7, 1, VOTERS) is False


def test_a_chunk_names_the_leader_and_is_passed_to_the_replica() -> None:
    alone = Alone()
    chunk = SnapshotChunk(3, 9, 2, 100, 0, b"")
    alone.node.on_message(2, chunk)
    assert (alone.node.term, alone.node.leader_id) == (3, 2)
    assert alone.node.snapshot_inputs == [(2, chunk)]


def test_a_chunk_of_a_deposed_leader_is_answered_with_the_term() -> None:
    alone = Alone(term=5)
    assert alone.answer(2, SnapshotChunk(4, 9, 2, 100, 0, b"")) == SnapshotReply(5, 0, 0, False)
    assert alone.node.snapshot_inputs == []


def test_a_restart_uses_the_snapshots_term_if_it_is_newer() -> None:
    """The power failed when the snapshot was on disk, but the new term was not. In its old term, the member could be
    elected although its log ends with a newer term."""
    cluster = Cluster(3)
    cluster.crash(1)
    cluster.members[1].disk.snapshot = Snapshot(9, 4, VOTERS)
    cluster.restart(1)
    assert (cluster[1].term, cluster[1].vote, cluster[1].log.last_index) == (4, 0, 9)


# ---- the leader's side


def test_a_follower_that_needs_a_snapshot_gets_no_appends() -> None:
    alone = leader_with_snapshot()
    term = alone.node.term
    alone.receives(3, AppendReply(term, False, 5, 0, 2, 1))
    assert alone.node.progress[3].mode is Mode.SNAPSHOT
    assert alone.node.wanting_snapshot == [3]
    alone.sent()
    alone.cluster.propose(1, b"x")
    alone.time_passes(60)
    sent = [message for to, message in alone.sent() if to == 3]
    assert {type(message) for message in sent} == {Heartbeat, SnapshotChunk}, "heartbeats go on"


def test_a_follower_that_disagrees_at_the_snapshot_position_needs_a_snapshot() -> None:
    """The leader has no earlier entries that it could try."""
    alone = leader_with_snapshot()
    alone.receives(3, AppendReply(alone.node.term, False, 5, 0, 4, 0))
    assert alone.node.progress[3].mode is Mode.SNAPSHOT


def test_a_follower_that_agrees_at_the_snapshot_position_needs_no_snapshot() -> None:
    alone = leader_with_snapshot()
    (append,) = alone.receives(3, AppendReply(alone.node.term, False, 5, 0, 4, 1))
    assert isinstance(append, Append)
    assert (append.prev_index, [entry.index for entry in append.entries]) == (4, [5])


def test_replication_goes_on_at_once_after_the_snapshot() -> None:
    alone = leader_with_snapshot()
    term = alone.node.term
    alone.receives(3, AppendReply(term, False, 5, 0, 0, 0))
    appends = [message for message in alone.receives(3, SnapshotReply(term, 4, 100, True)) if type(message) is Append]
    assert [(a.prev_index, [entry.index for entry in a.entries]) for a in appends] == [(4, [5]), (5, [6])]
    assert (alone.node.progress[3].match, alone.node.progress[3].mode) == (4, Mode.REPLICATE)
    assert alone.node.wanting_snapshot == []


def test_an_installed_snapshot_counts_for_the_majority() -> None:
    alone = leader_with_snapshot()
    term = alone.node.term
    alone.receives(3, AppendReply(term, False, 5, 0, 0, 0))
    alone.cluster.propose(1, b"x")
    alone.receives(3, SnapshotReply(term, 7, 100, True))
    assert alone.node.log.commit == 7


def test_a_follower_that_receives_a_snapshot_counts_as_alive() -> None:
    """A long transfer must not let check-quorum depose the leader."""
    alone = leader_with_snapshot()
    term = alone.node.term
    alone.receives(3, AppendReply(term, False, 5, 0, 0, 0))
    for offset in range(30):
        alone.time_passes(100)
        alone.receives(3, SnapshotReply(term, 4, offset, False))
    assert alone.node.role is Role.LEADER


def test_after_a_reconnection_a_follower_that_lacks_removed_entries_needs_a_snapshot() -> None:
    alone = leader_with_snapshot()
    alone.receives(3, accepted(alone.node.term, 3))
    alone.cluster.turn(1, lambda node: node.on_link_reset(3))
    assert alone.node.progress[3].mode is Mode.SNAPSHOT


def test_a_follower_that_lacks_newly_removed_entries_needs_a_snapshot() -> None:
    alone = Alone([1] * 5, append_entries_max=1, inflight_appends_max=1)
    term = alone.becomes_leader()
    alone.receives(3, AppendReply(term, False, 5, 0, 0, 0))
    alone.receives(3, accepted(term, 1))
    alone.receives(2, accepted(term, 6))
    assert alone.node.progress[3].next == 3
    alone.cluster.compact(1, 5)
    assert alone.node.progress[3].mode is Mode.SNAPSHOT


def test_a_follower_with_an_empty_disk_gets_a_snapshot() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.run(100)
    cluster.propose(1, b"x")
    cluster.run(100)
    cluster.compact(1)
    cluster.crash(3)
    cluster.members[3].disk.entries.clear()
    cluster.restart(3)
    cluster.reset_link(1, 3)
    cluster.run(500)
    assert (cluster[3].log.snapshot_index, cluster[3].log.commit) == (2, 2)
    cluster.propose(1, b"y")
    cluster.run(100)
    assert cluster.data_of(3) == [b"y"]


def test_a_new_leader_finds_the_followers_that_need_a_snapshot() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.run(100)
    cluster.isolate(3)
    for number in range(5):
        cluster.propose(1, b"%d" % number)
    cluster.run(100)
    for number in (1, 2):
        cluster.compact(number)
    cluster.crash(1)
    cluster.heal()
    cluster.forget_leaders()
    cluster.elect(2)
    cluster.run(500)
    assert cluster[3].log.snapshot_index == 6
    assert cluster[3].log.commit == cluster[2].log.last_index


# ---- memberships in snapshots


def test_the_log_keeps_the_membership_of_its_snapshot() -> None:
    cluster = Cluster(1, spares=2)
    cluster.elect(1)
    cluster.run(50)
    cluster.change(1, Membership((1, 2, 3)))
    cluster.run(100)
    last = cluster[1].log.last_index
    cluster.propose(1, b"x")
    cluster.run(100)
    assert cluster[1].memberships.at(last - 2).voters == (1,)
    cluster.compact(1)
    assert cluster[1].memberships.at(last + 1).voters == (1, 2, 3)
    assert cluster[1].memberships.before_newest is None
    cluster.restart(1)
    assert cluster[1].membership.voters == (1, 2, 3)


def test_a_new_member_learns_the_membership_from_a_snapshot() -> None:
    cluster = Cluster(3, spares=1)
    cluster.elect(1)
    cluster.run(100)
    cluster.propose(1, b"x")
    cluster.run(100)
    cluster.compact(1)
    cluster.change(1, Membership((1, 2, 3), learners=(4,), joining=(4,)))
    cluster.run(2_000)
    assert cluster[4].log.snapshot_index == 2
    assert cluster[4].membership.voters == (1, 2, 3, 4)


def test_a_membership_in_a_discarded_log_no_longer_counts() -> None:
    alone = Alone(term=1)
    alone.receives(2, Append(1, 0, 0, 0, [Entry(1, 1, MEMBERSHIP, Membership((1, 2), outgoing=(1, 2, 3)).encode())]))
    assert alone.node.membership.is_joint
    alone.cluster.members[1].disk.snapshot = Snapshot(4, 2, VOTERS)
    alone.cluster.turn(1, lambda node: node.install_snapshot(4, 2, VOTERS))
    assert (alone.node.membership, alone.node.membership_index) == (VOTERS, 4)


def test_a_log_without_entries_compares_by_its_snapshot() -> None:
    alone = follower_with_snapshot(8)
    alone.cluster.campaign(1)
    requests = [message for _, message in alone.sent()]
    assert {(request.last_index, request.last_term) for request in requests} == {(8, 1)}  # type: ignore[union-attr]
    alone.receives(2, VoteReply(3, True, True))
    alone.receives(2, VoteReply(3, True, False))
    assert alone.node.role is Role.LEADER
