"""A rolling upgrade under load. ``python -m tests.integration.upgrade OLD`` does it, where OLD is a checkout of the
previous version::

    git worktree add --detach /tmp/old v0.1.0

Three members run the old version. Clients write at all of them, and meanwhile each member is stopped and started again
with this version. `--kills 3` also kills the leader three times after each of these steps. At the end no acknowledged
write may be missing or doubled, each reply must have been right, and all members must have the same data.

With `--group`, three members for group 2 start before the upgrade, and have to wait for its end. Then database 1 moves
there, and more clients write to it at all members of group 1.
"""

from __future__ import annotations

import argparse
import shutil
import subprocess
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
from tests.integration.cluster import Cluster
from tests.integration.groups import JoiningGroup
from tests.support.waiting import wait_until

NOT_DONE = ("CLUSTERDOWN", "TRYAGAIN", "MOVED", "Error 111 connecting")


class Writer(threading.Thread):
    """Adds numbers to a list of its own, at one member after the other."""

    def __init__(self, name: str, ports: list[int], database: int = 0) -> None:
        super().__init__(daemon=True)
        self.key, self.database = name, database
        self.acknowledged: dict[int, int] = {}
        """Number -> the reply: how long the list is with this number."""

        self.unknown = 0
        self.is_ending = False
        never = Retry(NoBackoff(), 0)  # otherwise redis-py repeats a command whose reply it has not got
        self._clients = [
            Redis(port=port, db=database, socket_timeout=10, decode_responses=True, retry=never) for port in ports
        ]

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
    parser.add_argument("--group", action="store_true", help="add a second group after the upgrade")
    options = parser.parse_args()
    scratch = Path(tempfile.mkdtemp(prefix="raftkv-upgrade-"))
    cluster = Raftkv(scratch, options.old.resolve())
    second = None
    try:
        cluster.start()
        if options.group:
            second = JoiningGroup(scratch / "group2", 2, range(4, 7), f"127.0.0.1:{cluster.ports[0]}").__enter__()
        writers = [Writer(f"list{at}", cluster.ports[at % 3 :] + cluster.ports[: at % 3]) for at in range(6)]
        for writer in writers:
            writer.start()
        for process in cluster.processes:
            wait_for_writes(writers, options.writes)
            assert not any((member.data / "CLUSTER").exists() for member in second or ()), "group 2 has begun too early"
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
        if second is not None:
            use_second_group(cluster.ports, second, writers, options.kills)
        wait_for_writes(writers, options.writes)
        for writer in writers:
            writer.is_ending = True
        for writer in writers:
            writer.join()
        check(cluster, writers)
    finally:
        if second is not None:
            second.__exit__()
        stop_all(cluster.processes)
        shutil.rmtree(scratch, ignore_errors=True)


def use_second_group(ports: list[int], second: Cluster, writers: list[Writer], kills: int) -> None:
    """Move database 1, and add writers for it."""
    wait_until(
        "group 2 has three voters", lambda: all(len((it.status() or {}).get("voters", ())) == 3 for it in second), 120
    )
    move = [sys.executable, "-m", "raftkv", "move", "--db", "1", "--to", "2", "--at", f":{ports[1]}"]
    subprocess.run(move, check=True)
    for at in range(3):
        writers.append(Writer(f"moved{at}", ports[at:] + ports[:at], database=1))
        writers[-1].start()
    for _ in range(kills):
        wait_for_writes(writers, 100)
        leader = second.wait_leader()
        leader.kill()
        wait_for_writes(writers, 1)
        leader.start()
        second.wait_linked(120)


def check(cluster: Raftkv, writers: list[Writer]) -> None:
    """Compare the data with what was acknowledged, and the members with each other."""
    for writer in writers:
        client = Redis(port=cluster.ports[0], db=writer.database, decode_responses=True)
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
    if moved := [writer for writer in writers if writer.database]:
        print(f"in group 2: {sum(len(each.acknowledged) for each in moved)} and {sum(each.unknown for each in moved)}")
    print(f"RAFT.VERIFY: {verdict}; versions: {versions}")


if __name__ == "__main__":
    main()
