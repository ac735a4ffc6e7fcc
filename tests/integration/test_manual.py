"""The shell sessions in the README and the state machine tutorial print what the pages show."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support import internal_errors
from tests.support.ports import adjacent_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.redis]

ROOT = Path(__file__).parents[2]
ENVIRONMENT = {"PYTHONPATH": str(ROOT), **os.environ}
RAFTKV = (sys.executable, "-m", "raftkv")
STEP = re.compile(r"^\$ (?P<command>.+)\n(?P<output>(?:(?!\$ |```).*\n)*)", re.MULTILINE)
"""A command after a prompt, and its output."""

README = (ROOT / "README.md").read_text("utf-8")
TUTORIAL = (ROOT / "docs/guides/state-machines.md").read_text("utf-8")
CALLBACKS, EXRAFT = (ROOT / "docs/guides/callbacks.md").read_text("utf-8").split("\n## Coming from ExRaft\n")


@contextmanager
def dev_cluster(directory: Path, machine: str, raftkv: Sequence[str]) -> Iterator[int]:
    """Run `raftkv dev`, and yield the port that stands for 7001."""
    first = adjacent_ports(9)
    command = [*raftkv, "dev", "--machine", machine, "--base-port", str(first)]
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


def replay(text: str, first_port: int, raftkv: Sequence[str]) -> None:
    programs = {"redis-cli": ["redis-cli", "--no-raw"], ".venv/bin/raftkv": raftkv}
    steps = STEP.findall(text)
    assert steps
    for command, expected in steps:
        local_command = re.sub(r"\b700[123]\b", lambda port: str(int(port[0]) - 7001 + first_port), command)
        program, *arguments = shlex.split(local_command)
        output = subprocess.check_output([*programs[program], *arguments], env=ENVIRONMENT, text=True, timeout=60)
        assert output == expected, command


def replay_first_session(directory: Path, raftkv: Sequence[str]) -> None:
    before_the_machine = README.partition("```python\n")[0]
    with dev_cluster(directory, "redis", raftkv) as port:
        replay(before_the_machine, port, raftkv)


def replay_machine_session(page: str, directory: Path, raftkv: Sequence[str]) -> None:
    from_the_machine = page.partition("```python\n")[2]
    source, _, text = from_the_machine.partition("```")
    module, name = re.findall(r"raftkv dev --machine (\w+):(\w+)", text)[0]
    (directory / f"{module}.py").write_text(source, "utf-8")
    with dev_cluster(directory, f"{module}:{name}", raftkv) as port:
        replay(text, port, raftkv)


def test_the_first_session_of_the_readme(tmp_path: Path) -> None:
    replay_first_session(tmp_path, RAFTKV)


@pytest.mark.long
@pytest.mark.parametrize(
    "page", [README, TUTORIAL, CALLBACKS, EXRAFT], ids=["readme", "tutorial", "callbacks", "exraft"]
)
def test_a_state_machine_and_its_session(page: str, tmp_path: Path) -> None:
    replay_machine_session(page, tmp_path, RAFTKV)


def built_wheel(directory: Path) -> str:
    subprocess.run(["make", "package", f"DIST={directory}", f"VENV={directory}/tools"], cwd=ROOT, check=True)
    [wheel] = directory.glob("*.whl")
    return str(wheel)


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("source", ["wheel", "git"])
def test_an_installation_outside_the_checkout(source: str, tmp_path: Path) -> None:
    package = built_wheel(tmp_path) if source == "wheel" else f"git+{ROOT.as_uri()}"
    venv = tmp_path / "venv"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
    subprocess.run([sys.executable, "-m", "pip", "--python", venv, "install", "--quiet", package], check=True)
    status = [venv / "bin/python", "-I", "-c", "from raftkv.compiled import STATUS; print(STATUS)"]
    assert subprocess.check_output(status, text=True) == "yes\n"

    raftkv = ["env", "-u", "PYTHONPATH", str(venv / "bin/raftkv")]
    replay_first_session(tmp_path, raftkv)
    (tmp_path / "counter").mkdir()
    replay_machine_session(README, tmp_path / "counter", raftkv)
