"""The same seed always gives the same run, also in another process with other hash values."""

import os
import subprocess
import sys

import pytest

from tests.simulation.runs import first_run
from tests.simulator.simulation import run

pytestmark = pytest.mark.long

PROGRAM = "import sys; from tests.simulator.simulation import run; print(run(int(sys.argv[1])).digest)"


@pytest.mark.parametrize("seed", [1, 2, 5])
def test_a_run_repeats_itself(seed: int) -> None:
    assert run(seed) == first_run(seed)


@pytest.mark.parametrize("salt", ["0", "12345"])
def test_a_run_repeats_itself_in_another_process(salt: str) -> None:
    output = subprocess.run(
        [sys.executable, "-c", PROGRAM, "3"],
        env={**os.environ, "PYTHONHASHSEED": salt},
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    assert output.strip() == first_run(3).digest


def test_different_seeds_give_different_runs() -> None:
    assert len({first_run(seed).digest for seed in range(1, 6)}) == 5
