"""redis-server with ``appendfsync always``: alone, with two replicas, and with WAIT 1 after each write as well.

The last is the closest that Redis has to a replicated durable write: the primary and one replica have it on disk when
WAIT returns, because a replica reports its position after it has synced its file. WAIT is sent in the same packet as
the SET, or as the last command of a pipeline. One WAIT covers all earlier writes of its connection, so this is the
fastest way for a client.
"""

import functools
from dataclasses import replace
from pathlib import Path

from benchmarks.applications import APPLICATIONS, load_scripts
from benchmarks.loadgen import Workload
from benchmarks.loads import CALL_SCRIPT
from benchmarks.peers.base import LOOPBACK, MEMBERS, Hosts, Peer, Unavailable
from benchmarks.processes import free_ports, wait_until
from benchmarks.resp import RespClient, ask
from tests.support import programs
from tests.support.server_programs import server_program

# No snapshots and no rewriting of the log in the background: they would slow down some rounds and not others.
OPTIONS = {
    "save": "",
    "appendonly": "yes",
    "appendfsync": "always",
    "auto-aof-rewrite-percentage": "0",
    "repl-diskless-sync": "yes",
    "repl-diskless-sync-delay": "0",
}


@functools.cache
def redis8() -> str:
    """Return the program, from PATH or from the cache that `make differential` uses. Raises Unavailable."""
    try:
        return server_program("redis8", programs.directory().parent)
    except SystemExit as failure:
        raise Unavailable("Redis 8 could not be installed with micromamba: put its redis-server on PATH") from failure


def bind_flags(hosts: Hosts) -> list[str]:
    if hosts == LOOPBACK:
        return ["--bind", "127.0.0.1"]
    return ["--bind", f"127.0.0.1 {hosts.listening}", "--protected-mode", "no"]


def redis_argv(
    port: int, directory: Path, primary_port: int | None, hosts: Hosts = LOOPBACK, program: str = "redis-server"
) -> list[str]:
    options = {**OPTIONS, "port": str(port), "dir": str(directory)}
    argv = [program, *bind_flags(hosts), *(word for name, value in options.items() for word in (f"--{name}", value))]
    return argv if primary_port is None else [*argv, "--replicaof", f"{hosts.dialled} {primary_port}"]


class Redis(Peer):
    name = "redis"
    about = "one redis-server, appendfsync always"
    with_redis_benchmark = True
    with_jobs = True
    needs = "redis-server"
    member_count = 1

    def executable(self) -> str:
        return self.needs

    def start(self) -> None:
        self._tls_port, *self.ports = free_ports(1 + self.member_count)
        for at, port in enumerate(self.ports):
            primary = self.ports[0] if at else None
            argv = redis_argv(port, self.member_directory(f"redis{at}"), primary, self.hosts, self.executable())
            self.add_process(f"redis{at}", argv if at else argv + self.tls_flags())
        wait_until(lambda: self.try_write(0, 2.0), self.processes, "redis acknowledges a write")
        load_scripts(self.ports[0])

    def tls_flags(self) -> list[str]:
        if not self.certificate:
            return []
        files = ["--tls-cert-file", self.certificate, "--tls-key-file", self.certificate]
        return ["--tls-port", str(self._tls_port), "--tls-auth-clients", "no", *files]

    @property
    def tls_port(self) -> int:
        return self._tls_port

    def workload(self, kind: str) -> Workload | None:
        words = {
            "set": "SET __key__ xxx",
            "get": "GET __key__",
            "setbit": "SETBIT long __bit__ 1",
            "script": CALL_SCRIPT,
        }
        return Workload(words[kind]) if kind in words else APPLICATIONS.get(kind)

    def rows(self) -> dict[str, int]:
        return {self.name: self.ports[0]}

    def leader(self) -> int | None:
        return 0

    def try_write(self, member: int, timeout_s: float) -> bool:
        return bool(ask(self.ports[member], "SET", "benchmark:probe", "x", timeout_s=timeout_s) == b"OK")

    def has_key(self, key: str) -> bool:
        return isinstance(ask(self.ports[0], "GET", key, timeout_s=0.5), bytes)


class RedisReplicas(Redis):
    name = "redis-replicas"
    about = "Redis 8, a primary and 2 replicas, all appendfsync always; no write waits for a replica"
    member_count = MEMBERS

    @classmethod
    def check_available(cls) -> None:
        redis8()

    def executable(self) -> str:
        return redis8()

    def start(self) -> None:
        super().start()
        wait_until(self._replicas_follow, self.processes, "both replicas follow")

    def _replicas_follow(self) -> bool:
        """Return whether both replicas acknowledge a new write. This uses one connection, because WAIT covers only the
        writes of its own connection."""
        try:
            with RespClient(self.ports[0]) as client:
                client.command("SET", "benchmark:probe", "x")
                return bool(client.command("WAIT", MEMBERS - 1, 500) == MEMBERS - 1)
        except OSError:
            return False


class RedisWait(RedisReplicas):
    name = "redis-wait"
    about = "like redis-replicas, but each write (pipeline) is followed by WAIT 1 0"
    with_redis_benchmark = False
    with_jobs = False

    def workload(self, kind: str) -> Workload | None:
        alone = super().workload(kind)
        return alone if alone is None or kind in ("get", "ping") else replace(alone, suffix="WAIT 1 0")
