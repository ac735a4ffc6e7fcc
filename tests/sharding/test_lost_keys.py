"""What archives and partial backups have of a lost group. The cluster is that of `test_lost_groups.py`."""

from functools import partial

import pytest

from raftkv.archive.lost_keys import LostGroup
from raftkv.archive.partial import merge_survivors
from raftkv.archive.reader import ArchiveReader
from raftkv.archive.replay import NEVER, Moment
from raftkv.archive.restore import replayed
from raftkv.cli.archive import machine_maker
from raftkv.cli.backup import check_backup, list_keys
from raftkv.cli.past import lost_keys_from
from raftkv.cli.progress import TERMINAL
from raftkv.cli.source import opened
from raftkv.commands.replies import OK
from raftkv.errors import InvalidRequest
from raftkv.replica.state import date_of
from raftkv.sharding.transactions.entries import PrepareRound
from raftkv.storage.archive import snapshot_bytes
from raftkv.storage.fetcher import Fetcher
from tests.sharding.test_lost_groups import HALF, KEYS, UPPER, interrupt, lose, reassign, run, stop, table
from tests.sharding.test_lost_groups import cluster as cluster
from tests.sharding.test_moments import DATE_MS, Recording, entries_with
from tests.support.archives import values_in

pytestmark = pytest.mark.long


@pytest.fixture
def recording(cluster, tmp_path):
    return Recording(cluster, tmp_path / "archive", (1, 2, 3))


@pytest.fixture
def prepared(cluster, recording):
    """Sets the keys b, c and a, of the groups 1, 2 and 3, to 1. Returns the entry of each group that prepares this."""
    for line in ("RAFT.GROUP MOVE 0 2 SLOTS 5000 9999", "RAFT.GROUP MOVE 0 3 SLOTS 10000 16383"):
        assert run(cluster, line) == OK
    assert [run(cluster, f"MSET a {value} b {value} c {value}") for value in (0, 1)] == [OK, OK]
    return {group: entries_with(cluster, group, PrepareRound)[-1] for group in (1, 2, 3)}


def archive_up_to(recording, group, index):
    archive = recording.archives[group]
    entries = recording.cluster.stores[group].read(1, index, bytes_max=1 << 40)[archive.newest.last :]
    archive.logs.append(archive.add_log(entries, [], max(map(date_of, entries)), 1, group))


def restorer(recording):
    return lost_keys_from(str(recording.directory), "", None, "", None)


def restore(recording, group, cluster_id=""):
    known = table(recording.cluster, 3)
    cluster_id = cluster_id or known.groups[group].cluster_id
    return restorer(recording)(LostGroup(group, cluster_id, lambda db: known.owner_of(db).share_of(group)))


def values_of(keys):
    return keys.replay.machine.keyspace.databases[0].values


def partial_backup(recording, survivors, restore=None):
    """`survivors`: group -> its last entry."""
    state_of = partial(replayed, ArchiveReader(Fetcher(), machine_maker("", None), TERMINAL))
    found = {group: state_of(recording.archives[group], Moment(last)).snapshot() for group, last in survivors.items()}
    path = recording.directory.with_name("partial")
    path.write_bytes(b"".join(snapshot_bytes(*merge_survivors(restore, found))))
    return path


@pytest.mark.parametrize(("lost", "key"), [(1, b"b"), (2, b"c")])
def test_a_transaction_that_is_open_at_the_end_of_the_archive_is_completed(cluster, recording, prepared, lost, key):
    archive_up_to(recording, lost, prepared[lost])
    assert values_of(restore(recording, lost))[key] == b"0"
    assert [run(cluster, "MSET a 2 c 2"), run(cluster, "MSET a 3 b 3")] == [OK, OK]
    recording.write(*{1, 2, 3} - {lost})
    keys = restore(recording, lost)
    assert values_of(keys)[key] == b"1"
    if lost == 2:
        assert [sent.argv[1:] for sent in keys.torn] == [[b"a", b"2"]]


@pytest.mark.parametrize("witness", [None, 1, 2])
def test_a_transaction_counts_if_any_group_has_committed_it(cluster, recording, prepared, witness):
    for group, index in prepared.items():
        archive_up_to(recording, group, cluster.replicas[group].applied if group == witness else index)
    values = values_in(partial_backup(recording, {2: NEVER, 3: NEVER}, restorer(recording)))
    assert [values[key] for key in (b"a", b"b", b"c")] == [b"1" if witness else b"0"] * 3


def test_a_partial_backup_says_so_and_lists_its_keys(cluster, recording, prepared, capsys):
    assert cluster.connect().call(b"SET", b"{a}\n\\\x1b\xff", b"") == OK
    recording.finish()
    path = partial_backup(recording, {2: NEVER, 3: prepared[3]})
    assert [values_in(path).get(key) for key in (b"a", b"b", b"c")] == [b"1", None, b"1"]
    with opened(str(partial_backup(recording, {3: NEVER})), None) as source:
        for show in (check_backup, list_keys):
            show(source)
            output = capsys.readouterr()
            assert "the keys of shard 1 are missing, and the keys of shard 2 are missing" in output.err
    assert {"0\ta", "0\t" + r"{a}\n\\\x1b\xff"} < {*output.out.splitlines()}


def test_keys_that_came_after_the_end_of_the_archive_are_taken_from_their_source(cluster, recording):
    recording.write(2)
    cluster.advance(100)
    assert run(cluster, f"RAFT.GROUP MOVE 0 2 {HALF}") == OK
    recording.write(1, 3, safe_ms=2 * DATE_MS)
    assert sorted(values_of(restore(recording, 2))) == UPPER
    with pytest.raises(InvalidRequest, match="no archive of shard 2"):
        restore(recording, 2, "another")


def test_a_partial_backup_has_the_portion_that_went_to_a_lost_group(cluster, recording):
    interrupt(cluster, 3, 2, "", is_taken=False)
    cluster.kill(2)
    recording.finish()
    assert sorted(values_in(partial_backup(recording, {1: NEVER, 3: NEVER}))) == KEYS


def test_a_restore_has_the_portion_that_its_source_has_yet_to_take_back(cluster, recording):
    interrupt(cluster, 2, 1, HALF, is_taken=False)
    recording.cluster.cut_off.add(2)
    stop(cluster)
    recording.finish()
    assert sorted(values_in(recording.directory)) == KEYS


def test_the_archive_of_a_removed_group_does_not_limit_a_restore(cluster, recording, prepared):
    recording.write(2)
    lose(cluster, 2)
    reassign(cluster, 2, 3)
    assert run(cluster, "MSET b 2 c 2") == OK
    recording.write(1, 3)
    assert values_in(recording.directory)[b"c"] == b"2"
