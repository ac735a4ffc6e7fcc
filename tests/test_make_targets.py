"""Every check is run by a make target. pytest finds the tests, so this is about the programs in tests/."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.simulator.scenario import (
    BACKLOG_SEEDS,
    FOLLOWER_COMMIT_SEEDS,
    REPLACEMENT_SEEDS,
    SUBSCRIBER_SEEDS,
    UNDO_SEEDS,
    WORKLOAD_SEEDS,
    draw_scenario,
)

ROOT = Path(__file__).parents[1]
MAKEFILE = (ROOT / "Makefile").read_text("utf-8")

NO_CHECKS = {
    "tests.redis_machine.placement_player": "test_placement_against_release.py runs it with a release",
    "tests.redis_machine.release_player": "test_against_releases.py runs it with each release",
    "tests.lua.json_player": "test_json_against_release.py runs it with a release",
    "tests.dashboard_pictures": "takes the manual's pictures",
    "tests.integration.old_data": "writes a release's fixtures",
    "tests.integration.old_extensions": "writes a release's fixtures",
    "tests.integration.old_groups": "writes a release's fixtures",
    "tests.integration.old_replays": "writes a release's fixtures",
    "tests.integration.old_volume": "writes a release's fixtures",
    "tests.cli.redis_server.data.faulty": "a child process of tests",
    "tests.cli.redis_server.data.small_disks": "a child process of tests",
    "tests.integration.killed_at": "a child process of tests",
    "tests.redis_machine.both_forms": "a child process of tests",
    "tests.documents.test_limits": "a child process of tests",
    "tests.search.commands.test_limits": "a child process of tests",
}
"""Neither are the programs in tests/support/."""


def programs() -> set[str]:
    found = set()
    for path in (ROOT / "tests").rglob("*.py"):
        if path.stem == "__main__" or "\nif __name__ ==" in path.read_text("utf-8"):
            module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
            found.add(module.removesuffix(".__main__"))
    return {module for module in found if not module.startswith("tests.support.")}


def modules_run_by_make() -> set[str]:
    recipes = "\n".join(re.findall(r"(?m)^\t.*", MAKEFILE))
    scripts = [(ROOT / name).read_text("utf-8") for name in re.findall(r"\.ci/[\w-]+", recipes)]
    return set(re.findall(r"\btests(?:\.\w+)+", "\n".join([recipes, *scripts])))


def test_every_check_has_a_make_target() -> None:
    assert programs() - modules_run_by_make() == set(NO_CHECKS), "add the program to a target, or to NO_CHECKS"


@pytest.mark.slow
@pytest.mark.parametrize("jobs", ["1", "2"])
def test_a_program_that_fails_hides_no_other(jobs: str) -> None:
    command = [str(ROOT / ".ci/run-each"), jobs, sys.executable, "no_such_module 7", "calendar 1999 1"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.splitlines()[-1]) == (1, "failed: python -m no_such_module 7")
    assert "January 1999" in done.stdout


def test_sim_long_has_sharded_clusters_by_default() -> None:
    [first] = re.findall(r"(?m)^sim-long: SEED = (\d+)", MAKEFILE)
    assert {draw_scenario(int(first) + offset).groups for offset in range(16)} == {1, 2, 4}


def test_sim_long_draws_from_each_special_range_for_any_seed() -> None:
    mapped = re.findall(r"--seed \$\$\(\((\d+) \+ \$\(SEED\) % (\d+)\)\)", MAKEFILE)
    ranges = WORKLOAD_SEEDS, BACKLOG_SEEDS, FOLLOWER_COMMIT_SEEDS, REPLACEMENT_SEEDS, UNDO_SEEDS, SUBSCRIBER_SEEDS
    for (first, count), seeds in zip(mapped, ranges, strict=True):
        assert int(first) in seeds
        assert int(first) + int(count) in seeds
