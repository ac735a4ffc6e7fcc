"""Follows docs/operations/production.md. Its three machines are directories and ports of this one."""

import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.integration.cluster import wait_until
from tests.support.archives import archived_until_ms
from tests.support.forked import run_raftkv
from tests.support.ports import free_ports

pytestmark = [pytest.mark.processes, pytest.mark.long]

PAGE = (Path(__file__).parents[2] / "docs/operations/production.md").read_text("utf-8")
MACHINES = (1, 2, 3)
PATIENCE_S = 120


class Site:
    def __init__(self, directory):
        self.directory = directory
        self._ports = {each: dict(zip(("7001", "8001", "9001"), free_ports(3), strict=True)) for each in MACHINES}
        self._processes = {}

    def _on(self, machine, text):
        text = re.sub(r"10\.0\.0\.(\d):(\d+)", lambda at: f"127.0.0.1:{self._ports[int(at[1])][at[2]]}", text)
        text = re.sub(r"(?<=port = )\d+", lambda port: str(self._ports[machine][port[0]]), text)
        text = text.replace("10.0.0.1", "127.0.0.1").replace("/var/lib/raftkv", f"/mnt/data{machine}")
        return re.sub("/etc/raftkv|/mnt", str(self.directory), text)

    def run(self, line):
        """Passes the password as an option, where the page exports it."""
        _, command, *words = shlex.split(self._on(1, line))
        return run_raftkv(command, *(["--password=PASSWORD"] if command in ("call", "status") else []), *words)

    def start(self, *machines):
        for each in machines:
            settings = self.directory / f"{each}.toml"
            settings.write_text(self._on(each, PAGE.partition("```toml")[2].partition("```")[0]))
            command = [sys.executable, "-m", "raftkv", "serve", "--config", settings]
            self._processes[each] = subprocess.Popen(command, env=os.environ | {"RAFTKV_BACKUP_LOG_EVERY": "1s"})

    def lose(self, *machines):
        for each in self._processes.keys() & machines:
            self._processes[each].kill()
            self._processes.pop(each).wait()
            shutil.rmtree(self.directory / f"data{each}", ignore_errors=True)

    def repeat(self, line, *texts):
        def succeeds():
            code, output = self.run(line)
            return code == 0 and all(re.search(text, output) for text in texts)

        wait_until(f"`{line}` says {texts}", succeeds, PATIENCE_S)


def test_the_cluster_survives_both_drills(tmp_path):
    secret, init, write, status, restore, read = re.findall("^raftkv .*", PAGE, re.MULTILINE)
    site = Site(tmp_path)
    with ExitStack() as stack:
        stack.callback(site.lose, *MACHINES)
        assert site.run(secret)[0] == 0
        site.start(*MACHINES)
        site.repeat(init)
        site.repeat(write, "OK")
        written_ms = time.time_ns() // 1_000_000
        site.repeat(status, "healthy: 3 members")
        site.repeat("raftkv call --at 10.0.0.1:7001 RAFT.NODE LIST", r"(?s)(voter.*){3}")

        site.lose(2)
        site.start(2)
        site.repeat(read, "passed")
        site.repeat(status, "healthy: 3 members")

        site.repeat(write, "OK")  # the archive of an idle cluster ends at its last write
        wait_until("the archive is current", lambda: archived_until_ms(tmp_path / "backups") > written_ms, PATIENCE_S)
        site.lose(*MACHINES)
        assert site.run(restore)[0] == 0
        site.start(*MACHINES)
        site.repeat(status, "healthy: 3 members")
        site.repeat(read, "passed")
