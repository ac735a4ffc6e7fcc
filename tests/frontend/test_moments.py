"""Archives and snapshots of two groups whose clocks differ. Group 2 has the members 4 to 6, and database 1."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from raftkv.commands.replies import OK
from raftkv.group.moments import AHEAD_MS_MAX
from raftkv.group.snapshots.slices import all_slices
from raftkv.group.state import commands_of, date_of
from raftkv.storage.archive import Archive, folder_of_group, snapshot_bytes
from raftkv.storage.files import Files
from raftkv.storage.stores import Directory
from tests.cli.test_archive_groups import state
from tests.frontend.test_groups import ask, connect, pipeline, wait
from tests.support.cluster import Cluster

DATE_MS = 1_700_000_000_000
GROUPS = {1: (1, 2, 3), 2: (4, 5, 6)}
SKEWS = pytest.mark.parametrize("behind", [1, 2])


def set_clocks(cluster: Cluster, group: int, ahead_ms: int) -> None:
    for member in GROUPS[group]:
        for _ in range(4):  # the highest of the last readings counts
            cluster.replicas[member].on_wall_clock(cluster.now_ms, DATE_MS + cluster.now_ms + ahead_ms)


def skewed(make_cluster, behind: int) -> Cluster:
    """The clocks of the group `behind` are a minute behind those of the other."""
    cluster = make_cluster(voters=3, newest=True)
    cluster.does_jobs = True
    cluster.add_group(2, [4, 5, 6])
    for group in GROUPS:
        set_clocks(cluster, group, 0 if group == behind else 60_000)
    cluster.advance(6000, 100)
    assert ask(cluster.connect(), "RAFT.GROUP MOVE 1 2") == OK
    return cluster


class Recording:
    """Makes archives of the logs of members 2 and 5, from now on."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster, self.directory, self.archives = cluster, directory, {}
        cluster.advance(100)
        table = cluster.replicas[2].groups.table
        first_id = table.groups[1].cluster_id
        for member, folder in (
            (2, f"{directory}/{first_id}-1"),
            (5, f"{folder_of_group(str(directory), first_id, 2)}/id2-1"),
        ):
            Path(folder).mkdir(parents=True)
            held = cluster.replicas[member].state
            meta, slices = held.meta(1, "old"), all_slices(held.system_machine.snapshot(), held.machine.snapshot())
            path = Path(folder, f"{meta.index:016d}-{meta.archived_ms - 1}-1-m1.backup")  # before all entries
            path.write_bytes(b"".join(snapshot_bytes(meta, slices)))
            self.archives[member] = Archive(Directory(Files()), folder)
        cluster.advance(100)

    def finish(self) -> list[str]:
        """Write the logs. Return the names of all their entries with commands."""
        self.cluster.advance(100)
        names = []
        for group, (member, archive) in enumerate(self.archives.items(), 1):
            last = self.cluster.replicas[member].applied
            entries = self.cluster.stores[member].read(archive.backups[0].last + 1, last, bytes_max=1 << 40)
            archive.add_log(entries, [], max(map(date_of, entries)), 1, member)
            archive.mark_safe(last, 2 * DATE_MS, member)
            names += [f"g{group}:{entry.index}" for entry in entries if date_of(entry)]
        return names


def counters(replay) -> tuple[int, int]:
    return tuple(int(db.values.get(b"n", 0)) for db in replay.machine.keyspace.databases[:2])


def count(client, rounds: int = 2) -> None:
    """The counter in database 0 is equal to that in database 1, or one more."""
    replies = pipeline(client, *["SELECT 0", "INCR n", "SELECT 1", "INCR n"] * rounds)
    assert all(reply == OK or isinstance(reply, int) for reply in replies)


@SKEWS
def test_no_cut_has_a_later_part_of_a_pipeline_without_the_earlier_ones(make_cluster, tmp_path, behind):
    cluster = skewed(make_cluster, behind)
    recording = Recording(cluster, tmp_path)
    for at in (1, 3, 4, 6):
        count(connect(cluster, at))
    for leader in (1, 4):
        assert ask(cluster.connect(at=leader), "RAFT.SNAPSHOT NOW")
        cluster.restart(leader)
        cluster.replicas[leader].node.campaign()
        cluster.advance(3000, 100)
        count(connect(cluster, 6), 1)
    found = {
        counters(state(tmp_path, **{option: name})) for name in recording.finish() for option in ("until", "before")
    }
    assert found == {(number + more, number) for number in range(11) for more in (0, 1)} - {(11, 10)}


@SKEWS
def test_a_restore_before_flushall_has_all_keys(make_cluster, tmp_path, behind):
    cluster = skewed(make_cluster, behind)
    recording, client = Recording(cluster, tmp_path), connect(cluster, 3)
    for _ in range(2):
        count(client)
        assert ask(client, "FLUSHALL") == OK
    recording.finish()
    assert counters(state(tmp_path, before="FLUSHALL")) == (2, 2)


def moment_ahead(cluster: Cluster, ms: int) -> int:
    return max(cluster.replicas[member].moment_snapshots.now_us for member in (2, 5)) + 1000 * ms


def moments_of(cluster: Cluster, member: int) -> dict[int, int]:
    entries = cluster.stores[member].read(1, cluster.replicas[member].applied, bytes_max=1 << 40)
    return {entry.index: batch.moment_us for entry in entries if (batch := commands_of(entry))}


@SKEWS
@pytest.mark.parametrize("is_busy", [False, True])
def test_a_snapshot_has_exactly_the_entries_up_to_its_moment(make_cluster, behind, is_busy):
    cluster = skewed(make_cluster, behind)
    writer, askers = connect(cluster, 3), {member: cluster.connect(at=member) for member in (2, 4)}
    moment_us = moment_ahead(cluster, 50)
    for client in askers.values():
        client.send([b"RAFT.SNAPSHOT", b"AT", b"%d" % moment_us])
    for _ in range(10 * is_busy):
        count(writer, 1)
        cluster.advance(10)
    for member, client in askers.items():
        index, moments = wait(client, 20_000), moments_of(cluster, member)
        assert cluster.replicas[member].snapshots.newest.meta.index == index
        assert moments[index] <= moment_us < moments[index + 1]
        assert cluster.replicas[member].group.before_entry is None


def test_a_snapshot_at_a_moment_takes_the_place_of_one_that_is_being_taken(make_cluster):
    cluster = skewed(make_cluster, 1)
    snapshots, (first, second) = cluster.replicas[2].snapshots, (cluster.connect(at=2) for _ in range(2))
    held, take_jobs = [], snapshots.take_jobs
    snapshots.take_jobs = lambda: held.extend(take_jobs()) or []
    first.send([b"RAFT.SNAPSHOT", b"NOW"])
    count(connect(cluster, 3))
    applied = cluster.replicas[2].applied
    second.send([b"RAFT.SNAPSHOT", b"AT", b"%d" % moment_ahead(cluster, 0)])
    cluster.advance(1000)
    snapshots.take_jobs, snapshots.jobs[:0] = take_jobs, held
    assert wait(first) == wait(second) == applied


def test_a_moment_that_cannot_be_had_is_refused(make_cluster):
    assert "several groups" in make_cluster().connect().ask("RAFT.SNAPSHOT AT 1").text
    cluster = skewed(make_cluster, 1)
    client = cluster.connect(at=2)
    assert ask(client, "RAFT.SNAPSHOT AT 1").text.startswith("TRYAGAIN")
    assert "an hour ahead" in ask(client, f"RAFT.SNAPSHOT AT {2**63 - 1}").text
    cluster.cut_off |= {1, 3}
    client.send([b"RAFT.SNAPSHOT", b"AT", b"%d" % moment_ahead(cluster, 0)])
    assert wait(client, 60_000).text.startswith("CLUSTERDOWN")


def test_a_clock_that_was_far_ahead_does_not_spoil_later_moments(make_cluster):
    cluster = skewed(make_cluster, 1)
    for ahead_ms in (1000 * AHEAD_MS_MAX, 0):
        set_clocks(cluster, 2, ahead_ms)
        cluster.advance(6000, 100)
        count(connect(cluster, 3))
        assert max(moments_of(cluster, 1).values()) <= 1000 * (DATE_MS + cluster.now_ms + 60_000)
    assert [*moments_of(cluster, 4).values()][-1] <= 1000 * (DATE_MS + cluster.now_ms + 60_000)


def test_one_group_stores_no_moment(make_cluster):
    cluster = make_cluster(newest=True)
    assert cluster.connect().ask("SET a 1") == OK
    replica = cluster.replicas[1]
    [entry] = cluster.stores[1].read(replica.applied, replica.applied, bytes_max=1 << 20)
    assert [len(msgspec.msgpack.decode(data)) for data in (entry.data, replica.state.meta(1, "").encode())] == [9, 9]
