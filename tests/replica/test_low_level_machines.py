"""What raftkv does for a user's `StateMachine`, which has no recorded fields."""

import pytest

from raftkv.commands.replies import OK
from raftkv.errors import MemberFailed
from raftkv.machine.interface import Context
from raftkv.machine.meter import Meter
from raftkv.machine.pipelined_reads import execute_by_kind
from raftkv.machine.return_values import snapshot_slices
from raftkv.machine.user_code import UserCode
from raftkv.replica.events import ConsistencyVerdict
from raftkv.replica.parts.consistency_check import ROUTINE_INTERVAL_MS, digest_version
from raftkv.testing.conformance_run import call_write
from tests.support.previous_format import previous_format
from tests.support.visits import RestoreReturns, Visits, YieldsLiveState


@pytest.fixture
def start(make_cluster):
    def start(name, voters=3):
        cluster = make_cluster(voters=voters, machine=f"tests.support.visits:{name}")
        cluster.does_jobs = True
        return cluster

    return start


def counts_of(cluster):
    cluster.advance(200)
    return [replica.machine.counts for replica in cluster.replicas.values()]


# ---- reads in a pipeline


@pytest.mark.parametrize("at", [1, 2])
@pytest.mark.parametrize("name", ["Visits", "OneForEachEntry"])
def test_a_read_behind_a_write_goes_to_handle_read(start, name, at):
    cluster = start(name)
    assert cluster.connect(at=at).pipeline("VISIT a", "COUNT a", "VISIT a", "COUNT a", "COUNT b") == [OK, 1, OK, 2, 0]
    assert counts_of(cluster) == [{b"a": 2}] * 3


def test_a_read_in_a_transaction_goes_to_handle_read(start):
    cluster = start("Visits")
    assert cluster.connect().pipeline("MULTI", "COUNT a", "VISIT a", "COUNT a", "EXEC")[-1] == [0, OK, 1]
    assert counts_of(cluster) == [{b"a": 1}] * 3


@pytest.mark.internal_errors("bug")
def test_an_exception_in_such_a_read_fails_only_that_read(start):
    written, failed, count = start("Visits").connect().pipeline("VISIT a", "COUNT bug", "COUNT a")
    assert (written, "KeyError" in failed.text, count) == (OK, True, 1)


def test_the_machine_learns_the_time_of_the_entry_before_its_first_read():
    class Expiring(Visits):
        def handle_write(self, context, commands):
            self.counts.clear()
            return []

    machine = Expiring()
    machine.counts = {b"a": 1}
    assert execute_by_kind(machine, Meter(), Context(index=1, term=1, time_ms=1, seed=1), [[b"COUNT", b"a"]]) == [0]


def test_an_entry_of_0_16_0_replays_as_it_did(start):
    with previous_format("0.16.0"):
        cluster = start("Visits", voters=1)
    assert cluster.connect().pipeline("VISIT a", "COUNT a") == [OK, OK]
    cluster.restart(1)
    cluster.advance(2000)
    assert cluster.connect(at=1).pipeline("VISIT a", "COUNT a") == [OK, 3]


def test_the_conformance_check_passes_no_read_to_handle_write():
    machine, context = Visits(), Context(index=1, term=1, time_ms=1, seed=1)
    machine.init()
    assert call_write(machine, context, [[b"VISIT", b"a"], [b"COUNT", b"a"]]) == [OK, 1]


# ---- snapshots


def take_snapshot(cluster, member=1):
    replica = cluster.replicas[member]
    number = replica.snapshots.request(replica.applied)
    cluster.run()
    assert replica.snapshots.outcome_of(number) == replica.applied


@pytest.mark.parametrize(("is_incremental", "stored"), [(False, 1), (True, 2)])
def test_all_slices_are_taken_at_once_unless_the_class_preserves_old_values(is_incremental, stored):
    machine = YieldsLiveState()
    machine.counts, machine.has_incremental_snapshots = {b"a": 1, b"b": 1}, is_incremental
    slices = snapshot_slices(machine)
    first = next(slices)
    machine.counts[b"b"] = 2
    machine.restore([first, *slices])
    assert machine.counts[b"b"] == stored


def after_a_snapshot(cluster):
    cluster.connect().ask("VISIT a")
    take_snapshot(cluster)
    return cluster


def test_a_restore_that_gives_another_state_stops_the_start(start, monkeypatch):
    cluster = after_a_snapshot(start("RestoreReturns", voters=1))
    with pytest.raises(MemberFailed, match=r"let restore\(\) replace the whole state"):
        cluster.restart(1)
    monkeypatch.setattr(RestoreReturns, "restore", Visits.restore)
    cluster.restart(1)
    assert counts_of(cluster) == [{b"a": 1}]


def edit_state_hash(monkeypatch, machine):
    """Let one machine, or all of a class, have other source code, which hashes the state in another way."""
    monkeypatch.setattr(machine, "state_hash", lambda *_: b"other")
    monkeypatch.setattr(UserCode, "full_hash", "edited")


def test_edited_code_may_hash_the_restored_state_differently(start, monkeypatch):
    cluster = after_a_snapshot(start("Visits", voters=1))
    edit_state_hash(monkeypatch, Visits)
    cluster.restart(1)
    assert counts_of(cluster) == [{b"a": 1}]


def test_a_snapshot_of_0_16_0_has_no_fingerprint(start):
    with previous_format("0.16.0"):
        cluster = after_a_snapshot(start("RestoreReturns", voters=1))
    cluster.restart(1)
    assert counts_of(cluster) == [{}]


# ---- routine checks


def verdicts_within(cluster, ms):
    cluster.events.clear()
    cluster.advance(ms, step_ms=100)
    return [each.differing for each in cluster.events[1] if isinstance(each, ConsistencyVerdict)]


@pytest.mark.slow
def test_a_read_that_changes_the_state_is_found_without_a_request(start):
    cluster = start("ReadAddsPage")
    cluster.connect().ask("VISIT a")
    assert cluster.connect(at=3).ask("COUNT b") == 0
    assert verdicts_within(cluster, ROUTINE_INTERVAL_MS + 1000) == [[3]]


@pytest.mark.slow
def test_routine_checks_are_rare_without_writes_and_after_a_slow_hash(start):
    cluster = start("Visits")
    assert verdicts_within(cluster, 3 * ROUTINE_INTERVAL_MS) == [[]]
    cluster.replicas[1].consistency.check.took_ms = 1000
    cluster.connect().ask("VISIT a")
    assert verdicts_within(cluster, ROUTINE_INTERVAL_MS + 1000) == []


def test_the_hashes_of_edited_code_are_not_compared(start, monkeypatch):
    system = start("Visits", voters=1).replicas[1].system_machine
    before = digest_version(system)
    edit_state_hash(monkeypatch, system.machine)
    assert digest_version(system) != before
