"""The GitHub workflows are valid, only call make targets, and publish nothing by default."""

import re
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.support.programs import provide

ROOT = Path(__file__).parents[1]
FILES = sorted(ROOT.glob(".github/workflows/*.yml"))
WORKFLOWS = {path.stem: yaml.safe_load(path.read_text("utf-8")) for path in FILES}
JOBS = {name: job for workflow in WORKFLOWS.values() for name, job in workflow["jobs"].items()}
TARGETS = set(re.findall(r"(?m)^([a-z-]+):", (ROOT / "Makefile").read_text("utf-8")))
CI_TARGETS = JOBS["linux"]["strategy"]["matrix"]["target"]


@pytest.mark.long
def test_actionlint_accepts_them():
    provide("actionlint")
    done = subprocess.run(["actionlint", *FILES], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_every_command_is_a_make_target():
    commands = [step["run"] for job in JOBS.values() for step in job.get("steps", ()) if "run" in step]
    assert "make test-deep" in commands
    for command in commands:
        program, *targets = command.replace("${{ matrix.target }}", " ".join(CI_TARGETS)).split()
        assert program == "make"
        assert set(targets) <= TARGETS


def test_ci_runs_the_targets_of_the_local_script():
    steps = re.findall(r"(?m)^step make ([a-z -]*)", (ROOT / ".ci/run").read_text("utf-8"))
    assert set(CI_TARGETS) == {word for step in steps for word in step.split()}


def test_each_part_of_the_deep_tier_is_a_nightly_job():
    [words] = re.findall(r"(?ms)^DEEP_PARTS = (.*?)\n\n", (ROOT / "Makefile").read_text("utf-8"))
    parts = subprocess.check_output(["bash", "-c", f"printf '%s\\n' {words}"], text=True)
    assert JOBS["deep"]["strategy"]["matrix"]["part"] == parts.splitlines()


def test_a_job_that_can_publish_needs_the_owners_variable_and_passing_tests():
    assert all(workflow["permissions"] == {"contents": "read"} for workflow in WORKFLOWS.values())
    privileged = [job for job in JOBS.values() if "permissions" in job or "secrets." in str(job)]
    assert privileged
    for job in privileged:
        assert re.fullmatch(r"vars\.PUBLISH_\w+ (== 'true'|!= '')", job["if"])
        assert {"ci", "build"} <= set(job["needs"])
