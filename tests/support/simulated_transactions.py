"""Cross-shard transactions in the simulation of `simulated_groups.py`.

Database 0 is spread. The key "two" is in group 2, "three" in group 3, and all others in group 1.
"""

from raftkv.commands.command import Kind
from raftkv.commands.keys import hash_slot
from raftkv.machine.internal_commands import exec_command, watch_command
from raftkv.sharding.state import shard_state
from tests.simulation.directing import PATIENT
from tests.simulator.history import Operation
from tests.simulator.simulation import Simulation
from tests.support.simulated_groups import (
    ask,
    grouped,
    move,
    send,
    step_until,
)

BOTH = "MSET one 1 two 1"


def slot_of(key: str):
    return ((hash_slot(key.encode()),) * 2,)


def spread(groups: int = 2, raft=PATIENT, **options) -> Simulation:
    simulation = grouped(raft, groups=groups, added=groups, **options)
    for group, key in list(enumerate(("two", "three"), 2))[: groups - 1]:
        move(simulation, 0, group, slot_of(key))
    simulation.wait_for_groups()
    return simulation


def multi(*lines: str, watched=()) -> list[bytes]:
    return exec_command([line.encode().split() for line in lines], {}, list(watched))


def watch(simulation: Simulation, *keys: bytes) -> list:
    return [(0, key, stamp) for key, stamp in zip(keys, ask(simulation, 2, 0, watch_command([*keys])), strict=True)]


def prepared(simulation: Simulation, command=BOTH, for_ms: int = 100) -> Operation:
    """Member 2 sends a command. Group 1 has locked its keys, and `Decide` is late."""
    simulation.network.delay(2, 4, for_ms * 1000)
    operation = send(simulation, 2, 0, command)
    step_until(simulation, lambda: shard_state(simulation.members[2].replica.system_machine).transactions.prepared)
    return operation


def decided(simulation: Simulation, for_ms: int = 100) -> Operation:
    """Member 2 sends BOTH. Group 2 has executed its branch, and the reply is late."""
    simulation.network.delay(4, 2, for_ms * 1000)
    operation = send(simulation, 2, 0, BOTH)
    step_until(simulation, lambda: simulation.across.decided)
    return operation


def read(simulation: Simulation, command, at: int = 5):
    return ask(simulation, at, 0, command, Kind.READ)
