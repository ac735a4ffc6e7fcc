"""Runs in which the test decides everything: there are no random faults, and elections happen only on request."""

from collections.abc import Callable
from typing import Any

import msgspec

from raftkv.commands.command import Kind
from raftkv.machine.interface import StateMachine
from raftkv.raft.node import Node
from raftkv.raft.settings import RaftSettings
from raftkv.replica.settings import GroupSettings, SnapshotSettings
from tests.simulator.history import Operation
from tests.simulator.member import SimulatedMember
from tests.simulator.scenario import Scenario
from tests.simulator.simulation import Simulation

PATIENT = RaftSettings(election_timeout_ms_min=60_000, election_timeout_ms_max=120_000, heartbeat_interval_ms=20)
"""No member begins an election by itself."""

IMPATIENT = RaftSettings(election_timeout_ms_min=100, election_timeout_ms_max=200, heartbeat_interval_ms=20)


WITHOUT_MEMORY = msgspec.structs.replace(IMPATIENT, log_cache_bytes_max=0)
"""The log keeps the entries that are in memory. With this setting none are, so a snapshot cuts all entries that it
contains."""


def directed(
    members: int,
    raft: RaftSettings,
    *,
    request_timeout_ms: int = 5000,
    snapshots: SnapshotSettings = SnapshotSettings(),  # noqa: B008
    stall_ms_max: int = 10_000,
    waiting_clients: int = 0,
) -> Simulation:
    """Return a started cluster without faults and clients. Clients can only wait with `waiting_clients`."""
    scenario = Scenario(
        waiting_clients=waiting_clients,
        members=members,
        replica=GroupSettings(raft=raft, request_timeout_ms=request_timeout_ms, snapshots=snapshots),
        tick_ms=10,
        delay_us=(1000, 1000),
        sync_us=(500, 500),
        client_timeout_ms=60_000,
        stall_ms_max=stall_ms_max,
    )
    simulation = Simulation(scenario)
    simulation.start()
    simulation.run_for(300)
    return simulation


def restart(simulation: Simulation, *member_ids: int) -> None:
    """Restart the members, so that they remember no leader and may vote at once. Returns when they are connected
    again."""
    for member_id in member_ids:
        simulation.members[member_id].crash()
        simulation.members[member_id].start()
    simulation.run_for(400)


def elect(simulation: Simulation, member_id: int) -> SimulatedMember:
    """Let `member_id` stand for election until it leads."""
    member = simulation.members[member_id]

    def elected() -> bool:
        return member.replica is not None and member.replica.node.role.value == "leader"

    for _ in range(10):
        if not elected():
            member.campaign()
            simulation.run_for(50)
    assert elected()
    return member


def leader_of(simulation: Simulation) -> SimulatedMember:
    simulation.run_until(lambda: any(m.leads for m in simulation.members.values()), 5000, "electing a leader")
    return next(member for member in simulation.members.values() if member.leads)


def separate(simulation: Simulation, side: set[int], *, cut: bool = True) -> None:
    """Cut (or restore) all links between `side` and the other members."""
    for a in sorted(side):
        for b in sorted(simulation.members.keys() - side):
            for pair in ((a, b), (b, a)):
                (simulation.network.cut if cut else simulation.network.heal)(*pair)


class Directed(Simulation):
    """A started cluster in which member 1 leads, and `k` is `old`."""

    def __init__(self, scenario: Scenario, new_machine: Callable[[], StateMachine] | None = None) -> None:
        super().__init__(scenario, new_machine)
        self.start()
        self.run_for(300)
        self.members[1].campaign()
        self.run_until(lambda: self.members[1].leads, 1000, "the election")
        self.ask_until_done(self.members[1], Kind.WRITE, [[b"SET", b"k", b"old"]], 1000)
        self.run_for(300 + 4 * scenario.commit_us // 1000)

    def node(self, member_id: int) -> Node:
        return self.members[member_id].replica.node

    def ask(self, at: int, kind: Kind, command: str | list[bytes]) -> Operation:
        argv = command.encode().split() if isinstance(command, str) else command
        return self.clients.ask(self.members[at], kind, [argv], lambda _: None)

    def done(self, operation: Operation, within_ms: int = 8000) -> Operation:
        self.run_until(lambda: operation.outcome is not None, within_ms, "a reply")
        return operation

    def change(self, kind: type, changed: Callable[[Any], object]) -> None:
        """From now on, the network passes all messages of this kind through `changed`. None loses one."""
        send = self.network.send

        def changing(sender: int, receiver: int, message: object, link: object) -> None:
            if (message := changed(message) if isinstance(message, kind) else message) is not None:
                send(sender, receiver, message, link)

        self.network.send = changing

    def change_nothing(self) -> None:
        del self.network.send
