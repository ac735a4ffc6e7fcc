"""The interface of a measured system (a "peer"): start it, find its leader, kill and restart members, stop it."""

import shutil
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.loadgen import Workload
from benchmarks.processes import ServerProcess, stop_all, wait_until

CHECKOUT = Path(__file__).resolve().parents[2]
MEMBERS = 3


class Hosts(NamedTuple):
    """Where members listen for each other, and where they dial. Both are addresses of this machine."""

    listening: str
    dialled: str


LOOPBACK = Hosts("127.0.0.1", "127.0.0.1")


class Unavailable(Exception):
    """This peer cannot be measured on this machine. The message says what is missing."""


class Peer(ABC):
    """A measured system, with its own empty directory. Call ``stop`` after ``start``, even when ``start`` has
    failed."""

    name: str
    about: str
    with_redis_benchmark = False
    with_failover = False
    with_footprint = True
    with_jobs = False
    only_reads = False
    # False when the data is lost in a restart. Then the restart time is not measured.
    durable = True
    # Program that must be on PATH.
    needs: str = ""
    # Parts of the error replies with which it refuses commands by design. Any other error is a failure.
    refusals: tuple[str, ...] = ()

    def __init__(
        self, directory: Path, checkout: Path = CHECKOUT, *, hosts: Hosts = LOOPBACK, wrapper: Sequence[str] = ()
    ) -> None:
        """checkout: the directory of the source code, for peers that are written in Python.
        wrapper: a command that runs each member.
        """
        self.hosts = hosts
        self.wrapper = wrapper
        self.directory = directory
        self.checkout = checkout
        self.processes: list[ServerProcess] = []
        self.ports: list[int] = []
        self.certificate = ""
        """A file with a key and its certificate. If it is set before `start`, clients may use TLS."""

    @classmethod
    def check_available(cls) -> None:
        """Raises Unavailable."""
        if cls.needs and shutil.which(cls.needs) is None:
            raise Unavailable(f"{cls.needs} is not on PATH")

    @classmethod
    def is_refusal(cls, error: str) -> bool:
        return any(part in error for part in cls.refusals)

    @abstractmethod
    def start(self) -> None:
        """Start all members on free ports. Returns when a write is acknowledged. Raises PeerFailed."""

    @abstractmethod
    def workload(self, kind: str) -> Workload | None:
        """Return one operation of this kind (`Load.kind`). None: the peer has no such operation."""

    @abstractmethod
    def rows(self) -> dict[str, int]:
        """Return row of the table -> port that gets the load. The first row is the main one (leader, primary)."""

    @abstractmethod
    def leader(self) -> int | None:
        """Return the index of the member that says it is the leader. None: there is none now."""

    @abstractmethod
    def try_write(self, member: int, timeout_s: float) -> bool:
        """Try one write through this member. Returns whether it was acknowledged in time. Does not raise when the
        member is dead."""

    @abstractmethod
    def has_key(self, key: str) -> bool:
        """Return whether any member returns a value for this key now."""

    @property
    def main_row(self) -> str:
        return self.name

    @property
    def main_port(self) -> int:
        return next(iter(self.rows().values()))

    @property
    def tls_port(self) -> int:
        return self.main_port

    def counters(self) -> dict[str, int]:
        """Return totals that are reported per operation."""
        return {}

    def add_process(self, name: str, argv: list[str]) -> ServerProcess:
        process = ServerProcess([*self.wrapper, *argv], self.directory / f"{name}.log", self.checkout)
        self.processes.append(process)
        process.start()
        return process

    def member_directory(self, name: str) -> Path:
        path = self.directory / name
        path.mkdir(parents=True, exist_ok=True)
        return path

    def wait_for_leader(self) -> int:
        """Wait until the leader acknowledges a write. Returns its index."""
        found: list[int] = []

        def leads() -> bool:
            index = self.leader()
            if index is None or not self.try_write(index, 2.0):
                return False
            found.append(index)
            return True

        wait_until(leads, self.processes, f"{self.name}: a leader that acknowledges a write")
        return found[0]

    def wait_whole(self) -> None:
        """Wait until every member answers, after members were started."""
        self.wait_for_leader()
        for member in range(len(self.processes)):
            self._wait_answers(member)

    def _wait_answers(self, member: int) -> None:
        wait_until(lambda: self.try_write(member, 2.0), self.processes, f"{self.name}: member {member} answers")

    def cpu_seconds(self) -> float:
        return sum(process.cpu_seconds() for process in self.processes)

    def stop(self) -> None:
        stop_all(self.processes)
