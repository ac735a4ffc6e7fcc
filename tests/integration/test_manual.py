"""The shell sessions in the README and the state machine tutorial print what the pages show."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support import internal_errors
from tests.support.ports import adjacent_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.redis]

ROOT = Path(__file__).parents[2]
ENVIRONMENT = {"PYTHONPATH": str(ROOT), **os.environ}
STEP = re.compile(r"^\$ (?P<command>.+)\n(?P<output>(?:(?!\$ |```).*\n)*)", re.MULTILINE)
"""A command after a prompt, and its output."""


@contextmanager
def dev_cluster(directory: Path, machine: str) -> Iterator[int]:
    """Run `raftkv dev`, and yield the port that stands for 7001."""
    first = adjacent_ports(9)
    command = [sys.executable, "-m", "raftkv", "dev", "--machine", machine, "--base-port", str(first)]
    command += ["--peer-base-port", str(first + 3), "--http-base-port", str(first + 6)]
    log = directory / "log.txt"
    with log.open("wb") as output:
        internal_errors.watch(log)
        process = subprocess.Popen(command, cwd=directory, env=ENVIRONMENT, stdout=output, stderr=output)
    try:
        wait_until("it is ready or exits", lambda: "raftkv is ready" in log.read_text() or process.poll(), 90)
        assert process.poll() is None, log.read_text()
        yield first
    finally:
        process.terminate()
        process.wait(timeout=60)


def replay(text: str, first_port: int) -> None:
    programs = {"redis-cli": ["redis-cli", "--no-raw"], ".venv/bin/raftkv": [sys.executable, "-m", "raftkv"]}
    steps = STEP.findall(text)
    assert steps
    for command, expected in steps:
        local_command = re.sub(r"\b700[123]\b", lambda port: str(int(port[0]) - 7001 + first_port), command)
        program, *arguments = shlex.split(local_command)
        output = subprocess.check_output([*programs[program], *arguments], env=ENVIRONMENT, text=True, timeout=60)
        assert output == expected, command


def test_the_first_session_of_the_readme(tmp_path: Path) -> None:
    before_the_machine = (ROOT / "README.md").read_text("utf-8").partition("```python\n")[0]
    with dev_cluster(tmp_path, "redis") as port:
        replay(before_the_machine, port)


@pytest.mark.long
@pytest.mark.parametrize("page", ["README.md", "docs/guides/state-machines.md", "docs/guides/callbacks.md"])
def test_a_state_machine_and_its_session(page: str, tmp_path: Path) -> None:
    from_the_machine = (ROOT / page).read_text("utf-8").partition("```python\n")[2]
    source, _, text = from_the_machine.partition("```")
    module, name = re.findall(r"raftkv dev --machine (\w+):(\w+)", text)[0]
    (tmp_path / f"{module}.py").write_text(source, "utf-8")
    with dev_cluster(tmp_path, f"{module}:{name}") as port:
        replay(text, port)
