"""Random programs have the same results on our engine and on redis-server. `programs.py` compares more of them. They
also take the same steps as in released versions."""

from collections.abc import Callable
from typing import Any

import pytest

from raftkv.lua import coroutines
from raftkv.lua.engine import Engine
from raftkv.lua.values import RULES, RULES_OF_VERSION_10, Rules, Runtime
from tests.lua import library_programs
from tests.lua.programs import STEPS, differences, generate, run

pytestmark = pytest.mark.long

STEPS_OF_PROGRAMS = {
    RULES_OF_VERSION_10: ([333, 221, 75, 63, 104, 400, 90, 2245, 53, 66], 40402),
    RULES: ([331, 221, 74, 66, 110, 397, 91, 2259, 62, 76], 40764),
}
"""Rules -> the steps of the first ten programs, and those of a hundred together."""


@pytest.mark.parametrize("rules", STEPS_OF_PROGRAMS, ids=["8", "11"])
def test_programs_take_the_same_steps_as_ever(rules: Rules) -> None:
    """Members of two versions run side by side during an upgrade, and must end a script at the same place. So no figure
    here may change."""
    engine = Engine({}, Runtime())
    taken = []
    for seed in range(100):
        run(engine, generate(seed), rules)
        taken.append(STEPS - engine.runtime.steps_left())
    assert (taken[:10], sum(taken)) == STEPS_OF_PROGRAMS[rules]


@pytest.mark.redis
def test_random_programs(redis_eval: Callable[..., Any]) -> None:
    assert [*differences(redis_eval, range(150))] == []


@pytest.mark.redis
def test_random_programs_with_all_libraries(redis_eval: Callable[..., Any]) -> None:
    assert [*differences(redis_eval, range(8), library_programs.generate)] == []


@pytest.mark.redis
def test_the_comparison_finds_a_fault(redis_eval: Callable[..., Any], monkeypatch: pytest.MonkeyPatch) -> None:
    """Here, a coroutine gets only the first value of `resume`."""
    resume = coroutines._resume
    monkeypatch.setattr(
        coroutines, "_resume", lambda runtime, it, values, suspend: resume(runtime, it, values[:1], suspend)
    )
    assert any(differences(redis_eval, range(8), library_programs.generate))
