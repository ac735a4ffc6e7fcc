"""Real members are killed, paused, and cut off from each other while clients write. The last write before a crash may
be incomplete."""

import errno
import os
import shutil
import threading
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from raftkv.errors import StorageFailed
from raftkv.raft.messages import Entry, EntryKind
from raftkv.storage.directory import load_identity, owner_of
from raftkv.storage.files import Buffer, Files
from raftkv.storage.interface import Write
from raftkv.storage.wal import Wal
from tests.integration.cluster import Client, Cluster, Member, ReplyError, wait_until
from tests.integration.workload import Load

pytestmark = [pytest.mark.processes, pytest.mark.long]

KILLS = int(os.environ.get("TEST_KILLS", "20"))
PAUSES = int(os.environ.get("TEST_PAUSES", "5"))
PATIENT = ("--raft-request-timeout-ms", "600000", "--raft-no-leader-wait-ms", "600000")
"""With these settings, a member that only waits for a timeout makes its client fail."""


def test_kill_leader_again_and_again(tmp_path: Path) -> None:
    """The leader is killed again and again, and restarted each time. Writes continue with the next leader, and no
    acknowledged write is lost."""
    with Cluster(tmp_path) as cluster:
        cluster.wait_leader()
        with Load(list(cluster)) as load:
            wait_until("writes flow", lambda: load.acknowledged > 100)
            gaps_s = []
            for _ in range(KILLS):
                leader = cluster.wait_leader()
                killed_at = time.monotonic()
                leader.kill()
                before = load.acknowledged
                wait_until("writes resume without it", lambda n=before: load.acknowledged > n + 20)
                gaps_s.append(load.gap_s(killed_at, time.monotonic()))
                leader.start()
                wait_until("it is back", leader.status)
        with cluster.wait_leader().client() as client:
            load.verify(client)
        cluster.wait_equal()
        # `pytest -s` shows this line. The test itself only demands that writes continue.
        print(f"\n{KILLS} kills, {load.acknowledged} writes acknowledged, longest pauses {sorted(gaps_s)[-3:]} s")


def test_paused_leader_never_answers_stale(tmp_path: Path) -> None:
    """The leader is paused, and the others elect a new one. When the old leader wakes up, its clients must not read old
    values. (Such bugs were found in Redis Raft, issue 19 of Jepsen's analysis, and in etcd, issue 20418.)"""
    with Cluster(tmp_path) as cluster:
        cluster.wait_leader()
        for turn in range(PAUSES):
            old = cluster.wait_leader()
            others = [member for member in cluster if member is not old]
            with old.client() as waiting, old.client() as asked_meanwhile:
                assert waiting("SET", "k", f"{turn}-old") == b"OK"
                old.pause()
                new = wait_until("another leads", lambda o=others: _leader_among(cluster, o))
                with new.client() as client:
                    assert client("SET", "k", f"{turn}-new") == b"OK"
                for client in (waiting, asked_meanwhile):
                    client.send("GET", "k")  # lies in its socket when it wakes
                old.resume()
                for client in (waiting, asked_meanwhile):
                    assert client.receive() == f"{turn}-new".encode()


def _leader_among(cluster: Cluster, members: list[Member]) -> Member | None:
    for member in members:
        status = member.status()
        if status is not None and status["role"] == "leader":
            return cluster.members[status["id"]]
    return None


def test_paused_leader_under_load(tmp_path: Path) -> None:
    """The same while many clients write. No acknowledged write is lost, and no client gets the reply to another
    client."""
    with Cluster(tmp_path) as cluster:
        cluster.wait_leader()
        with Load(list(cluster)) as load:
            for _ in range(PAUSES):
                leader = cluster.wait_leader()
                before = load.acknowledged
                leader.pause()
                others = [member for member in cluster if member is not leader]
                wait_until("another leads", lambda o=others: _leader_among(cluster, o))
                leader.resume()
                wait_until("writes flow", lambda n=before: load.acknowledged > n + 50)
        with cluster.wait_leader().client() as client:
            load.verify(client)


@pytest.mark.parametrize("torn", [False, True])
def test_all_killed_at_once(tmp_path: Path, torn: bool) -> None:
    """All members are killed at once while clients write. After the restart all acknowledged writes are there, even if
    the last write of one member is incomplete."""
    with Cluster(tmp_path) as cluster:
        cluster.wait_leader()
        with Load(list(cluster)) as load:
            wait_until("writes flow", lambda: load.acknowledged > 300)
            for member in cluster:
                member.process.kill()  # type: ignore[union-attr]
            for member in cluster:
                member.wait_exit()
            if torn:
                _tear_last_write(cluster.members[2])
            for member in cluster:
                member.start()
            before = load.acknowledged
            wait_until("writes resume", lambda: load.acknowledged > before + 100)
        with cluster.wait_leader().client() as client:
            load.verify(client)
        cluster.wait_equal()
        if torn:
            assert "wal_tail_cut" in cluster.members[2].log_text()


class _TearingFiles(Files):
    """Simulates a power cut: only the first sectors of the last write reach the disk."""

    power_is_gone = False

    def _pwritev(self, fd: int, buffers: Sequence[Buffer], offset: int, flags: int) -> None:
        if not self.power_is_gone:
            return super()._pwritev(fd, buffers, offset, flags)
        whole = b"".join(bytes(buffer) for buffer in buffers)
        super()._pwritev(fd, [whole[: 1024 - offset % 512]], offset, flags)
        raise OSError(errno.EIO, "the power is gone")


def _tear_last_write(member: Member) -> None:
    """Append an incomplete entry, as a power cut leaves it. Nobody has acknowledged it."""
    files = _TearingFiles()
    identity = load_identity(files, str(member.data))
    assert identity is not None
    owner = owner_of(identity)
    wal = Wal.open(
        str(member.data),
        cluster_id=owner.cluster_id,
        member_id=owner.member_id,
        machine=owner.machine,
        files=files,
        prepare_ahead=False,
    )
    last_term = wal.recovered.terms[-1][1]
    torn = Entry(wal.recovered.last_index + 1, last_term, EntryKind.COMMANDS, bytes(range(1, 256)) * 20)
    files.power_is_gone = True
    with pytest.raises(StorageFailed):
        wal.append([Write(None, [torn])])
    wal.close()


def test_a_first_member_that_has_lost_its_data_does_not_help_to_lose_writes(tmp_path: Path) -> None:
    """Members 1 and 2 have acknowledged a write that member 3 lacks. Once, member 2 started again with an empty
    directory, and voted for member 3."""
    with Cluster(tmp_path) as cluster:
        first, forgetful, behind = cluster
        wait_until("a leader has heard from all", lambda: all(_machine_version(member) > 1 for member in cluster))
        with cluster.wait_leader().client() as client:
            for _ in range(3):  # each one tells the disks that the one before is committed
                client("SET", "a", "1")
                cluster.wait_equal()
        behind.kill()
        with cluster.wait_leader([first, forgetful]).client() as client:
            client("SET", "a", "2")
        for member in (first, forgetful):
            member.kill()
        shutil.rmtree(forgetful.data)
        forgetful.start()
        behind.start()
        wait_until("member 2 knows what it has lost", lambda: "data_lost" in forgetful.log_text())
        assert cluster.find_leader() is None
        first.start()
        with cluster.wait_leader().client() as client:
            assert client("GET", "a") == b"2"
        cluster.wait_equal()
        first.kill()
        with cluster.wait_leader([forgetful, behind]).client() as client:
            assert client("GET", "a") == b"2"


def _machine_version(member: Member) -> int:
    return int((member.status() or {}).get("machine_version_effective", 0))


def test_even_split_commits_nothing(tmp_path: Path) -> None:
    """Two of four members are no majority, so neither half commits anything. After the halves are connected again, all
    continue with the same data. (ExRaft's bug E1 allowed both halves to commit.)"""
    with Cluster(tmp_path, 4, partitions=True) as cluster:
        assert cluster.partitions is not None
        leader = cluster.wait_leader()
        with leader.client() as client:
            assert client("SET", "before", "1") == b"OK"
        cluster.wait_equal()
        partner = next(member for member in cluster if member is not leader)
        left = [leader.id, partner.id]
        right = [member.id for member in cluster if member.id not in left]
        cluster.partitions.split(left, right)
        wait_until("nobody leads", lambda: all((m.status() or {"role": "leader"})["role"] != "leader" for m in cluster))
        committed = _commits(cluster)
        answers = _ask_all(cluster)
        assert len(answers) == 4
        for answer in answers:
            assert answer.startswith(("CLUSTERDOWN", "UNKNOWN")), answer
        assert _commits(cluster) == committed
        cluster.partitions.heal()
        with cluster.wait_leader().client() as client:
            assert client("SET", "after", "1") == b"OK"
            assert client("GET", "before") == b"1"
            for member in cluster:
                # A write that was certainly refused must never be executed.
                assert client("GET", f"split:{member.id}") is None or "UNKNOWN" in answers[member.id - 1]


def _commits(cluster: Cluster) -> list[int]:
    return [wait_until(f"member {member.id} answers", member.status)["commit"] for member in cluster]


def _ask_all(cluster: Cluster) -> list[str]:
    answers: dict[int, str] = {}

    def ask(member: Member) -> None:
        with member.client() as client:
            try:
                answers[member.id] = repr(client("SET", f"split:{member.id}", "1"))
            except ReplyError as error:
                answers[member.id] = str(error)

    threads = [threading.Thread(target=ask, args=(member,)) for member in cluster]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(timeout=30)
    return [answers[member.id] for member in cluster if member.id in answers]


def test_failover_is_quick(tmp_path: Path) -> None:
    """A write that arrives while there is no leader must wait for the election only, and not for a timeout of the
    member. The benchmarks measure the exact time."""
    with Cluster(tmp_path, 3, *PATIENT) as cluster:
        leader = cluster.wait_leader()
        follower = next(member for member in cluster if member is not leader)
        with Client(follower.port) as client:
            assert client("SET", "a", "1") == b"OK"
            leader.kill()
            # A new command waits for the next leader. A command that was already on its way to the dead leader is
            # unknown.
            wait_until("a write is acknowledged", lambda: _try_set(client))
            assert client("GET", "a") == b"2"


def _try_set(client: Client) -> bool:
    try:
        return bool(client("SET", "a", "2") == b"OK")
    except ReplyError:
        return False
