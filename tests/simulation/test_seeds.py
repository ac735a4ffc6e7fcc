"""A fixed set of seeds. `make sim-long` runs many others."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftkv.commands.command import Kind
from raftkv.commands.replies import Reply
from raftkv.machine.interface import DEFERRED, Context
from raftkv.redis.machine import RedisMachine
from raftkv.testing.simulator.clients import Clients
from raftkv.testing.simulator.simulation import Simulation
from tests.simulation.mutants import with_failovers, with_full_disks
from tests.simulation.runs import first_run

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", [*range(1, 101), *(pytest.param(n, marks=pytest.mark.deep) for n in range(101, 201))])
def test_seed(seed: int) -> None:
    report = first_run(seed)
    assert report.operations["ok"] > 0


def test_a_member_votes_and_learns_in_the_same_step_that_it_has_lost_data() -> None:
    assert first_run(10249).operations["ok"] > 0


def test_a_history_that_needs_two_of_many_writes_that_nobody_has_seen() -> None:
    assert first_run(11812).operations["unknown"] > 0


def test_no_disk_is_emptied_while_another_member_has_its_first_entry_only_in_memory() -> None:
    assert first_run(2026122700144).operations["ok"] > 0


def test_no_change_of_the_members_needs_the_vote_of_one_that_has_never_caught_up() -> None:
    assert first_run(2026122702655).operations["ok"] > 0


@pytest.mark.deep
def test_a_snapshot_in_tiny_chunks_has_time_for_slow_files() -> None:
    assert first_run(2026122702628).operations["ok"] > 0


@pytest.mark.deep
def test_a_pipeline_of_reads_goes_one_by_one_if_a_group_cannot_send_all_replies_at_once() -> None:
    assert first_run(2026122702817).operations["ok"] > 0


def test_one_write_may_have_a_snapshot_and_the_entries_behind_it() -> None:
    assert first_run(2026122701291).operations["ok"] > 0


def test_the_time_for_the_recovery_begins_after_the_last_slow_sync() -> None:
    assert first_run(2026122701732).operations["ok"] > 0


def test_full_disks_let_in_a_part_of_a_pipeline_whose_outcome_is_unknown() -> None:
    assert first_run(2026122700252).operations["unknown"] > 0


@pytest.mark.deep
def test_a_shared_change_does_not_wait_for_a_linked_process_that_is_no_member() -> None:
    assert first_run(2026122700051).operations["ok"] > 0


def test_commands_that_are_deferred_are_executed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Entries end at random commands, while leaders change. Clients send no pipelines, because the checker takes a
    pipeline for one step."""
    deferred = []

    def handle_write(self: RedisMachine, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        count = 1 + context.seed % 3
        deferred.extend(commands[count:])
        return [*original(self, context, commands[:count]), *[DEFERRED] * len(commands[count:])]

    original = RedisMachine.handle_write
    monkeypatch.setattr(RedisMachine, "handle_write", handle_write)
    monkeypatch.setattr(Clients, "_draw_redis", lambda self: (Kind.WRITE, [self.draw_write()]))
    for scenario in (with_failovers(0), with_failovers(1), with_full_disks(2)):
        large_entries = replace(scenario.replica, entry_bytes_max=1 << 20)
        Simulation(replace(scenario, replica=large_entries)).run()
    assert len(deferred) > 100
