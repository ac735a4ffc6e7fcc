"""The development loop, with real members: ``raftkv dev --reload --temp``."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import raftkv
from raftkv.cli.dev_reload import source_directories
from raftkv.cli.machine_commands import example_write
from raftkv.server.machine_loading import load_class
from raftkv.testing import Harness
from tests.integration.cluster import Client
from tests.support.code_as_text import COUNTER, DOUBLED, edited
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, wait_until

ROOT = Path(raftkv.__file__).parents[1]


@pytest.mark.long
def test_saving_a_file_restarts_the_members_and_keeps_the_data(tmp_path):
    source, output = tmp_path / "counter.py", tmp_path / "output"
    port, peer_port, http_port = free_ports(3)
    flags = f"--members 1 --base-port {port} --peer-base-port {peer_port} --http-base-port {http_port}"
    command = [sys.executable, *f"-m raftkv dev --reload --temp --machine counter:Counter {flags}".split()]
    env = os.environ | {"PYTHONPATH": str(ROOT), "TMPDIR": str(tmp_path), "RAFTKV_STORAGE_SEGMENT_BYTES": "65536"}

    def wait_for(pattern, start=0):
        return wait_until(pattern, lambda: re.search(pattern, output.read_text()[start:], re.DOTALL))

    def save(text, pattern):
        start = len(output.read_text())
        (tmp_path / "unsaved").write_text(text)
        (tmp_path / "unsaved").replace(source)
        wait_for(f"counter.py has changed.*{pattern}", start)

    def add():
        with Client(port) as client:
            return client("ADD")

    source.write_text(COUNTER)
    with output.open("w") as file, subprocess.Popen(command, cwd=tmp_path, env=env, stdout=file, stderr=file) as dev:
        try:
            data = Path(wait_for(rf"with data in (\S+).*is ready.*call --at :{port} ADD\n")[1])
            assert add() == 1
            save(COUNTER + "(", r"SyntaxError.*counter.py, line \d+.*waiting for the next save")
            save(edited(COUNTER, DOUBLED), "is ready")
            assert add() == 3
        finally:
            dev.terminate()
        assert dev.wait(TIMEOUT_S) == 0
    assert not data.exists()


def test_a_package_outside_the_current_directory_is_watched_too(tmp_path, monkeypatch):
    names = ["redis", "examples.stock:stock", "missing:Machine", ""]
    monkeypatch.chdir(tmp_path)
    assert {*source_directories(names)} == {tmp_path, ROOT / "examples"}
    monkeypatch.chdir(ROOT)
    assert source_directories(names) == [ROOT]


@pytest.mark.parametrize("machine", ["register", "examples.jobs:Jobs", "examples.locks:Locks"])
def test_the_greeting_suggests_a_write_that_the_machine_accepts(machine):
    Harness(load_class(machine)).call(*example_write(machine))
