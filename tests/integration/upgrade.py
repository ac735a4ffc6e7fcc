"""A rolling upgrade under load. ``python -m tests.integration.upgrade OLD`` does it, where OLD is a checkout of the
previous version::

    git worktree add --detach /tmp/old v0.1.0

Three members run the old version. Clients write at all of them, and meanwhile each member is stopped and started again
with this version. `--kills 3` also kills the leader three times after each of these steps. At the end no acknowledged
write may be missing or doubled, each reply must have been right, and all members must have the same data.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
import threading
import time
from pathlib import Path

from redis import Redis
from redis.backoff import NoBackoff
from redis.exceptions import RedisError
from redis.retry import Retry

from benchmarks.peers.base import CHECKOUT
from benchmarks.peers.raftkv import Raftkv
from benchmarks.processes import stop_all
from tests.support.waiting import wait_until

NOT_DONE = ("CLUSTERDOWN", "TRYAGAIN", "MOVED", "Error 111 connecting")


class Writer(threading.Thread):
    """Adds numbers to a list of its own, at one member after the other."""

    def __init__(self, name: str, ports: list[int]) -> None:
        super().__init__(daemon=True)
        self.key = name
        self.acknowledged: dict[int, int] = {}
        """Number -> the reply: how long the list is with this number."""

        self.unknown = 0
        self.is_ending = False
        never = Retry(NoBackoff(), 0)  # otherwise redis-py repeats a command whose reply it has not got
        self._clients = [Redis(port=port, socket_timeout=10, decode_responses=True, retry=never) for port in ports]

    def run(self) -> None:
        number = 0
        while not self.is_ending:
            number += 1
            client = self._clients[number // 50 % len(self._clients)]
            try:
                length = client.rpush(self.key, number)
            except RedisError as error:
                self.unknown += not str(error).startswith(NOT_DONE)
                time.sleep(0.01)
            else:
                self.acknowledged[number] = length


def wait_for_writes(writers: list[Writer], count: int) -> None:
    """Wait until each writer has `count` more acknowledged writes."""
    goals = {writer: len(writer.acknowledged) + count for writer in writers}
    wait_until("the writers go on", lambda: all(len(each.acknowledged) >= goal for each, goal in goals.items()), 120)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=Path, help="a checkout of the previous version")
    parser.add_argument("--writes", type=int, default=1000, help="of each writer between two restarts")
    parser.add_argument("--kills", type=int, default=0, help="how often to kill the leader after each restart")
    options = parser.parse_args()
    scratch = Path(tempfile.mkdtemp(prefix="raftkv-upgrade-"))
    cluster = Raftkv(scratch, options.old.resolve())
    try:
        cluster.start()
        writers = [Writer(f"list{at}", cluster.ports[at % 3 :] + cluster.ports[: at % 3]) for at in range(6)]
        for writer in writers:
            writer.start()
        for process in cluster.processes:
            wait_for_writes(writers, options.writes)
            process.stop()
            process.working_directory, process.argv[0] = CHECKOUT, sys.executable
            process.start()
            cluster.wait_whole()
            for _ in range(options.kills):
                leader = cluster.processes[cluster.wait_for_leader()]
                leader.kill()
                wait_for_writes(writers, 1)
                leader.start()
                cluster.wait_whole()
        wait_for_writes(writers, options.writes)
        for writer in writers:
            writer.is_ending = True
        for writer in writers:
            writer.join()
        check(cluster, writers)
    finally:
        stop_all(cluster.processes)
        shutil.rmtree(scratch, ignore_errors=True)


def check(cluster: Raftkv, writers: list[Writer]) -> None:
    """Compare the data with what was acknowledged, and the members with each other."""
    client = Redis(port=cluster.ports[0], decode_responses=True)
    for writer in writers:
        stored = [int(number) for number in client.lrange(writer.key, 0, -1)]
        missing = writer.acknowledged.keys() - set(stored)
        assert not missing, f"{writer.key} lacks acknowledged numbers: {sorted(missing)[:10]}"
        assert len(set(stored)) == len(stored), f"{writer.key} has a number twice"
        assert stored == sorted(stored), f"{writer.key} has lost its order"
        wrong = [number for number, length in writer.acknowledged.items() if stored[length - 1] != number]
        assert not wrong, f"{writer.key}: wrong replies to {wrong[:10]}"
    verdict = client.execute_command("RAFT.VERIFY")
    versions = [Redis(port=port).info("server")["raftkv_version"] for port in cluster.ports]
    acknowledged, unknown = sum(len(writer.acknowledged) for writer in writers), sum(each.unknown for each in writers)
    print(f"{acknowledged} acknowledged writes, none missing; {unknown} with an unknown outcome")
    print(f"RAFT.VERIFY: {verdict}; versions: {versions}")


if __name__ == "__main__":
    main()
