"""Executing effects: sync and async, failing and hanging, never more at a time than allowed."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from raftkv.group.parts.effects import Due
from raftkv.machine.interface import Effect
from raftkv.runtime.effect_runner import EffectRunner, EffectStats
from raftkv.runtime.logs import library_log
from raftkv.settings import EffectSettings as Settings


class Scene:
    """`run` is what the machine does with an effect."""

    def __init__(self, run: Callable[[Effect, str], Any], **settings: int) -> None:
        self.ended: list[tuple[str, bool]] = []
        self.due: list[Due] = []
        self.leading = True
        self.wakes = 0
        machine = SimpleNamespace(run_effect=run)
        desk = SimpleNamespace(
            take_due=self._take, leading=True, leadership=1, on_ended=lambda *ended: self.ended.append(ended)
        )
        self.desk = desk
        replica: Any = SimpleNamespace(machine=machine, effects=desk)
        self.effects = EffectRunner(replica, Settings(**settings), EffectStats(), Random(1), self._wake, library_log(1))

    def _wake(self) -> None:
        self.wakes += 1

    def _take(self) -> list[Due]:
        due, self.due = self.due, []
        return due

    async def execute(self, *names: str, durable: bool = False, within_s: float = 1.0) -> list[tuple[str, bool]]:
        """Run these effects for a limited time. Returns those that ended, and whether each succeeded."""
        self.due = [Due(name, Effect(name=name, durable=durable)) for name in names]
        with trio.move_on_after(within_s):
            self.effects.on_input()
            await self.effects.run()
        return self.ended


async def test_plain_functions_and_coroutines(autojump_clock: trio.testing.MockClock) -> None:
    done = []

    def run(effect: Effect, effect_id: str) -> Any:
        async def later() -> None:
            await trio.testing.wait_all_tasks_blocked()
            done.append(effect_id)

        if effect.name == "later":
            return later()
        done.append(effect_id)
        return "what it returns does not matter"

    scene = Scene(run)
    assert await scene.execute("later", "now") == [("now", True), ("later", True)]
    assert done == ["now", "later"]
    assert scene.wakes == 2
    assert scene.effects.stats.run == 2


async def test_an_exception_in_an_effect_does_not_disturb_others(autojump_clock: trio.testing.MockClock) -> None:
    def run(effect: Effect, effect_id: str) -> None:
        if effect.name == "bad":
            raise ZeroDivisionError

    scene = Scene(run)
    assert sorted(await scene.execute("bad", "good")) == [("bad", False), ("good", True)]
    assert (scene.effects.stats.run, scene.effects.stats.failed) == (1, 1)


async def test_a_durable_one_is_tried_again_ever_more_seldom(autojump_clock: trio.testing.MockClock) -> None:
    tried: list[float] = []

    def run(effect: Effect, effect_id: str) -> None:
        tried.append(trio.current_time())
        if len(tried) < 6:
            raise OSError("not yet")

    scene = Scene(run, retry_ms_min=100, retry_ms_max=400)
    assert await scene.execute("mail", durable=True, within_s=60) == [("mail", False)] * 5 + [("mail", True)]
    waits = [later - earlier for earlier, later in itertools.pairwise(tried)]
    for wait, about in zip(waits, [0.1, 0.2, 0.4, 0.4, 0.4], strict=True):
        assert about / 2 <= wait <= about * 1.5


async def test_a_member_that_no_longer_leads_stops_retrying(autojump_clock: trio.testing.MockClock) -> None:
    tried = []

    def run(effect: Effect, effect_id: str) -> None:
        tried.append(effect_id)
        scene.desk.leading = False
        scene.effects.on_input()
        raise OSError("not yet")

    scene = Scene(run)
    await scene.execute("mail", durable=True, within_s=3600)
    assert tried == ["mail"]


@pytest.mark.parametrize("most", [1, 3])
async def test_no_more_at_a_time_than_allowed(most: int, autojump_clock: trio.testing.MockClock) -> None:
    running: list[int] = [0, 0]

    async def run(effect: Effect, effect_id: str) -> None:
        running[0] += 1
        running[1] = max(running)
        await trio.testing.wait_all_tasks_blocked()
        running[0] -= 1

    scene = Scene(run, concurrent_max=most)
    assert len(await scene.execute(*map(str, range(10)))) == 10
    assert running == [0, most]


async def test_too_many_plain_ones_are_dropped_and_counted(autojump_clock: trio.testing.MockClock) -> None:
    async def run(effect: Effect, effect_id: str) -> None:
        await trio.testing.wait_all_tasks_blocked()

    scene = Scene(run, waiting_max=2)
    ended = await scene.execute("a", "b", "c")
    assert ended[0] == ("c", False), "whose reply waits for it must not wait for ever"
    assert sorted(ended[1:]) == [("a", True), ("b", True)]
    assert scene.effects.stats.dropped == 1


@pytest.mark.parametrize("durable", [False, True])
async def test_an_effect_that_hangs_is_cancelled_and_counts_as_failed(
    durable: bool, autojump_clock: trio.testing.MockClock
) -> None:
    begun = []

    async def run(effect: Effect, effect_id: str) -> None:
        begun.append(trio.current_time())
        await trio.sleep_forever()

    scene = Scene(run, timeout_ms=1000, retry_ms_min=1000, retry_ms_max=1000, concurrent_max=1)
    ended = await scene.execute("slow", durable=durable, within_s=5)
    assert ended[0] == ("slow", False)
    assert len(begun) > 1 if durable else len(begun) == 1
    assert scene.effects.stats.failed == len(ended)


async def test_a_deposed_leader_begins_no_plain_effect_any_more(autojump_clock: trio.testing.MockClock) -> None:
    """Those that waited for a place: the next leader's clients have moved on, and nobody expects them."""
    begun = []

    async def run(effect: Effect, effect_id: str) -> None:
        begun.append(effect_id)
        scene.desk.leading, scene.desk.leadership = False, 2
        await trio.testing.wait_all_tasks_blocked()

    scene = Scene(run, concurrent_max=1)
    ended = dict(await scene.execute("a", "b", "c"))
    assert len(begun) == 1
    assert ended == {name: name in begun for name in ("a", "b", "c")}
    assert scene.effects.stats.dropped == 2
