"""The short form of `emptied_disks.py`: one case for each outcome."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.integration.emptied_disks import Case, Outcome, run

pytestmark = pytest.mark.processes


@pytest.mark.parametrize(
    ("case", "outcome"),
    [
        (Case(1), Outcome.HEALS),
        (Case(2, "paused", away_s=1, timeout_ms=0), Outcome.WAITS),
        (Case(2, "down", away_s=1, timeout_ms=100), Outcome.SPLITS),
        (Case(3, timeout_ms=0), Outcome.EMPTY),
    ],
    ids=lambda value: value.name if isinstance(value, Outcome) else "",
)
def test_no_empty_cluster_takes_the_place_of_data(tmp_path: Path, case: Case, outcome: Outcome) -> None:
    assert run(case, tmp_path) is outcome
