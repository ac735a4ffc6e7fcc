"""After the faults, the simulator waits for a slow recovery, but not for a livelock."""

import pytest
from msgspec.structs import replace

from raftkv.commands.command import Kind
from raftkv.replica.settings import SnapshotSettings
from raftkv.testing.failure import RuleBroken
from tests.simulation.directing import WITHOUT_MEMORY, directed, leader_of
from tests.simulator.simulation import Simulation

pytestmark = pytest.mark.slow

PATIENCE_MS = 2000
SLOWLY = SnapshotSettings(log_entries_max=2, send_bytes_per_s_max=1000, send_chunk_bytes=20)


def with_slow_transfer(restarts_max: int, after_bytes: int = 500) -> tuple[Simulation, list[int]]:
    """Return a cluster whose follower needs a snapshot that takes longer than PATIENCE_MS, and the times at which the
    transfer has restarted. It restarts whenever `after_bytes` have arrived."""
    simulation = directed(3, WITHOUT_MEMORY, snapshots=SLOWLY)
    simulation.scenario = replace(simulation.scenario, converge_ms_max=PATIENCE_MS)
    leader = leader_of(simulation)
    follower = next(member for member in simulation.members.values() if member is not leader)
    follower.crash()
    for _ in range(20):
        simulation.ask_until_done(leader, Kind.WRITE, [[b"APPEND", b"large", simulation.random.randbytes(200)]], 1000)
        simulation.run_for(30)
    follower.start()
    restarts: list[int] = []

    def interrupt() -> None:
        assert follower.replica is not None
        receiver = follower.replica.snapshots.receiver
        if receiver.progress is not None and receiver.progress[0] >= after_bytes:
            follower.crash()
            follower.start()
            restarts.append(simulation.schedule.now_us)
        if len(restarts) < restarts_max:
            simulation.schedule.after(1000, interrupt)

    interrupt()
    return simulation, restarts


@pytest.mark.long
def test_a_transfer_that_restarts_once_has_time_to_finish() -> None:
    """Even getting back to where it was takes longer than PATIENCE_MS."""
    simulation, restarts = with_slow_transfer(restarts_max=1, after_bytes=2300)
    simulation.converge()
    [restarted_us] = restarts
    assert simulation.schedule.now_us - restarted_us > PATIENCE_MS * 1000


@pytest.mark.long
@pytest.mark.parametrize("log_grows", [False, True])
def test_a_transfer_that_restarts_again_and_again_is_a_livelock(log_grows: bool) -> None:
    simulation, restarts = with_slow_transfer(restarts_max=50)
    leader = leader_of(simulation)

    def write() -> None:
        simulation.clients.ask(leader, Kind.WRITE, [[b"SET", b"other", b"1"]], lambda _: None)
        simulation.schedule.after(PATIENCE_MS * 1000 // 2, write)

    if log_grows:
        write()
    with pytest.raises(RuleBroken, match="progress in the recovery of the cluster"):
        simulation.converge()
    assert 1 < len(restarts) < 50


def test_the_time_for_the_recovery_begins_after_the_last_slow_sync() -> None:
    simulation = directed(1, WITHOUT_MEMORY)
    simulation.scenario = replace(simulation.scenario, converge_ms_max=PATIENCE_MS)
    leader = leader_of(simulation)
    leader.disk.slow_factor = 8000
    simulation.clients.ask(leader, Kind.WRITE, [[b"SET", b"other", b"1"]], lambda _: None)
    simulation.run_for(50)
    leader.disk.slow_factor = 1
    assert leader.disk.sync_left_us() > PATIENCE_MS * 1000
    simulation.converge()


@pytest.mark.long
def test_the_progress_of_a_member_that_starts_after_the_last_fault_counts() -> None:
    """Its snapshot takes longer than the time that may pass without progress."""
    simulation, _ = with_slow_transfer(restarts_max=0)
    leader, everybody = leader_of(simulation), simulation.members
    late = min(everybody.values(), key=lambda member: member.replica.applied)
    simulation.members = {number: member for number, member in everybody.items() if member is not late}
    simulation.schedule.after(1000, simulation.members.update, everybody)
    began_us = simulation.schedule.now_us
    simulation._run_while_recovering(lambda: late.replica.applied == leader.replica.applied, "the transfer")
    assert simulation.schedule.now_us - began_us > 1000 * (PATIENCE_MS + simulation._snapshot_transfer_ms())
