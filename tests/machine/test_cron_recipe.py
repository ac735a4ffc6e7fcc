"""The guide's daily job runs at 09:00 UTC."""

import re
import textwrap
from pathlib import Path

import pytest

import raftkv
from raftkv.testing import Harness

HOUR_MS = 3_600_000
GUIDE = (Path(__file__).parents[2] / "docs/guides/state-machines.md").read_text("utf-8")
NAMES = {"raftkv": raftkv, "__name__": __name__}
exec(re.search(r"class Reports.*?(?=```)", GUIDE, re.DOTALL)[0], NAMES)
MIGRATION = re.search(r"version = 2\n\n@raftkv.migrate.*?(?=```)", GUIDE, re.DOTALL)[0]
exec(f"class Added(Reports):\n{textwrap.indent(MIGRATION, '    ')}", NAMES)
Reports = NAMES["Reports"]


class WithoutJob(raftkv.Machine):
    reports: int = 0

    @raftkv.write
    def touch(self) -> None: ...


class WithJob(NAMES["Added"], WithoutJob):
    name = WithoutJob.name

    def setup(self): ...


@pytest.mark.slow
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


@pytest.mark.slow
@pytest.mark.parametrize("first", ["WithoutJob", "WithJob"])
def test_a_migration_starts_it_on_existing_and_on_new_data(make_cluster, first):
    cluster = make_cluster(voters=1, machine=f"{__name__}:{first}")
    cluster.connect().ask("TOUCH")
    cluster._flags["machine"] = f"{__name__}:WithJob"
    cluster.restart(1)
    cluster.advance(3000)
    assert cluster.replicas[1].machine.next_date_ms % (24 * HOUR_MS) == 9 * HOUR_MS


@pytest.mark.long
@pytest.mark.parametrize("error_days", [365, -365])
def test_it_runs_again_soon_after_a_wrong_date(make_cluster, monkeypatch, error_days):
    monkeypatch.setattr(Reports, "DAY_MS", 3000)
    cluster = make_cluster(voters=1, machine=f"{__name__}:Reports")
    machine = cluster.replicas[1].machine
    for days in (20_000, 20_000 + error_days, 20_000):
        cluster.wall_ahead_ms[1] = days * 24 * HOUR_MS
        cluster.advance(7000)
    reports = machine.reports
    cluster.advance(6000)
    assert machine.reports == reports + 2
