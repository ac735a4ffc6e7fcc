"""Without user code, neither a member nor its children import modules from the working directory."""

import os
import subprocess
import sys
from contextlib import suppress

import pytest

from raftkv.server.machine_loading import load_class
from tests.integration.cluster import Client, ReplyError
from tests.support.forked import ROOT
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.mark.parametrize(
    "program",
    [
        "raftkv.cli.redis_server --bind 127.0.0.1 --port {}",
        "raftkv dev --members 1 --base-port {} --peer-base-port {} --http-base-port {}",
    ],
    ids=["raftkv-server", "dev"],
)
def test_files_with_the_names_of_modules_are_not_executed(tmp_path, program):
    def serves():
        assert process.poll() is None
        with suppress(OSError, ReplyError), Client(ports[0]) as client:
            return client("EVAL", "return redis.call('INCR', KEYS[1])", 1, "key")

    for name in (*sys.stdlib_module_names, "lupa", "numpy"):
        (tmp_path / f"{name}.py").write_text(f"open('{name}.executed', 'w').close()")
    ports = free_ports(3)
    command = [sys.executable, "-P", "-m", *program.format(*ports).split()]  # like an installed program
    with subprocess.Popen(command, cwd=tmp_path, env=os.environ | {"PYTHONPATH": str(ROOT)}) as process:
        try:
            wait_until("it serves", serves)
            with Client(ports[0], TIMEOUT_S) as client:
                assert client("SAVE") == b"OK"
            subprocess.run(["redis-cli", "-p", str(ports[0]), "--rdb", tmp_path / "copy.rdb"], check=True)
        finally:
            process.terminate()
    assert not list(tmp_path.glob("*.executed"))


def test_a_shipped_machine_does_not_expose_later_imports(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    load_class("redis")
    assert str(tmp_path) not in sys.path
