"""What commands and tools see of a write that a follower has acknowledged, while the leader has not committed it."""

from contextlib import closing, contextmanager

import pytest

from raftkv.client.status import read_status
from raftkv.commands.replies import OK
from raftkv.raft.messages import Append, AppendReply, HeartbeatReply
from raftkv.runtime.saves.current_snapshot import CurrentSnapshot
from raftkv.wire.peer import BackupOffer
from tests.support.cluster import Cluster


class Holding(Cluster):
    """Three members. Messages for which `is_held(sender, receiver, message)` is true arrive only after `release`."""

    def __init__(self, **flags):
        self.is_held, self._held = None, []
        super().__init__(voters=3, **flags)

    def deliver(self, sender, sends):
        for each in sends:
            if self.is_held and self.is_held(sender, *each):
                self._held.append((sender, [each]))
            else:
                super().deliver(sender, [each])

    def release(self):
        self.is_held = None
        while self._held:
            self.deliver(*self._held.pop(0))
        self.run()


@contextmanager
def committed_by_follower(write="SET k new"):
    """Only members 1 and 2 have the last write, and the leader hears of no commit."""
    with closing(Holding()) as cluster:
        assert cluster.connect().ask("SET k old") == OK
        cluster.advance(100)
        cluster.is_held = lambda sender, receiver, message: (
            type(message) in (AppendReply, HeartbeatReply) if sender == 2 else receiver == 3 and type(message) is Append
        )
        assert cluster.connect(at=2).ask(write) in (OK, 1)
        assert cluster.replicas[1].node.log.commit < cluster.replicas[2].applied
        yield cluster


@pytest.mark.parametrize("at", [1, 2])
def test_wait_counts_no_copy_too_many(at):
    with committed_by_follower() as cluster:
        client = cluster.connect(at=at)
        client.send([b"WAIT", b"2", b"100"])
        assert client.wait() == 1


def test_wait_ends_although_the_announced_entries_are_lost():
    with closing(Holding(raft_proposals_inflight_max="8")) as cluster:
        cluster.is_held = lambda sender, receiver, message: type(message) is Append
        for _ in range(3):
            cluster.connect(at=2).send([b"INCR", b"n"])
        client = cluster.connect(at=2)
        client.send([b"WAIT", b"2", b"0"])
        assert cluster.replicas[1].node.commit_bound == cluster.replicas[2].node.log.last_index + 3
        cluster.cut_off_only({1})
        cluster.is_held = None
        cluster.replicas[2].trigger_election()
        cluster.run()
        cluster.cut_off_only(set())
        cluster.advance(2000)
        assert client.receive() == 2


def test_the_status_and_the_offsets_of_the_leader_cover_the_write():
    with committed_by_follower() as cluster:
        client, index = cluster.connect(resp3=True), cluster.replicas[2].applied
        assert read_status(client.ask("RAFT.STATUS")).commit == index
        assert client.ask("ROLE")[1] == index
        assert b"master_repl_offset:%d\r\n" % index in cluster.connect().ask("INFO replication")


def test_the_status_of_a_new_leader_covers_the_write_before_its_first_commit():
    with committed_by_follower() as cluster:
        cluster.cut_off = {2}
        cluster.replicas[1].trigger_election()
        cluster.run()
        status = read_status(cluster.connect(resp3=True).ask("RAFT.STATUS"))
        assert status.is_leader
        assert status.commit == cluster.replicas[2].applied > status.applied


def test_a_blocking_pop_with_a_short_timeout_gets_the_job():
    with committed_by_follower("RPUSH jobs job") as cluster:
        worker = cluster.connect()
        worker.send([b"BLPOP", b"jobs", b"0.01"])
        cluster.advance(30)
        cluster.release()
        assert worker.wait() == [b"jobs", b"job"]


@pytest.mark.parametrize("at", [1, 3])
def test_a_blocking_pop_sees_the_wrong_type(at):
    with committed_by_follower("SET jobs text") as cluster:
        worker = cluster.connect(at=at)
        worker.send([b"BLPOP", b"jobs", b"0"])
        cluster.release()
        cluster.advance(100)
        assert not worker.is_silent
        assert worker.receive().text.startswith("WRONGTYPE")


def test_the_archive_is_not_taken_for_complete_or_for_another_history():
    with committed_by_follower() as cluster:
        leader = cluster.replicas[1]
        leader.backups.offer(BackupOffer(leader.applied, date_ms=5))
        leader.backups.on_lead()
        assert leader.backups.plan.safe_ms == 5
        assert leader.backups.plan.commit == cluster.replicas[2].applied


def test_a_quick_closed_loop_of_several_clients_gets_no_announcement():
    with closing(Holding()) as cluster:
        clients = [cluster.connect(at=2) for _ in range(2)]
        for client in clients:
            client.post([b"INCR", b"n"])
        cluster.run()
        assert [client.receive() for client in clients] == [1, 2]
        assert not cluster.replicas[1].node.announcements.highest


def test_a_dump_of_the_leader_has_the_write():
    with committed_by_follower() as cluster:
        cluster.does_jobs = True
        snapshot = CurrentSnapshot(cluster.frontend)
        cluster.advance(100)
        assert not snapshot.poll()
        cluster.release()
        while not snapshot.poll():
            cluster.advance(10)
        assert cluster.replicas[1].snapshots.newest_index == cluster.replicas[2].applied
