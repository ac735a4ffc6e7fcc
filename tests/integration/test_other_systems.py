"""On Windows, no member starts, and one sentence says what to do. Clients and tools work there, and on macOS."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.cluster import Cluster
from tests.support.other_system import variables_for

pytestmark = [pytest.mark.processes, pytest.mark.long]

SYSTEMS = ("darwin", "win32")
PROGRAM = "from raftkv.cli.main import main; main()"
EMBEDDED = """
import raftkv, raftkv.errors, sys, trio
async def main():
    async with raftkv.open_server(data="data"):
        pass
try:
    trio.run(main)
except raftkv.errors.Unsupported as error:
    print(error)
    sys.exit(2)
"""
CLIENTS = """
import os, raftkv, sys, trio
async def main():
    async with raftkv.connect(sys.argv[1:]) as client:
        await client.call("SET", "system", os.environ["TEST_SYSTEM"])
trio.run(main)
with raftkv.connect_sync(sys.argv[1:]) as client:
    print(client.call("GET", "system").decode())
"""


def run_on(system: str, directory: Path, *args: str) -> tuple[int, str]:
    done = subprocess.run(
        [sys.executable, "-c", *args],
        cwd=directory,
        env=os.environ | variables_for(system),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=60,
        check=False,
    )
    return done.returncode, done.stdout


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with Cluster(tmp_path_factory.mktemp("linux"), 1) as cluster:
        yield f"127.0.0.1:{cluster.wait_leader().port}"


@pytest.mark.parametrize("words", [(PROGRAM, "serve"), (PROGRAM, "dev"), (EMBEDDED,)], ids=["serve", "dev", "embedded"])
def test_no_member_starts_on_windows(words: tuple[str, ...], tmp_path: Path) -> None:
    sentence = (
        "this part of raftkv needs Linux or macOS, not win32: run it in a container"
        " (see docs/getting-started/install.md) or on a machine with Linux\n"
    )
    assert run_on("win32", tmp_path, *words) == (2, sentence)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("system", SYSTEMS)
def test_clients_and_tools_that_ask_a_member_work(system: str, address: str, tmp_path: Path) -> None:
    assert run_on(system, tmp_path, CLIENTS, address) == (0, f"{system}\n")
    for args in (("status", address), ("member", "list", "--at", address)):
        code, output = run_on(system, tmp_path, PROGRAM, *args)
        assert (code, "lead" in output) == (0, True), output


def test_tools_that_write_files_work_on_macos(address: str, tmp_path: Path) -> None:
    for line in (
        f"backup {address} copy",
        "restore copy",
        "wal verify restored",
        f"export a.rdb --at {address}",
        "secret key",
    ):
        code, output = run_on("darwin", tmp_path, PROGRAM, *line.split())
        assert code == 0, output
