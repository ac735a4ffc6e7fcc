"""A fixed set of seeds. `make sim-long` runs many others."""

import pytest
from msgspec.structs import replace

from raftkv.commands.command import Kind
from raftkv.commands.replies import Reply
from raftkv.machine.interface import DEFERRED, Context
from raftkv.redis.machine import RedisMachine
from tests.simulation.mutants import with_failovers, with_full_disks
from tests.simulation.runs import first_run
from tests.simulator.clients import Clients
from tests.simulator.simulation import Simulation

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", [*range(1, 101), *(pytest.param(n, marks=pytest.mark.deep) for n in range(101, 201))])
def test_seed(seed: int) -> None:
    report = first_run(seed)
    assert report.operations["ok"] > 0


@pytest.mark.parametrize(
    "seed",
    [
        *(10249, 11812, 2026122700144, 2026122700252, 2026122701291, 2026122701732, 2026122702655, 2026122800162),
        *(1000125, 1000420),
        *(pytest.param(seed, marks=pytest.mark.deep) for seed in (2026122700051, 2026122702628, 2026122702817)),
    ],
)
def test_seed_that_has_failed(seed: int) -> None:
    """A seed keeps its unusual settings, but loses its order of events at any change of the messages. So each of these
    cases also has a directed test, most of them in test_rare_cases.py and test_recovery.py."""
    assert first_run(seed).operations["ok"] > 0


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
