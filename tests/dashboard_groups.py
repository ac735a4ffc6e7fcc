"""``python -m tests.dashboard_groups [PICTURE]``: check that the dashboard shows two groups, also while group 2 has
lost its leader, and then its majority. Six real members run for about half a minute. Needs Chromium.
"""

import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

import redis

from tests.support.browser import Browser
from tests.support.waiting import wait_until

BASE_PORT: Final = 7951
HEALTH: Final = "document.getElementById('health').innerText"
PROBLEMS: Final = "document.getElementById('problems').textContent"
HEADINGS: Final = "[...document.querySelectorAll('h3')].map((each) => each.innerText.replaceAll('\\n', ' '))"
KEYS: Final = "document.querySelector('.tile:nth-child(3) strong').innerText"
BUTTON: Final = "document.querySelector('#members .scroll:last-child button')"


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        flags = ["--shards", "2", "--data", f"{directory}/data", "--base-port", str(BASE_PORT)]
        cluster = subprocess.Popen([sys.executable, "-m", "raftkv", "dev", *flags], stdout=subprocess.DEVNULL)
        try:
            _check()
        finally:
            cluster.terminate()
            cluster.wait()


def _check() -> None:
    wait_until("database 1 has moved", _move, 120)
    redis.Redis(port=BASE_PORT).set("a", 1)
    redis.Redis(port=BASE_PORT, db=1).sadd("b", 1)
    with Browser(f"http://127.0.0.1:{BASE_PORT + 2000}/") as browser:
        browser.wait(f"{HEALTH} === 'healthy: 6 members, no problems' && {KEYS} === '2'")
        assert browser.run("document.getElementById('backup').hidden")
        first = _leader(browser)
        assert browser.run(HEADINGS)[0].startswith("Shard 1 databases 0, 2\N{EN DASH}15 member")
        browser.wait(BUTTON + " !== null")
        browser.run(f"{BUTTON}.click(), document.getElementById('yes').click()")
        second = _leader(browser, first)
        _kill(second)
        third = _leader(browser, second)
        browser.wait(f"{HEALTH} === 'degraded: 1 problem' && {PROBLEMS}.includes('no answer from member {second}')")
        _kill(third)
        browser.wait(f"{PROBLEMS}.startsWith('shard 2 has no quorum')")
        if sys.argv[1:]:
            browser.save_picture(Path(sys.argv[1]))
        assert not browser.errors, browser.errors


def _move() -> bool:
    with suppress(redis.RedisError):
        return bool(redis.Redis(port=BASE_PORT).execute_command("RAFT.GROUP", "MOVE", 1, 2))
    return False


def _leader(browser: Browser, former: int = 0) -> int:
    """Wait until the page names a leader of group 2 that is not `former`."""
    return int(browser.wait(f"{HEADINGS}[1].match(/^Shard 2 database 1 member ([^{former}]) leads$/)?.[1]"))


def _kill(member: int) -> None:
    os.kill(int(redis.Redis(port=BASE_PORT + member - 1).info("server")["process_id"]), signal.SIGKILL)


if __name__ == "__main__":
    main()
