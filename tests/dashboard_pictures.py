"""``python -m tests.dashboard_pictures``: take the pictures of the dashboard in docs/pictures anew.

Three real members run for two minutes: first at rest, then under load, then without one of them. Needs Chromium and
redis-benchmark.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

import redis

from tests.support.browser import Browser
from tests.support.waiting import wait_until

PICTURES: Final = Path(__file__).parents[1] / "docs" / "pictures"
BASE_PORT: Final = 7961
PATIENCE_S: Final = 60
LOADS: Final = (("set,get", 300_000, 10), ("hset,lpush", 300_000, 30), ("get", 2_000_000, 40), ("set", 20_000, 20))
"""(commands, how many of each, clients) for redis-benchmark"""


def main() -> None:
    PICTURES.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as directory:
        command = [sys.executable, "-m", "raftkv", "dev", "--data", directory, "--base-port", str(BASE_PORT)]
        cluster = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        try:
            _take_pictures(Path(directory))
        finally:
            cluster.send_signal(signal.SIGTERM)
            cluster.wait()


def _take_pictures(directory: Path) -> None:
    client = redis.Redis(port=BASE_PORT, retry_on_error=[redis.RedisError], socket_timeout=5)
    wait_until("there is a leader", lambda: _leader(client), PATIENCE_S)
    for number in range(300):
        client.set(f"session:{number}", "x" * 50, ex=3600)
        if number % 3 == 0:
            client.hset(f"user:{number}", mapping={"name": "Ada", "city": "London"})
        if number % 10 == 0:
            client.zadd("ranking", {f"user:{number}": number})
            client.rpush(f"queue:{number % 20}", "job")
            client.xadd("events", {"what": "login"})
    with Browser(f"http://127.0.0.1:{BASE_PORT + 2000}/", width=1240) as browser:
        healthy = "document.getElementById('health').className === 'good'"
        browser.wait(healthy)
        time.sleep(4)
        browser.save_picture(PICTURES / "dashboard-at-rest.png")
        for commands, count, clients in LOADS:
            flags = [
                "-p",
                str(BASE_PORT),
                "-t",
                commands,
                "-n",
                str(count),
                "-c",
                str(clients),
                "-r",
                "50000",
                "-P",
                "8",
            ]
            subprocess.run(["redis-benchmark", *flags, "-q"], stdout=subprocess.DEVNULL, check=True)
            client.keys("user:1*")
            if commands == "get":
                browser.wait(healthy)
                browser.save_picture(PICTURES / "dashboard-under-load.png")
        leader = client.info("raft")["raft_leader_id"]
        victim = next(number for number in (3, 2) if number != leader)
        os.kill(int(redis.Redis(port=BASE_PORT + victim - 1).info("server")["process_id"]), signal.SIGKILL)
        browser.wait("document.getElementById('health').className === 'warn'")
        browser.wait(f"document.getElementById('events').innerText.includes('member {victim} is lost')")
        time.sleep(3)
        browser.save_picture(PICTURES / "dashboard-dead-member.png")
        assert not browser.errors, browser.errors
    with Browser(f"http://127.0.0.1:{BASE_PORT + 2000}/", width=390, height=844, is_dark=True) as phone:
        phone.wait("document.getElementById('members').innerText")
        time.sleep(1)
        phone.save_picture(PICTURES / "dashboard-on-a-phone.png")
        _make_another_leader(phone, client)


def _make_another_leader(browser: Browser, client: redis.Redis) -> None:
    """Press the button, cancel once, and then confirm."""
    before = client.info("raft")["raft_leader_id"]
    for answer in ("no", "yes"):
        browser.wait("[...document.querySelectorAll('#members button')].map((button) => button.click()).length")
        browser.wait("document.getElementById('question').open")
        browser.run(f"document.querySelector('dialog button[value={answer}]').click()")
        browser.wait("!document.getElementById('question').open")
    wait_until("another member leads", lambda: _leader(client) not in (before, ""), PATIENCE_S)
    assert not browser.errors, browser.errors


def _leader(client: redis.Redis) -> object:
    """Return the id of the leader. Empty: there is none, or the member does not answer."""
    try:
        return client.info("raft")["raft_leader_id"]
    except redis.RedisError:
        return ""


if __name__ == "__main__":
    main()
