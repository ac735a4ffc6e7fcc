"""The combinations of workloads, topology and faults that the tiers run. `make faults` runs any other."""

import pytest

from tests.faults import follower_commits, read_rounds
from tests.faults.runner import run
from tests.faults.topology import PATIENT, Topology
from tests.faults.workloads.availability import NoErrors, Stable
from tests.faults.workloads.bulk import Bulk
from tests.faults.workloads.change_stream import ChangeStream
from tests.faults.workloads.conveyor import Conveyor
from tests.faults.workloads.counters import Counters
from tests.faults.workloads.dataset import Dataset
from tests.faults.workloads.documents import Documents
from tests.faults.workloads.event_log import EventLog
from tests.faults.workloads.journal import Journal
from tests.faults.workloads.lists import Lists
from tests.faults.workloads.locks import Locks
from tests.faults.workloads.migration import Migration
from tests.faults.workloads.queues import QUEUES, Queues
from tests.faults.workloads.transfers import Transfers
from tests.support.releases import LAST_RELEASE, RELEASES

pytestmark = pytest.mark.processes


def deep(test):
    return pytest.mark.long(pytest.mark.deep(test))


# ---- one shard


@pytest.mark.long
@pytest.mark.parametrize(
    ("workload", "counted"),
    [(Queues, "jobs delivered"), (EventLog, "events handled"), (ChangeStream, "changes recorded")],
)
def test_nothing_is_lost_when_the_leader_dies(tmp_path, workload, counted):
    assert run(tmp_path, [workload()], Topology(), ["kill-leader"])[counted]


@pytest.mark.long
def test_a_clean_stop_answers_all_that_it_executes(tmp_path):
    workloads = [Queues("BRPOP", consumers_each=4, work_ms=50), Lists()]
    counts = run(tmp_path, workloads, Topology(flags=PATIENT), ["restart"])
    assert counts["leaders stopped"]
    assert counts["clean stops"]


@deep
@pytest.mark.parametrize("fault", ["full-disk", "hung-disk"])
@pytest.mark.parametrize(("shards", "pause_ms"), [(1, 20), (1, 500), (2, 20)])
def test_a_bad_disk_loses_no_job(tmp_path, fault, shards, pause_ms):
    queues = Queues("BRPOP", jobs=50, producers=1, consumers_each=6 * shards, pause_ms=pause_ms, roams=False)
    counts = run(tmp_path, [queues], Topology(shards=shards), [fault], requests=1)
    print(counts)
    assert counts["jobs delivered"] >= 50


@deep
@pytest.mark.parametrize("command", QUEUES)
def test_each_blocking_command_delivers_each_job_once(tmp_path, command):
    assert run(tmp_path, [Queues(command)], Topology(), ["kill", "pause", "partition"])["jobs delivered"]


@pytest.mark.long
def test_pipelined_reads_across_zones_are_linearizable(tmp_path):
    faults = ["kill", "pause", "partition", "transfer-leader"]
    counts = run(tmp_path, [Counters(clients_each=8)], Topology(trip_ms=2), faults, requests=100)
    assert counts[read_rounds.PIPELINED]


@pytest.mark.long
def test_writes_that_followers_commit_first_are_linearizable(tmp_path):
    faults = ["kill", "pause", "partition", "transfer-leader", "hung-disk", "uneven-delays"]
    counts = run(tmp_path, [Counters(clients_each=8)], Topology(trip_ms=20), faults, requests=100)
    assert counts[follower_commits.FIRST]


@pytest.mark.long
def test_no_lock_is_granted_early(tmp_path):
    faults = ["pause-and-lead", "pause-across-failover", "kill-leader", "pause-and-lead", "kill-all", "transfer-leader"]
    assert run(tmp_path, [Locks()], Topology(), faults, seconds=15)["locks granted"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("archive", "outage"),
    [("directory", []), pytest.param("s3", ["s3-outage"], marks=pytest.mark.deep)],
    ids=["directory", "s3"],
)
def test_each_restore_equals_the_model(tmp_path, archive, outage):
    faults = ["kill-archiver", *outage, "failover"]
    assert run(tmp_path, [Journal()], Topology(archive=archive), faults, requests=1000)["restores checked"] == 5


@deep
@pytest.mark.parametrize("is_log_short", [False, True])
def test_restarts_under_load_cause_no_error(tmp_path, is_log_short):
    flags = (*PATIENT, "--raft-election-timeout-ms-min", "3000", "--raft-election-timeout-ms-max", "4000")
    if is_log_short:
        flags += ("--snapshot-log-bytes-max", "500000", "--storage-log-cache-bytes-max", "0")
    workloads = [Bulk(), NoErrors(), Stable(allow_snapshots=is_log_short)]
    counts = run(tmp_path, workloads, Topology(flags=flags), ["restart"], requests=200)
    assert (counts["snapshots installed"] > 0) == is_log_short


@deep
def test_no_write_is_lost_with_one_disk(tmp_path):
    assert run(tmp_path, [Lists(), Counters()], Topology(), ["empty-disk"], seconds=10)["list elements"]


@deep
@pytest.mark.redis
def test_an_import_survives_a_failover(tmp_path):
    counts = run(tmp_path, [Migration()], Topology(), ["kill-leader"])
    assert counts["keys imported"] == counts["keys exported"] > 0


# ---- several shards


@pytest.mark.long
def test_each_of_four_shards_gets_its_part_of_the_keys(tmp_path):
    topology = Topology(shards=4, members=1, is_split=False, flags=PATIENT)
    counts = run(tmp_path, [Dataset(), Counters(), NoErrors()], topology, ["split", "merge"])
    assert 0 < counts["keys in the largest shard"] <= 0.3 * counts["keys at the last split"]


@deep
def test_leaders_are_killed_at_each_step_of_a_move(tmp_path):
    topology = Topology(shards=2, is_split=False, flags=PATIENT)
    faults = ["split", "merge", "kill-during-split", "kill-during-merge"]
    assert run(tmp_path, [Dataset(5000), Counters(), NoErrors()], topology, faults)["keys replaced"]


@pytest.mark.long
def test_transfers_keep_their_sum_in_reads_backups_and_restores(tmp_path):
    topology = Topology(shards=3, archive="directory")
    counts = run(
        tmp_path, [Transfers(scripts=True, ttls=True)], topology, ["kill-leader", "kill", "reshard"], seconds=15
    )
    assert counts["restores checked"] == 20


@deep
def test_queues_and_locks_survive_resharding(tmp_path):
    faults = ["merge", "kill", "split", "pause"]
    assert run(tmp_path, [Queues(), Locks(), EventLog()], Topology(shards=2), faults)["jobs delivered"]


@deep
def test_jobs_go_between_shards_under_kills(tmp_path):
    faults = ["kill-leader", "kill", "failover"]
    assert run(tmp_path, [Conveyor()], Topology(shards=2), faults, seconds=30)["jobs conveyed"]


@deep
def test_a_change_stream_moves_with_its_database(tmp_path):
    faults = ["move-database", "kill-leader", "split", "add-shard"]
    assert run(tmp_path, [ChangeStream()], Topology(shards=2), faults)["changes recorded"]


# ---- rolling upgrades


@pytest.mark.long
def test_a_rolling_upgrade_of_one_shard(tmp_path):
    workloads = [
        Lists(),
        Counters(),
        Transfers(scripts=True, ttls=True),
        Queues(),
        Locks(),
        ChangeStream(),
        Dataset(300),
    ]
    counts = run(tmp_path, workloads, Topology(release=LAST_RELEASE), ["upgrade", "failover"])
    assert counts[f"members upgraded from machine version {RELEASES[LAST_RELEASE].machine_version}"] == 3


@pytest.mark.long
def test_a_rolling_upgrade_during_resharding(tmp_path):
    topology = Topology(shards=2, archive="directory", release=LAST_RELEASE)
    workloads = [Lists(), Counters(), Transfers(restores=5), Queues()]
    counts = run(tmp_path, workloads, topology, ["upgrade", "upgrade", "kill-leader", "reshard"])
    assert counts[f"members upgraded from machine version {RELEASES[LAST_RELEASE].machine_version}"] == 6


@deep
def test_a_large_database_is_upgraded_and_moved(tmp_path):
    """Each shard has so many keys that it stores short values without objects."""
    topology = Topology(shards=2, release=LAST_RELEASE, flags=PATIENT)
    workloads = [Bulk(80_000), Dataset(1000), Counters(), Transfers(scripts=True, ttls=True), Queues()]
    counts = run(tmp_path, workloads, topology, [*["upgrade"] * 3, "merge", "kill-leader", "split"])
    assert counts[f"members upgraded from machine version {RELEASES[LAST_RELEASE].machine_version}"] == 6


@deep
def test_the_last_release_is_upgraded_and_gets_a_second_shard(tmp_path):
    faults = ["add-shard", "upgrade", "failover", "failover"]
    assert run(tmp_path, [Lists()], Topology(release=LAST_RELEASE), faults, requests=1000)["list elements"]


@pytest.mark.long
def test_a_held_upgrade_is_rolled_back_without_loss(tmp_path):
    topology = Topology(shards=2, archive="directory", release=LAST_RELEASE, flags=PATIENT)
    workloads = [Documents(), Transfers(scripts=True, restores=2), Queues()]
    counts = run(tmp_path, workloads, topology, ["rollback"])
    assert (counts["stages verified"], counts["restores by the release"]) == (5, 2)
