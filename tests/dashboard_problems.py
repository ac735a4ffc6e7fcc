"""``python -m tests.dashboard_problems [PICTURE]``: check that the dashboard and `raftkv status` show failing backups,
also while a member is dead. Three real members run for about half a minute. Needs Chromium.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

import redis

from tests.support.browser import Browser
from tests.support.waiting import wait_until

BASE_PORT: Final = 7971
RAFTKV: Final = (sys.executable, "-m", "raftkv")
HEALTH: Final = "document.getElementById('health').innerText"
TILE: Final = "document.querySelector('.tile:last-child')"
COLOUR: Final = f"getComputedStyle({TILE}).backgroundColor"


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        archive = Path(directory, "archive")
        archive.mkdir()
        command = [*RAFTKV, "dev", "--data", f"{directory}/data", "--base-port", str(BASE_PORT)]
        env = os.environ | {"RAFTKV_BACKUP_DIRECTORY": str(archive)}
        cluster = subprocess.Popen(command, stdout=subprocess.DEVNULL, env=env)
        try:
            _check(archive)
        finally:
            cluster.terminate()
            cluster.wait()


def _check(archive: Path) -> None:
    client = redis.Redis(port=BASE_PORT)
    wait_until("there is a leader", lambda: "as leader" in _status(), 60)
    client.set("a", 1)
    with Browser(f"http://127.0.0.1:{BASE_PORT + 2000}/") as browser:
        browser.wait(f"{HEALTH}.includes('healthy') && {TILE}.innerText.includes('by member')")
        plain = browser.run(COLOUR)
        victim = next(number for number in (3, 2) if number != client.info("raft")["raft_leader_id"])
        os.kill(int(redis.Redis(port=BASE_PORT + victim - 1).info("server")["process_id"]), signal.SIGKILL)
        archive.rename(archive.with_name("gone"))
        archive.touch()
        client.set("a", 2)
        wait_until("backups fail", lambda: client.info("persistence")["backup_is_failing"], 60)
        browser.wait(f"{HEALTH}.includes('member {victim} does not answer') && {HEALTH}.includes('backups fail')")
        assert browser.run(COLOUR) != plain
        if sys.argv[1:]:
            browser.save_picture(Path(sys.argv[1]))
        assert not browser.errors, browser.errors
    print(status := _status())
    assert "backups fail" in status


def _status() -> str:
    return subprocess.run([*RAFTKV, "status", f":{BASE_PORT}"], capture_output=True, text=True, check=False).stdout


if __name__ == "__main__":
    main()
