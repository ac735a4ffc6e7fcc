"""One failover in the middle of a job, and the account of the job."""

import contextlib
import subprocess
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event
from typing import Protocol

from tests.applications.moving_cache import moving_cache, spread_cache
from tests.integration.cluster import Client, Member, ReplyError, free_ports
from tests.integration.groups import GroupedCluster
from tests.support.waiting import wait_until

PATIENCE_S = 120
"""A slow machine is no failure. Some libraries also look for lost tasks only after a while."""

CROSS_SLOT = "The script uses the undeclared key"
"""Finds the error CROSSSLOT. redis-py takes this word off."""


class Server(Protocol):
    port: int

    def kill(self) -> None: ...
    def start(self) -> None: ...
    def status(self) -> object: ...


class RedisServer:
    """A redis-server that writes its data at once. It shows what a library does when Redis itself dies."""

    def __init__(self, directory: Path) -> None:
        [self.port] = free_ports(1)
        self._directory = directory
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with (self._directory / "log").open("ab") as log:
            self._process = subprocess.Popen(
                ["redis-server", "--port", str(self.port), "--appendonly", "yes", "--appendfsync", "always"],
                cwd=self._directory,
                stdout=log,
            )

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def status(self) -> object:
        with contextlib.suppress(OSError, ReplyError), Client(self.port) as client:
            return client("PING")
        return None


class Members:
    """The members that applications use, with database 0. With two groups, group 2 has this database or half of
    its slots, and applications are connected to group 1. `layout`: the option of `conftest.py`."""

    def __init__(self, cluster: GroupedCluster, layout: str) -> None:
        self._has_cache = layout == "prefix"
        self._cluster = cluster
        self._owner = cluster.groups[len(cluster.groups)]
        self.connected = list(cluster.groups[1])
        if len(cluster.groups) > 1:
            cluster.move(0, 2, *(("SLOTS", 8192, 16383) if layout == "spread" else ()))
        if self._has_cache:
            spread_cache(cluster)

    def resharding(self, killed: Event) -> AbstractContextManager[object]:
        return moving_cache(self._cluster, killed) if self._has_cache else contextlib.nullcontext()

    def wait_ready(self) -> list[Member]:
        """Wait until all members are connected. Returns the leader that has the data, and other members for
        applications."""
        self._cluster.wait_whole()
        self._owner.wait_linked(PATIENCE_S)
        leader = self._owner.wait_leader()
        return [leader, *(member for member in self.connected if member is not leader)]

    def fail_over(self) -> None:
        leader = self._owner.wait_leader()
        with self.resharding(killed := Event()):
            leader.kill()
            killed.set()
            leader.start()
            self.wait_ready()


@dataclass
class Failover:
    """A server dies in the middle of a job, and starts again: the leader. The application is connected to `member`:
    another one, or the leader itself."""

    victim: Server
    member: Server
    wait_ready: Callable[[], object]
    """Waits until all servers answer and are connected."""

    resharding: Callable[[Event], AbstractContextManager[object]] = contextlib.nullcontext
    """May move slots during the job. The event tells it of the kill."""

    errors: list[str] = field(default_factory=list)
    """What the application got instead of replies."""

    @property
    def is_own(self) -> bool:
        """Whether the application loses its own server."""
        return self.victim is self.member

    @property
    def port(self) -> int:
        return self.member.port

    @property
    def url(self) -> str:
        return f"redis://127.0.0.1:{self.port}/0"

    def steps(self, count: int) -> Iterator[int]:
        """Yield the numbers of the steps. The server is killed after a third of them, while the job goes on. The last
        third comes when all are ready again."""
        with self.resharding(killed := Event()), ThreadPoolExecutor(1) as thread:
            for number in range(count):
                if number == count // 3:
                    failover = thread.submit(self._happen, killed)
                if number == 2 * count // 3:
                    failover.result()
                yield number

    def _happen(self, killed: Event) -> None:
        self.victim.kill()
        killed.set()
        self.victim.start()
        self.wait_ready()

    def get_over(self, error: Exception) -> None:
        """The application has got an error. Wait until its server answers again."""
        self.errors.append(f"{type(error).__name__}: {error}")
        wait_until("the server answers", self.member.status, PATIENCE_S)


@dataclass
class Account:
    """What became of the numbered steps of a job. `uncertain`: the application got an error."""

    acknowledged: set[int] = field(default_factory=set)
    uncertain: set[int] = field(default_factory=set)

    @classmethod
    def of(cls, failover: Failover, count: int, step: Callable[[int], object]) -> Account:
        """Do the job. After an error, the application waits for its server, and goes on with the next step."""
        account = cls()
        for number in failover.steps(count):
            try:
                step(number)
            except Exception as error:  # each library has its own
                account.uncertain.add(number)
                failover.get_over(error)
            else:
                account.acknowledged.add(number)
        return account

    def missing(self, arrived: Collection[int]) -> set[int]:
        return self.acknowledged - set(arrived)

    def twice(self, arrived: Collection[int]) -> set[int]:
        return {number for number, times in Counter(arrived).items() if times > 1 and number in self.acknowledged}

    def __str__(self) -> str:
        return f"{len(self.acknowledged)} acknowledged, {len(self.uncertain)} errors"

    def compare(self, arrived: Collection[int]) -> str:
        return f"{self}, {len(self.missing(arrived))} missing, {len(self.twice(arrived))} twice"
