"""Random runs with several groups, and what further groups cost in messages."""

from collections import Counter
from itertools import product

import pytest

from raftkv.commands.command import Kind
from raftkv.raft.settings import RaftSettings
from raftkv.replica.settings import GroupSettings
from tests.simulator.member import Observer
from tests.simulator.scenario import AUTO_SEEDS_FROM, Scenario, draw_scenario
from tests.simulator.simulation import Simulation, run
from tests.support.tiers import deep

WINDOW_MS = 2000
BY_THE_CLOCK = {"Health", "empty GroupOutcome"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("groups", "seed"),
    [
        *product([2], range(1, 9)),
        *product([4], range(1, 3)),
        *(deep(2, seed) for seed in range(9, 17)),
        *(deep(4, seed) for seed in range(3, 9)),
        deep(16, 1),
    ],
)
def test_seed(groups: int, seed: int) -> None:
    assert run(seed, groups).operations["ok"] > 0


@pytest.mark.long
def test_seed_that_has_failed() -> None:
    """tests/frontend/test_acl_retries.py has the directed test."""
    assert run(2027010101713, 2).operations["ok"] > 0


def test_only_high_seeds_have_several_groups_by_themselves() -> None:
    assert {draw_scenario(seed).groups for seed in range(32)} == {1}
    assert {draw_scenario(AUTO_SEEDS_FROM + seed).groups for seed in range(16)} == {1, 2, 4}


class Messages(Observer):
    def __init__(self) -> None:
        self.sent = Counter()

    def on_send(self, member, peer, message) -> None:
        name = type(message).__name__
        self.sent[
            "empty GroupOutcome" if name == "GroupOutcome" and not (message.replies or message.served) else name
        ] += 1


def count_messages(groups: int) -> tuple[float, float]:
    """Return the messages for each entry of clients that ask the owner's leader, and those of an idle member in a
    second. Liveness heartbeats are not counted."""
    raft = RaftSettings(election_timeout_ms_min=2000, election_timeout_ms_max=4000, heartbeat_interval_ms=500)
    settings = GroupSettings(raft=raft, verify_interval_ms=0)
    scenario = Scenario(
        groups=groups, tick_ms=50, replica=settings, delay_us=(500, 500), sync_us=(500, 500), frames=False
    )
    simulation, messages = Simulation(scenario), Messages()
    for group in simulation.groups.values():
        group.observers.append(messages)
    simulation.start()
    simulation.run_for(20)
    leaders = {number: simulation.members[3 * number - 2] for number in simulation.groups}
    for leader in leaders.values():
        leader.campaign()
    simulation.run_for(100)
    simulation.set_up_groups(groups)
    simulation.run_for(WINDOW_MS)

    def window() -> tuple[Counter, int]:
        before = sum(len(group.observed.committed) for group in simulation.groups.values())
        messages.sent.clear()
        simulation.run_for(WINDOW_MS)
        return messages.sent.copy(), sum(len(group.observed.committed) for group in simulation.groups.values()) - before

    idle, _ = window()
    for database in range(min(groups, 8)):
        leader = leaders[simulation.between.owners_of(database)[0]]
        for at_ms in range(0, WINDOW_MS - 100, 50):
            write = (leader, Kind.WRITE, [[b"INCR", b"n"]], lambda _: None, database)
            simulation.schedule.after(at_ms * 1000, simulation.clients.ask, *write)
    busy, entries = window()
    print(f"{groups} groups, {entries} entries: {dict(busy)}, idle: {dict(idle)}")
    assert busy.pop("KnownMoment", 0) <= sum(busy[name] for name in BY_THE_CLOCK), "it only goes before these"
    caused = sum(busy[name] - idle[name] for name in busy.keys() - BY_THE_CLOCK)
    return caused / entries, idle.total() / len(simulation.members) * 1000 / WINDOW_MS


@pytest.mark.long
@pytest.mark.parametrize("groups", [4, deep(16), deep(64)])
def test_an_entry_costs_the_same_messages_with_more_groups(groups: int) -> None:
    (one, _), (several, idle) = count_messages(1), count_messages(groups)
    print(f"{several:.2f} messages for each entry ({one:.2f} with one group), {idle:.0f} for each member and second")
    assert several == pytest.approx(one, rel=0.02)
