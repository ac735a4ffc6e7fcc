"""Archives and snapshots of two groups whose clocks differ. Group 2 has the members 4 to 6, and database 1."""

import re
import shutil
from pathlib import Path

import msgspec
import pytest

from raftkv.archive.take_back import Wanted
from raftkv.cli.archive import machine_maker
from raftkv.cli.history import show_history
from raftkv.commands.replies import OK
from raftkv.errors import InvalidRequest
from raftkv.machine.batch import Batch
from raftkv.machine.interface import ReadContext
from raftkv.replica.moments import AHEAD_MS_MAX
from raftkv.replica.snapshots.slices import all_slices
from raftkv.replica.state import commands_of, date_of
from raftkv.sharding.entries import is_change
from raftkv.sharding.moves.entries import Give, Take
from raftkv.storage.archive import Archive, folder_of_group, snapshot_bytes
from raftkv.storage.files import Files
from raftkv.storage.stores import Directory
from raftkv.wire.peer import BackupOffer
from tests.cli.test_archive import source
from tests.cli.test_archive_groups import state
from tests.sharding.test_moves import HALF, TINY, begin, limit
from tests.support.cluster import Client, Cluster

pytestmark = pytest.mark.slow

DATE_MS = 1_700_000_000_000
GROUPS = {1: (1, 2, 3), 2: (4, 5, 6)}
DEEP = (pytest.mark.long, pytest.mark.deep)
SKEWS = pytest.mark.parametrize("behind", [1, 2])


def set_clocks(cluster: Cluster, group: int, ahead_ms: int) -> None:
    for member in GROUPS[group]:
        cluster.wall_ahead_ms[member] = DATE_MS + ahead_ms
        for _ in range(4):  # the highest of the last readings counts
            cluster.replicas[member].on_wall_clock(cluster.now_ms, DATE_MS + cluster.now_ms + ahead_ms)


def skewed(make_cluster, behind: int) -> Cluster:
    """The clocks of the group `behind` are a minute behind those of the other."""
    cluster = make_cluster(voters=3)
    cluster.does_jobs = True
    cluster.add_group(2, [4, 5, 6])
    for group in GROUPS:
        set_clocks(cluster, group, 0 if group == behind else 60_000)
    cluster.advance(6000, 100)
    assert cluster.connect().ask("RAFT.GROUP MOVE 1 2") == OK
    return cluster


class Recording:
    """Makes archives of the logs of one member of each group, from now on."""

    def __init__(self, cluster: Cluster, directory: Path, members: tuple[int, ...] = (2, 5)) -> None:
        self.cluster, self.directory, self.archives = cluster, directory, {}
        cluster.advance(100)
        first_id = cluster.replicas[2].groups.table.groups[1].cluster_id
        for group, member in enumerate(members, 1):
            beside = f"{folder_of_group(str(directory), first_id, group)}/id{group}-1"
            folder = f"{directory}/{first_id}-1" if group == 1 else beside
            Path(folder).mkdir(parents=True)
            held = cluster.replicas[member].state
            meta, slices = held.meta(1, "old"), all_slices(held.system_machine.snapshot(), held.machine.snapshot())
            path = Path(folder, f"{meta.index:016d}-{meta.archived_ms - 1}-1-m1.backup")  # before all entries
            path.write_bytes(b"".join(snapshot_bytes(meta, slices)))
            self.archives[member] = Archive(Directory(Files()), folder)
        cluster.advance(100)

    def write(self, *members: int, safe_ms: int = 0) -> list[str]:
        """Write the logs of these members so far. Return the names of their new entries with commands."""
        self.cluster.advance(100)
        names = []
        for member in members:
            archive, replica = self.archives[member], self.cluster.replicas[member]
            entries = self.cluster.stores[member].read(1, replica.applied, bytes_max=1 << 40)[archive.newest.last :]
            if entries:
                archive.logs.append(archive.add_log(entries, [], max(map(date_of, entries)), 1, member))
            archive.mark_safe(replica.applied, safe_ms or replica.moment_snapshots.now_us // 1000 - 1, member)
            names += [f"g{replica.groups.table.number}:{entry.index}" for entry in entries if date_of(entry)]
        return names

    def finish(self) -> list[str]:
        """Write all logs, and call them complete for ever."""
        return self.write(*self.archives, safe_ms=2 * DATE_MS)


def counters(replay) -> tuple[int, int]:
    return tuple(int(db.values.get(b"n", 0)) for db in replay.machine.keyspace.databases[:2])


def count(client, rounds: int = 2) -> None:
    """The counter in database 0 is equal to that in database 1, or one more."""
    replies = client.pipeline(*["SELECT 0", "INCR n", "SELECT 1", "INCR n"] * rounds)
    assert all(reply == OK or isinstance(reply, int) for reply in replies)


@pytest.mark.long
@SKEWS
def test_no_cut_has_a_later_part_of_a_pipeline_without_the_earlier_ones(make_cluster, tmp_path, behind):
    cluster = skewed(make_cluster, behind)
    recording = Recording(cluster, tmp_path)
    for at in (1, 3, 4, 6):
        count(cluster.connect(at=at, db=1))
    for leader in (1, 4):
        assert cluster.connect(at=leader).ask("RAFT.SNAPSHOT NOW")
        cluster.restart(leader)
        cluster.replicas[leader].node.campaign()
        cluster.advance(3000, 100)
        count(cluster.connect(at=6, db=1), 1)
    found = {
        counters(state(tmp_path, **{option: name})) for name in recording.finish() for option in ("until", "before")
    }
    assert found == {(number + more, number) for number in range(11) for more in (0, 1)} - {(11, 10)}


@pytest.mark.long
@SKEWS
def test_a_restore_before_flushall_has_all_keys(make_cluster, tmp_path, behind):
    cluster = skewed(make_cluster, behind)
    recording, client = Recording(cluster, tmp_path), cluster.connect(at=3, db=1)
    for _ in range(2):
        count(client)
        assert client.ask("FLUSHALL") == OK
    recording.finish()
    assert counters(state(tmp_path, before="FLUSHALL")) == (2, 2)


def moment_ahead(cluster: Cluster, ms: int) -> int:
    return max(cluster.replicas[member].moment_snapshots.now_us for member in (2, 5)) + 1000 * ms


def moments_of(cluster: Cluster, member: int) -> dict[int, int]:
    entries = cluster.stores[member].read(1, cluster.replicas[member].applied, bytes_max=1 << 40)
    return {entry.index: batch.moment_us for entry in entries if (batch := commands_of(entry))}


@pytest.mark.long
@SKEWS
@pytest.mark.parametrize("is_busy", [False, True])
def test_a_snapshot_has_exactly_the_entries_up_to_its_moment(make_cluster, behind, is_busy):
    cluster = skewed(make_cluster, behind)
    writer, askers = cluster.connect(at=3, db=1), {member: cluster.connect(at=member) for member in (2, 4)}
    moment_us = moment_ahead(cluster, 50)
    for client in askers.values():
        client.send([b"RAFT.SNAPSHOT", b"AT", b"%d" % moment_us])
    for _ in range(10 * is_busy):
        count(writer, 1)
        cluster.advance(10)
    for member, client in askers.items():
        index, moments = client.wait(20_000), moments_of(cluster, member)
        assert cluster.replicas[member].snapshots.newest.meta.index == index
        assert moments[index] <= moment_us < moments[index + 1]
        assert cluster.replicas[member].replica_context.before_entry is None


def test_a_snapshot_at_a_moment_takes_the_place_of_one_that_is_being_taken(make_cluster):
    cluster = skewed(make_cluster, 1)
    snapshots, (first, second) = cluster.replicas[2].snapshots, (cluster.connect(at=2) for _ in range(2))
    held, take_jobs = [], snapshots.take_jobs
    snapshots.take_jobs = lambda: held.extend(take_jobs()) or []
    first.send([b"RAFT.SNAPSHOT", b"NOW"])
    count(cluster.connect(at=3, db=1))
    applied = cluster.replicas[2].applied
    second.send([b"RAFT.SNAPSHOT", b"AT", b"%d" % moment_ahead(cluster, 0)])
    cluster.advance(1000)
    snapshots.take_jobs, snapshots.jobs[:0] = take_jobs, held
    assert first.wait() == second.wait() == applied


def test_a_moment_that_cannot_be_had_is_refused(make_cluster):
    assert "several groups" in make_cluster().connect().ask("RAFT.SNAPSHOT AT 1").text
    cluster = skewed(make_cluster, 1)
    client = cluster.connect(at=2)
    assert client.ask("RAFT.SNAPSHOT AT 1").text.startswith("TRYAGAIN")
    assert "an hour ahead" in client.ask(f"RAFT.SNAPSHOT AT {2**63 - 1}").text
    cluster.cut_off |= {1, 3}
    client.send([b"RAFT.SNAPSHOT", b"AT", b"%d" % moment_ahead(cluster, 0)])
    assert client.wait(60_000).text.startswith("CLUSTERDOWN")


def test_a_clock_that_was_far_ahead_does_not_spoil_later_moments(make_cluster):
    cluster = skewed(make_cluster, 1)
    for ahead_ms in (1000 * AHEAD_MS_MAX, 0):
        set_clocks(cluster, 2, ahead_ms)
        cluster.advance(6000, 100)
        count(cluster.connect(at=3, db=1))
        assert max(moments_of(cluster, 1).values()) <= 1000 * (DATE_MS + cluster.now_ms + 60_000)
    assert [*moments_of(cluster, 4).values()][-1] <= 1000 * (DATE_MS + cluster.now_ms + 60_000)


def test_no_entry_comes_at_a_date_up_to_which_the_archive_is_called_complete(make_cluster):
    cluster = skewed(make_cluster, 2)
    count(cluster.connect(at=3, db=1))
    follower = cluster.replicas[5]
    for _ in range(30):
        follower.backups.offer(BackupOffer(follower.applied, 1))
        cluster.advance(100, 100)
    applied, safe_ms = follower.applied, follower.backups.plan.safe_ms
    assert moments_of(cluster, 5)[applied] // 1000 <= safe_ms
    cluster.restart(4)
    follower.node.campaign()
    cluster.advance(3000, 100)
    assert cluster.connect(at=5, db=1).ask("INCR n") == 3
    assert all(each // 1000 > safe_ms for index, each in moments_of(cluster, 5).items() if index > applied)


def test_one_group_stores_no_moment(make_cluster):
    cluster = make_cluster()
    assert cluster.connect().ask("SET a 1") == OK
    replica = cluster.replicas[1]
    [entry] = cluster.stores[1].read(replica.applied, replica.applied, bytes_max=1 << 20)
    assert msgspec.msgpack.decode(entry.data, type=Batch).moment_us == 0
    assert len(msgspec.msgpack.decode(replica.state.meta(1, "").encode())) == 9


# ---- moves

KEYS = {f"k{number}".encode() for number in range(24)}


def moving(make_cluster, tmp_path, behind: int = 2) -> tuple[Cluster, Recording, Client]:
    """Database 0 has KEYS. Each is a hash or a string, and has a time to live."""
    cluster = skewed(make_cluster, behind)
    limit(cluster, TINY)
    client = cluster.connect(at=6)
    client.pipeline(*(f"HSET k{n} f 0" if n % 2 else f"SET k{n} 0" for n in range(len(KEYS))))
    client.pipeline(*(f"EXPIRE {key.decode()} 1000" for key in sorted(KEYS)))
    return cluster, Recording(cluster, tmp_path), client


def move_under_load(cluster: Cluster, client: Client, line: str) -> None:
    """Count all keys up, one after the other, until the move has ended."""
    operator = begin(cluster, line)
    while operator.is_silent:
        client.post(
            *([b"HINCRBY", b"k%d" % n, b"f", b"1"] if n % 2 else [b"INCR", b"k%d" % n] for n in range(0, 24, 5))
        )
        assert all(isinstance(client.wait(), int) for _ in range(5))
    assert operator.receive() == OK


def numbers(replay) -> dict[bytes, int]:
    keyspace = replay.machine.keyspace
    db = keyspace.databases[0]
    assert not keyspace.hidden.values
    assert db.expires.keys() == db.values.keys()
    assert all(800_000 < each - replay.meta.time_ms < 1_100_000 for each in db.expires.values())
    argvs = [[b"HGET", key, b"f"] if int(key[1:]) % 2 else [b"GET", key] for key in db.values]
    return dict(zip(db.values, map(int, replay.machine.handle_read(ReadContext(0), argvs)), strict=True))


@pytest.mark.long
@pytest.mark.parametrize("behind", [pytest.param(1, marks=DEEP), 2])
@pytest.mark.parametrize("slots", ["", pytest.param(" SLOTS 4000 16383", marks=DEEP)])
def test_each_moment_of_a_move_has_each_key_once(make_cluster, tmp_path, behind, slots):
    cluster, recording, client = moving(make_cluster, tmp_path, behind)
    for line in (f"RAFT.GROUP MOVE 0 2{slots}", "RAFT.GROUP MOVE 0 1"):
        move_under_load(cluster, client, line)
    for name in recording.finish():
        found = numbers(state(tmp_path, name))
        assert found.keys() == KEYS
        counted = [found[b"k%d" % n] for n in range(0, 24, 5)]
        assert counted == sorted(counted, reverse=True)
        assert counted[0] - counted[-1] <= 1


def entries_with(cluster: Cluster, member: int, kind) -> list[int]:
    entries = cluster.stores[member].read(1, cluster.replicas[member].applied, bytes_max=1 << 40)
    batches = {entry.index: batch for entry in entries if (batch := commands_of(entry))}
    return [index for index, batch in batches.items() if any(is_change(argv, kind) for argv in batch.commands)]


@pytest.mark.long
def test_a_portion_on_its_way_belongs_to_one_group(make_cluster, tmp_path, capsys):
    cluster, recording, client = moving(make_cluster, tmp_path)
    assert client.ask(HALF) == OK
    recording.finish()
    given, taken = f"g1:{entries_with(cluster, 2, Give)[-1]}", f"g2:{entries_with(cluster, 5, Take)[-1]}"
    for name in (given, taken):
        first, second = (numbers(state(tmp_path, name, group=group)) for group in GROUPS)
        assert sorted([*first, *second]) == sorted(KEYS)
    wanted = Wanted(lambda key: key != b"k0")
    assert numbers(state(tmp_path, given, trim=wanted.trim)).keys() == KEYS - {b"k0"}
    assert "on their way" not in capsys.readouterr().err
    with_portion = numbers(state(tmp_path, given, group=1))
    shutil.rmtree(Path(recording.archives[5].directory).parent)
    assert numbers(state(tmp_path, given, group=1)) == with_portion
    assert "on their way" in capsys.readouterr().err


@pytest.mark.long
@pytest.mark.parametrize("short", [2, 5])
def test_archives_that_end_apart_neither_lose_nor_double_a_key(make_cluster, tmp_path, short):
    _, recording, client = moving(make_cluster, tmp_path)
    assert client.ask(HALF) == OK
    recording.finish()
    for pattern in ("*.log", "*.safe"):
        next(Path(recording.archives[short].directory).glob(pattern)).unlink()
    if short == 5:
        with pytest.raises(InvalidRequest, match=r"8,?192 slots of database 0 had moved to shard 2.* reach --until"):
            state(tmp_path)
    else:
        assert numbers(state(tmp_path)).keys() == KEYS


@pytest.mark.long
def test_history_follows_a_key_across_moves(make_cluster, tmp_path, capsys):
    _, recording, client = moving(make_cluster, tmp_path)
    for number, group in enumerate((2, 1, 2)):
        assert client.pipeline(f"RAFT.GROUP MOVE 0 {group}", f"SET k0 {number}") == [OK, OK]
    recording.finish()
    for patterns, expected in ((["k*"], [("2", "0"), ("1", "1"), ("2", "2")]), ([], [])):
        assert show_history(source(tmp_path), patterns, "", "", machine_maker("", None))
        lines = [line for line in capsys.readouterr().out.splitlines() if "  entry " in line]
        assert [re.search(r"entry g(\d).* SET k0 (\d)", line).groups() for line in lines] == expected


@pytest.mark.long
@pytest.mark.parametrize("is_moving", [False, True])
def test_a_restore_before_flushdb_has_all_keys_of_a_spread_database(make_cluster, tmp_path, is_moving):
    _, recording, client = moving(make_cluster, tmp_path)
    if is_moving:  # as if the member had asked group 1 again
        assert client.pipeline("FLUSHDB", HALF, "FLUSHDB") == [OK] * 3
    else:
        assert client.pipeline(HALF, "FLUSHDB") == [OK] * 2
    recording.finish()
    assert numbers(state(tmp_path, before="FLUSHDB")).keys() == KEYS
