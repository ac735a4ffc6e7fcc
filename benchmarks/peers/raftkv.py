"""raftkv: three members with default settings (fsync on). The leader and one follower are measured separately."""

import re
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from benchmarks.applications import APPLICATIONS, load_scripts
from benchmarks.loadgen import Workload
from benchmarks.loads import CALL_SCRIPT, SCRIPT
from benchmarks.peers.base import CHECKOUT, LOOPBACK, MEMBERS, Peer
from benchmarks.processes import free_ports, wait_until
from benchmarks.resp import as_mapping, ask

WORKLOADS = {
    "set": Workload("SET __key__ xxx"),
    "get": Workload("GET __key__"),
    "dirtyget": Workload("DIRTYGET __key__"),
    "setbit": Workload("SETBIT long __bit__ 1"),
    "script": Workload(CALL_SCRIPT),
    # The generator cuts a request at spaces. Lua also takes tabs.
    "eval": Workload("EVAL " + SCRIPT.replace(" ", "\t") + " 1 __key__ xxx"),
    "rpush": Workload("RPUSH queue xxx"),
    **APPLICATIONS,
}
COUNTERS = {"entries": "raft_commit", "read_rounds": "raft_read_rounds"}
"""Name -> field of INFO. An old checkout may lack one."""


class Raftkv(Peer):
    name = "raftkv"
    about = "3 members, fsync on, default settings; GET is linearizable (quorum confirmed)"
    with_redis_benchmark = True
    with_failover = True
    with_follower = True
    with_jobs = True
    with_scripts = True
    member_count = MEMBERS
    flags: Sequence[str] = ()
    """More flags for each member."""

    @property
    def python(self) -> str:
        """Another checkout runs in its own virtual environment, if it has one. Only that has its compiled modules."""
        own = self.checkout / ".venv" / "bin" / "python"
        return str(own) if self.checkout != CHECKOUT and own.exists() else sys.executable

    def start(self) -> None:
        self.ports = free_ports(2 * self.member_count)
        peer_ports = self.ports[self.member_count :]
        self.ports = self.ports[: self.member_count]
        members = ",".join(f"{at + 1}={self.hosts.dialled}:{port}" for at, port in enumerate(peer_ports))
        for at, (port, peer_port) in enumerate(zip(self.ports, peer_ports, strict=True)):
            data = self.directory / f"member{at + 1}"
            argv = [self.python, "-m", "raftkv", "serve", "--id", str(at + 1), "--port", str(port)]
            argv += ["--peer-port", str(peer_port), "--data", str(data), "--members", members, *self.flags]
            if self.certificate:
                argv += ["--tls-clients", "optional", "--tls-auth-clients", "no", "--tls-cert-file", self.certificate]
            if self.hosts != LOOPBACK:
                argv += ["--peer-host", self.hosts.listening, "--peer-advertise", f"{self.hosts.dialled}:{peer_port}"]
                argv += ["--peer-trust-network", "yes"]
            self.add_process(f"member{at + 1}", argv)
        self.wait_whole()
        if self.with_scripts:
            load_scripts(self.ports[0])

    def add_shard(self, shard: int) -> None:
        """Start the members of a further shard, and return when they all vote."""
        for _ in range(self.member_count):
            number = len(self.ports) + 1
            port, peer_port = free_ports(2)
            argv = [self.python, "-m", "raftkv", "serve", "--id", str(number), "--cluster-group", str(shard)]
            argv += ["--port", str(port), "--peer-port", str(peer_port), "--join", f"127.0.0.1:{self.ports[0]}"]
            self.add_process(f"member{number}", [*argv, "--data", str(self.directory / f"member{number}"), *self.flags])
            self.ports.append(port)
            wait_until(partial(self._votes, number), self.processes, f"member {number} votes")

    def _votes(self, number: int) -> bool:
        return number in as_mapping(ask(self.ports[number - 1], "RAFT.STATUS")).get(b"voters", ())

    def move(self, database: int, shard: int, *slots: str | int) -> None:
        command = ("RAFT.GROUP", "MOVE", database, shard, *slots)
        wait_until(lambda: ask(self.ports[-1], *command) == b"OK", self.processes, f"a move to shard {shard}")

    def workload(self, kind: str) -> Workload | None:
        return WORKLOADS.get(kind)

    def rows(self) -> dict[str, int]:
        leader = self.wait_for_leader()
        if not self.with_follower:
            return {self.name: self.ports[leader]}
        follower = (leader + 1) % self.member_count
        return {self.name: self.ports[leader], f"{self.name} follower": self.ports[follower]}

    def counters(self) -> dict[str, int]:
        info = ask(self.ports[self.leader() or 0], "INFO", "raft") or b""
        fields = dict(re.findall(r"(\w+):(\d+)", info.decode()))
        return {name: int(fields[field]) for name, field in COUNTERS.items() if field in fields}

    def leader(self) -> int | None:
        for at, port in enumerate(self.ports):
            role = as_mapping(ask(port, "RAFT.STATUS")).get(b"role") if self.processes[at].alive else None
            if role in (b"leader", "leader"):
                return at
        return None

    def try_write(self, member: int, timeout_s: float) -> bool:
        return bool(ask(self.ports[member], "SET", "benchmark:probe", "x", timeout_s=timeout_s) == b"OK")

    def has_key(self, key: str) -> bool:
        return any(isinstance(ask(port, "GET", key, timeout_s=0.5), bytes) for port in self.ports)


class RaftkvWithLeases(Raftkv):
    name = "raftkv-leases"
    about = "raftkv with lease reads; only GET is measured"
    flags = ("--raft-lease-drift-percent-max", "10")
    only_reads = True
    with_redis_benchmark = False
    with_failover = False
    with_follower = False
    with_footprint = False


def of_checkout(checkout: Path) -> type[Peer]:
    """Return the peer that runs another version of raftkv."""

    class OldRaftkv(Raftkv):
        name = "raftkv-old"
        about = "raftkv from the checkout that --old names"
        with_follower = False

        def __init__(self, directory: Path) -> None:
            super().__init__(directory, checkout)

    return OldRaftkv
