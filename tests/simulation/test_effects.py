"""Effects of a state machine, while members crash and leaders change. A durable effect of a committed entry is
executed at least once, any other effect at most once."""

from collections import Counter

import pytest

from raftkv.commands.replies import Reply
from raftkv.machine.interface import Context, Effect
from raftkv.redis.machine import RedisMachine
from raftkv.replica.parts.effects import Due, Effects
from tests.simulator.failure import SimulationFailed
from tests.simulator.scenario import draw_scenario
from tests.simulator.simulation import Simulation

pytestmark = pytest.mark.slow

SEEDS = [seed for seed in range(1, 40) if draw_scenario(seed).machine == "redis"][:8]
NAMES = frozenset({b"append", b"set", b"incr"})


class World:
    """Runs a simulation, and records which effects were requested and which were executed."""

    def __init__(self, seed: int) -> None:
        self.wanted: dict[str, bool] = {}
        """Name of each effect of a committed entry -> whether it is durable."""
        self.executed: Counter[str] = Counter()
        self.ids: dict[str, str] = {}
        world = self

        class Machine(RedisMachine):
            def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
                for position, argv in enumerate(commands):
                    if argv and argv[0].lower() in NAMES:
                        durable = (context.index + position) % 2 == 0
                        name = f"{context.index}.{len(context.effects)}"
                        world.wanted[name] = durable
                        context.add_effect(position, Effect(name=name, durable=durable, before_reply=position == 0))
                return super().handle_write(context, commands)

        scenario = draw_scenario(seed)
        self.simulation = Simulation(scenario, Machine)
        self.chance = self.simulation.random
        for member in self.simulation.members.values():
            member.execute_effect = self.execute

    def execute(self, due: Due) -> bool:
        self.executed[due.effect.name] += 1
        assert self.ids.setdefault(due.effect.name, due.id) == due.id
        return self.chance.random() < 0.7

    def run(self) -> None:
        self.simulation.run()
        for member in self.simulation.members.values():
            member.execute_effect = lambda due: self.execute(due) or True
        self.simulation.run_until(self.all_is_done, 20_000, "executing what is in the outbox")
        for effect_id, durable in self.wanted.items():
            count = self.executed[effect_id]
            assert count >= 1 if durable else count <= 1, f"{effect_id} (durable: {durable}) executed {count} times"

    def all_is_done(self) -> bool:
        # Removed members get no more entries.
        replicas = [member.replica for member in self.simulation.present_members()]
        return all(replica is not None and not replica.system_machine.outbox.waiting for replica in replicas)


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS)
def test_durable_effects_happen_at_least_once_and_others_at_most_once(seed: int) -> None:
    World(seed).run()


@pytest.mark.long
def test_the_runs_are_not_empty() -> None:
    """If no effects were executed, the tests above would prove nothing."""
    world = World(SEEDS[0])
    world.run()
    plain = {effect_id for effect_id, durable in world.wanted.items() if not durable}
    assert len(plain) > 20
    assert sum(world.executed[effect_id] for effect_id in plain) > len(plain) / 2
    assert any(world.executed[effect_id] > 1 for effect_id in world.wanted.keys() - plain), (
        "the runs must contain repeated effects"
    )


def is_broken(seed: int) -> bool:
    try:
        World(seed).run()
    except AssertionError as failure:
        if isinstance(failure, SimulationFailed) and failure.rule == "no exception":
            raise  # the mutant does not fit the code
        return True
    return False


@pytest.mark.long
def test_a_leader_that_forgets_the_outbox_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    on_leading = Effects._on_leading

    def forgetful(self: Effects, leading: bool) -> None:
        waiting, self._outbox.waiting = self._outbox.waiting, {}
        on_leading(self, leading)
        self._outbox.waiting = waiting

    monkeypatch.setattr(Effects, "_on_leading", forgetful)
    assert any(map(is_broken, SEEDS))


def test_effects_that_every_member_execute_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    take = Effects._take

    def eager(self: Effects, context: Context, *, is_own: bool) -> dict[int, list[str]]:
        self._led_term = context.term
        return take(self, context, is_own=True)

    monkeypatch.setattr(Effects, "_take", eager)
    assert any(map(is_broken, SEEDS))
