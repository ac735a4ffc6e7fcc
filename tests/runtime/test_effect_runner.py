"""Executing effects: sync and async, failing and hanging, never more at a time than allowed."""

import asyncio
import itertools
import re
from collections.abc import Callable
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from raftkv.machine.interface import Effect
from raftkv.replica.parts.effects import Due
from raftkv.runtime.effects import offloading
from raftkv.runtime.effects.effect_runner import EffectRunner, EffectStats
from raftkv.runtime.reporting.logs import library_log
from raftkv.settings import EffectSettings as Settings
from tests.support.billing import take


class Scene:
    """`run` is what the machine does with an effect."""

    def __init__(self, run: Callable[[Effect, str], Any], **settings: int) -> None:
        self.ended: list[tuple[str, bool]] = []
        self.due: list[Due] = []
        self.leading = True
        self.wakes = 0
        self._numbers = itertools.count()
        machine = SimpleNamespace(run_effect=run)
        desk = SimpleNamespace(
            take_due=self._take,
            take_discarded=list,
            leading=True,
            leadership=1,
            unrecorded=0,
            on_ended=lambda *ended: self.ended.append(ended) or True,
        )
        self.desk = desk
        replica: Any = SimpleNamespace(machine=machine, effects=desk)
        self.effects = EffectRunner(replica, Settings(**settings), EffectStats(), Random(1), self._wake, library_log(1))

    def _wake(self) -> None:
        self.wakes += 1

    def _take(self) -> list[Due]:
        due, self.due = self.due, []
        return due

    def add(self, name: str, count: int = 1, *, durable: bool = True, is_late: bool = False) -> None:
        """`name` may have a placeholder for the effect's number."""
        for number in itertools.islice(self._numbers, count):
            self.due.append(Due(str(number), Effect(name=name.format(number), durable=durable), is_late))
        self.effects.on_input()

    async def execute(self, *names: str, durable: bool = False, within_s: float = 1.0) -> list[tuple[str, bool]]:
        """Run these effects for a limited time. Returns those that ended, and whether each succeeded."""
        self.due += [Due(name, Effect(name=name, durable=durable)) for name in names]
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
        scene.desk.leading, scene.desk.leadership = False, 2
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
        scene.effects.on_input()
        await trio.testing.wait_all_tasks_blocked()

    scene = Scene(run, concurrent_max=1)
    ended = dict(await scene.execute("a", "b", "c"))
    assert len(begun) == 1
    assert ended == {name: name in begun for name in ("a", "b", "c")}
    assert scene.effects.stats.dropped == 2


# ---- outages


async def test_a_receiver_that_hangs_leaves_slots_to_the_others(autojump_clock, nursery):
    begun = []

    async def run(effect, effect_id):
        begun.append(effect.name)
        await take(100 if effect.name == "hangs" else 0.1)

    scene = Scene(run)
    nursery.start_soon(scene.effects.run)
    scene.add("hangs", 200)
    await take(1)
    scene.add("healthy", 100)
    await take(1)
    assert (begun.count("hangs"), scene.effects.stats.run) == (192, 100)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "per_s", "lines"), [("mail", 20, 3), ("mail {}", 60, 20)])
async def test_an_outage_has_few_retries_and_log_lines_and_ends_quickly(
    name, per_s, lines, autojump_clock, nursery, caplog
):
    async def run(effect, effect_id):
        if trio.current_time() < 20:
            raise ConnectionRefusedError
        await take(0.01)

    scene = Scene(run)
    stats = scene.effects.stats
    nursery.start_soon(scene.effects.run)
    scene.add(name, 1000)
    await take(0.01)
    assert stats.failed == 1000, "first attempts have no limit"
    await take(19.9)
    assert 19 * per_s <= stats.failed - 1000 <= 20 * per_s
    backlog, _ = next(iter(stats.failing.values()))
    assert (backlog.count, backlog.last_error) == (1000 if name == "mail" else 1, "ConnectionRefusedError")
    await take(1.5)
    assert (stats.run, stats.failing, scene.effects._queues._backlogs) == (1000, {}, {})
    assert len(caplog.records) <= lines
    assert sum(map(int, re.findall(r"count=(\d+)", caplog.text))) == stats.failed


async def test_first_attempts_and_retries_take_turns(autojump_clock):
    tried = []

    async def run(effect, effect_id):
        tried.append(effect_id)
        await take(1)
        raise TimeoutError

    scene = Scene(run, concurrent_max=1)
    scene.add("mail", 100)
    await scene.execute(within_s=39.5)
    assert len(tried) == 40
    assert 18 <= len(set(tried)) <= 22


async def test_the_longest_queue_drops_its_newest(autojump_clock):
    scene = Scene(lambda *_: None, waiting_max=10)
    scene.add("slow", 10, durable=False)
    scene.add("other {}", 3, durable=False)
    assert [effect_id for effect_id, well in await scene.execute() if not well] == ["9", "8", "7"]


# ---- mistakes


@pytest.mark.parametrize("kind", [asyncio.CancelledError, SystemExit, GeneratorExit, StopIteration])
@pytest.mark.parametrize("place", ["function", "coroutine", "nursery"])
async def test_any_exception_is_a_failure_of_its_effect(kind, place, autojump_clock):
    def function(*_):
        raise kind

    async def coroutine(*_):
        raise kind

    async def nursery(*_):
        async with trio.open_nursery() as tasks:
            tasks.start_soon(coroutine)

    assert await Scene(locals()[place]).execute("mail") == [("mail", False)]


async def test_ctrl_c_in_an_effect_reaches_the_program(autojump_clock):
    def run(*_):
        raise BaseExceptionGroup("", [ValueError(), KeyboardInterrupt()])

    with pytest.raises(BaseExceptionGroup) as raised:
        await Scene(run).execute("mail")
    assert raised.group_contains(KeyboardInterrupt)


@pytest.mark.parametrize("seconds", [0, 1])
async def test_the_log_says_that_effects_run_under_trio(seconds, autojump_clock, caplog):
    of_asyncio = asyncio.sleep
    assert await Scene(lambda *_: of_asyncio(seconds)).execute("mail") == [("mail", False)]
    assert "Effects run under trio" in caplog.text


@pytest.mark.parametrize("is_async", [False, True])
async def test_there_is_a_pause_after_each_effect_that_blocks(is_async, autojump_clock, caplog):
    begun = []

    def run(*_):
        begun.append(trio.current_time())
        autojump_clock.jump(0.3)

    async def run_async(*_):
        run()

    scene = Scene(run_async if is_async else run)
    scene.add("mail", 100)
    await scene.execute(within_s=60)
    assert len(begun) == scene.effects.stats.run == 100
    assert min(later - earlier for earlier, later in itertools.pairwise(begun)) > 0.35
    assert caplog.text.count("effect_blocks") == 1


# ---- pauses and stops


async def test_a_paused_member_starts_nothing_and_holds_no_reply(autojump_clock):
    scene = Scene(lambda *_: None, paused=True)
    scene.add("bill")
    assert await scene.execute("mail") == [("0", False), ("mail", False)]
    assert scene.effects.stats == EffectStats(dropped=1)


async def test_a_stop_waits_for_the_running_and_the_plain_effects(autojump_clock, nursery):
    scene = Scene(lambda *_: take(1), concurrent_max=1)
    runner = scene.effects
    nursery.start_soon(runner.run)
    scene.add("bill", 2)
    scene.add("mail", durable=False)
    await take(0.5)
    runner.begin_draining()
    scene.add("bill")
    scene.add("mail", 2, durable=False)
    await take(1)
    assert not runner.may_hand_over
    await take(1)
    assert runner.may_hand_over
    scene.desk.leadership += 1
    scene.add("mail", 3, durable=False, is_late=True)
    await take(3)
    runner.cancel_all()
    await take(10)
    assert [effect_id for effect_id, well in scene.ended if well] == ["0", "2", "4", "5", "6"]
    assert (runner.stats.dropped, runner.has_plain) == (2, False)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
async def test_each_plain_effect_ends_once_whatever_happens(seed, autojump_clock, nursery):
    chance, begun = Random(seed), []

    async def run(effect, effect_id):
        begun.extend([] if effect.durable else [effect_id])
        autojump_clock.jump(chance.choice([0, 0, 0, 0.06]))
        await take(chance.choice([0, 0.1, 2]))
        if effect.durable and chance.random() < 0.5:
            raise OSError

    scene = Scene(run, concurrent_max=chance.choice([1, 8]), waiting_max=10)
    runner, plain_ids = scene.effects, []
    nursery.start_soon(runner.run)
    for step in range(60):
        scene.desk.leadership += chance.random() < 0.1
        durable = chance.random() < 0.5
        scene.add(chance.choice(["a", "b", "{}"]), 3, durable=durable, is_late=not durable and chance.random() < 0.1)
        plain_ids += [] if durable else map(str, range(3 * step, 3 * step + 3))
        await take(chance.choice([0, 0, 0.2]))
        if step == 50:
            runner.begin_draining()
    runner.cancel_all()
    await take(10)
    ended = [(effect_id, well) for effect_id, well in scene.ended if effect_id in plain_ids]
    assert sorted(effect_id for effect_id, _ in ended) == sorted(plain_ids)
    assert runner.stats.dropped == sum(not well for _, well in ended)
    assert len(begun) == len(set(begun))
    assert not runner._queues._backlogs
    assert runner.may_hand_over


async def test_each_attempt_gets_its_own_arguments(autojump_clock):
    sent = []

    def run(effect, effect_id):
        effect.arguments[0]["cents"].append(490)
        sent.append(sum(effect.arguments[0]["cents"]))
        if len(sent) < 3:
            raise OSError

    scene, invoice = Scene(run), {"cents": [1000]}
    scene.due.append(Due("1", Effect(name="bill", arguments=(invoice,), durable=True)))
    await scene.execute(within_s=60)
    assert (sent, invoice) == ([1490] * 3, {"cents": [1000]})


@pytest.mark.parametrize("calls", [1, 3])
async def test_the_wait_for_a_thread_to_start_does_not_count_towards_the_timeout(calls, autojump_clock, monkeypatch):
    began_s = []

    async def hanging_thread(*_, **__):
        began_s.append(trio.current_time())
        await trio.sleep_forever()

    async def delay_next_start():
        async with offloading._starts.limiter:
            await trio.sleep(100)

    async def run(effect, effect_id):
        await trio.sleep(2)
        async with trio.open_nursery() as nursery:
            for step in [delay_next_start, lambda: offloading.offload(print)] * calls:
                nursery.start_soon(step)
                await trio.testing.wait_all_tasks_blocked()

    monkeypatch.setattr(trio.to_thread, "run_sync", hanging_thread)
    scene = Scene(run, timeout_ms=5000)
    scene.desk.on_ended = lambda _, well: scene.ended.append((trio.current_time(), well))
    assert await scene.execute("mail", within_s=1000) == [(100 * calls + 5, False)]
    assert began_s == [102, 202, 302][:calls]


@pytest.mark.parametrize("is_discarded", [True, False])
async def test_a_discard_or_a_stop_ends_the_wait_for_a_thread_to_start(is_discarded, autojump_clock, nursery):
    scene, starts = Scene(lambda *_: offloading.offload(print)), offloading._starts.limiter
    nursery.start_soon(scene.effects.run)
    async with starts:
        scene.add("mail")
        await trio.sleep(100)
        assert (starts.statistics().tasks_waiting, scene.effects.stats.failed) == (1, 0)
        if is_discarded:
            scene.desk.take_discarded = lambda: ["0"]
            scene.effects.on_input()
        else:
            scene.effects.cancel_all()
        await trio.testing.wait_all_tasks_blocked()
        assert (starts.statistics().tasks_waiting, scene.effects.unfinished_durable) == (0, 0)
