"""RedisRaft, a module that replicates Redis with Raft: three servers with default settings.

Like raftkv, it acknowledges a write when a majority has it on disk, and confirms each read with a quorum. Nothing here
installs it: two environment variables name the module and the redis-server that loads it.
"""

import os
import re
import tempfile
from pathlib import Path

from benchmarks.applications import load_scripts
from benchmarks.peers.base import MEMBERS, Unavailable
from benchmarks.peers.redis import Redis, bind_flags
from benchmarks.processes import PeerFailed, free_ports, wait_until
from benchmarks.resp import ask

MODULE, SERVER = "REDISRAFT_MODULE", "REDISRAFT_SERVER"
FILES = {MODULE: "redisraft.so", SERVER: "the redis-server of Redis 7.2"}
"""Environment variable -> the file that it names."""


def _path_from(variable: str) -> str:
    return str(Path(os.environ[variable]).resolve())


class RedisRaft(Redis):
    name = "redisraft"
    about = "3 servers, default settings (fsync on); GET is linearizable (quorum confirmed)"
    with_redis_benchmark = False
    with_failover = True
    with_footprint = False
    member_count = MEMBERS
    refusals = ("not supported by RedisRaft", "random results")

    @classmethod
    def check_available(cls) -> None:
        if missing := [name for name in FILES if not Path(os.environ.get(name, "")).is_file()]:
            advice = ", and ".join(f"{name} to the path of {FILES[name]}" for name in missing)
            raise Unavailable(f"RedisRaft was not found: set {advice}")

    def start(self) -> None:
        self._tls_port, *self.ports = free_ports(1 + self.member_count)
        for at, port in enumerate(self.ports):
            argv = [_path_from(SERVER), *bind_flags(self.hosts), "--port", str(port), "--save", ""]
            argv += ["--dir", str(self.member_directory(f"redisraft{at}"))]
            argv += ["--loadmodule", _path_from(MODULE), "--raft.addr", f"{self.hosts.dialled}:{port}"]
            self.add_process(f"redisraft{at}", argv if at else argv + self.tls_flags())
        wait_until(lambda: all(map(_status, self.ports)), self.processes, "RedisRaft answers")
        first, *others = self.ports
        _cluster_command(first, "INIT")
        for port in others:
            _cluster_command(port, "JOIN", f"{self.hosts.dialled}:{first}")
        self.wait_whole()
        load_scripts(self.main_port)
        # The module wraps each command in its own, which the user of the production mix must be allowed to run.
        ask(self.main_port, "ACL", "SETUSER", "app", "+raft")

    def wait_whole(self) -> None:
        """A follower redirects writes, so its status has to show that it takes part."""
        wait_until(lambda: all(map(_is_in_full_cluster, self.ports)), self.processes, "all servers of RedisRaft vote")
        self.wait_for_leader()

    def rows(self) -> dict[str, int]:
        return {self.name: self.ports[self.wait_for_leader()]}

    def leader(self) -> int | None:
        return next((at for at, port in enumerate(self.ports) if _status(port).get("role") == "leader"), None)


def versions() -> str:
    """Return the module's commit and its server's version, which a cluster is started to report. Raises Unavailable."""
    RedisRaft.check_available()
    with tempfile.TemporaryDirectory() as directory:
        peer = RedisRaft(Path(directory))
        try:
            peer.start()
            info = ask(peer.main_port, "INFO", "server").decode()
            redis = info.partition("redis_version:")[2].split()[0]
            return f"commit {_status(peer.main_port)['git_sha1']} in Redis {redis}"
        except (PeerFailed, OSError) as failure:
            raise Unavailable(f"RedisRaft does not start. Check {MODULE} and {SERVER}: {failure}") from failure
        finally:
            peer.stop()


def _status(port: int) -> dict[str, str]:
    """Return the fields of `INFO raft`, or none if the server does not answer."""
    info = ask(port, "INFO", "raft")
    return dict(re.findall(r"raft_(\w+):(\S+)", info.decode())) if isinstance(info, bytes) else {}


def _is_in_full_cluster(port: int) -> bool:
    status = _status(port)
    return status.get("num_voting_nodes") == str(MEMBERS) and status["leader_id"] != "-1"


def _cluster_command(port: int, *args: str) -> None:
    reply = ask(port, "RAFT.CLUSTER", *args, timeout_s=30)
    if not isinstance(reply, bytes):
        raise PeerFailed(f"RAFT.CLUSTER {args[0]} has failed: {reply or 'no reply'}")
