"""``raftkv-server`` on a file system that gives every file the same mode, as an SMB share does."""

import sys

import pytest

from tests.cli.redis_server.data.volume import dump_of
from tests.support import raftkv_server

WITH_FIXED_MODES = """
from raftkv.cli.redis_server.main import main
from raftkv.storage.files import Files

Files.permissions = lambda self, path: 0o777
main()
"""


@pytest.mark.processes
@pytest.mark.long
def test_it_imports_and_restarts(tmp_path, monkeypatch):
    monkeypatch.setattr(raftkv_server, "PROGRAM", [sys.executable, "-c", WITH_FIXED_MODES])
    (tmp_path / "dump.rdb").write_bytes(dump_of(visits=b"1"))
    for visits in (2, 3):
        with raftkv_server.ServerProcess(tmp_path) as server:
            assert server.ask("incr visits") == visits
            assert "mode 777" in server.wait_for_event("no_secret_for_others")["reason"]
