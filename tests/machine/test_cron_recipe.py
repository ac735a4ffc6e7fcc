"""The guide's daily job runs at 09:00 UTC."""

import re
from pathlib import Path

import pytest

import raftkv
from raftkv.testing import Harness

HOUR_MS = 3_600_000
GUIDE = (Path(__file__).parents[2] / "docs/guides/state-machines.md").read_text("utf-8")
NAMES = {"raftkv": raftkv, "__name__": __name__}
exec(re.search(r"class Reports.*?(?=```)", GUIDE, re.DOTALL)[0], NAMES)
Reports = NAMES["Reports"]


@pytest.mark.parametrize(("start_h", "wait_h"), [(8, 1), (9, 24), (23, 10)])
def test_it_runs_once_a_day_and_not_at_the_start(start_h, wait_h):
    harness = Harness(machine := Reports(), time_ms=(20_000 * 24 + start_h) * HOUR_MS)
    for ms, reports in [(wait_h * HOUR_MS - 1, 0), (1, 1), (72 * HOUR_MS - 1, 3), (1, 4)]:
        harness.advance(ms=ms)
        assert machine.reports == reports


def test_a_new_cluster_starts_it_without_a_write(make_cluster):
    cluster = make_cluster(voters=1, machine=f"{__name__}:Reports")
    cluster.advance(200)
    machine = cluster.replicas[1].machine
    assert (machine.reports, machine.next_date_ms % (24 * HOUR_MS)) == (0, 9 * HOUR_MS)
