"""A simulation with several groups, in which the test decides everything.

Members 1 to 3 are group 1, which has databases 0 and 2. Members 4 to 6 are group 2, which has database 1. Members 1 and
4 lead.
"""

from raftkv.commands.command import Kind
from raftkv.commands.slots import ALL_SLOTS
from raftkv.replica.events import ClientServed, WaitEnded
from raftkv.replica.settings import GroupSettings, MoveLimits
from raftkv.replica.system.sessions import SessionLimits
from raftkv.sharding.entries import BeginMove, groups_command
from tests.simulation.directing import PATIENT, elect
from tests.simulator.history import Operation
from tests.simulator.scenario import Scenario
from tests.simulator.simulation import Simulation


def grouped(
    raft=PATIENT,
    *,
    groups: int = 2,
    added: int = 2,
    moves: MoveLimits | None = None,
    ahead_ms: int = 0,
    spares: int = 0,
    request_timeout_ms: int = 600,
) -> Simulation:
    """`ahead_ms`: how far the clocks of group 2 are ahead."""
    settings = GroupSettings(
        raft=raft,
        request_timeout_ms=request_timeout_ms,
        no_leader_wait_ms=600,
        stall_ms_max=100,
        proposals_inflight_max=5,
        sessions=SessionLimits(sessions_max=2),
        moves=moves or MoveLimits(),
    )
    scenario = Scenario(
        groups=groups,
        spares=spares,
        replica=settings,
        delay_us=(1000, 1000),
        sync_us=(500, 500),
        client_timeout_ms=60_000,
        frames=False,
    )
    simulation = Simulation(scenario)
    for member in simulation.groups[2].observed.members.values():
        member.clock.wall_offset_ms = ahead_ms
    simulation.start()
    simulation.run_for(20)
    for group in simulation.groups.values():
        elect(simulation, min(group.observed.members))
    simulation.set_up_groups(added)
    simulation.run_for(100)
    return simulation


def send(simulation: Simulation, at: int, database, *commands, kind: Kind = Kind.WRITE, resp3=None) -> Operation:
    lines = [each.encode().split() if isinstance(each, str) else each for each in commands]
    return simulation.clients.ask(simulation.members[at], kind, lines, lambda _: None, database, resp3)


def replies(simulation: Simulation, operation: Operation, within_ms: int = 5000) -> list:
    simulation.run_until(lambda: operation.outcome is not None, within_ms, "the answer")
    return operation.replies


def ask(simulation: Simulation, at: int, database, command, kind: Kind = Kind.WRITE):
    return replies(simulation, send(simulation, at, database, command, kind=kind))[0]


def step_until(simulation: Simulation, condition) -> None:
    """Like `Simulation.run_until`, but nothing more happens once the condition holds."""
    end_us = simulation.schedule.now_us + 5_000_000
    while not condition():
        assert simulation.schedule.now_us < end_us
        simulation.schedule.run_next()


def begin_move(simulation: Simulation, database: int, target: int, slots=ALL_SLOTS, *, is_forced: bool = False) -> None:
    send(simulation, 1, 0, groups_command(BeginMove(database, target, slots, is_forced)))
    step_until(simulation, lambda: simulation.between.tables[1].move)


def end_of_move(simulation: Simulation) -> str:
    """Return why the move has stopped, or nothing."""
    simulation.run_until(lambda: not simulation.between.tables[1].move, 5000, "the move")
    return simulation.between.tables[1].ended.reason


def move(simulation: Simulation, database: int, target: int, slots=ALL_SLOTS) -> None:
    begin_move(simulation, database, target, slots)
    assert not end_of_move(simulation)


def events_at(simulation: Simulation, member: int) -> list:
    """Return a list that gets the events about waiting clients."""
    events = []
    simulation.members[member].on_event = lambda _, e: isinstance(e, ClientServed | WaitEnded) and events.append(e)
    return events


def says(reply, code: str) -> bool:
    return isinstance(reply, tuple) and reply[1].startswith(code)
