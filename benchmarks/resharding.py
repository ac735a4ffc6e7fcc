"""``python -m benchmarks.resharding``: the CPU time of resharding, beside Valkey 9's ``CLUSTER MIGRATESLOTS``.

Both clusters have two shards of three nodes, and fsync every write. In turns, each moves half of its slots to the other
shard, and back in the next round. CPU time is that of all six nodes, including the child process that Valkey forks.
"""

import os
import shutil
import tempfile
from functools import partial
from pathlib import Path
from statistics import median
from typing import Annotated

import typer

from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import Redis, redis_argv
from benchmarks.processes import PeerFailed, ServerProcess, free_ports, stop_all, wait_until
from benchmarks.resp import RespClient, as_mapping, ask, pack
from raftkv.commands.keys import SLOTS, hash_slot

MOVED = (0, SLOTS // 2 - 1)
VALUE = b"x" * 32
PIPELINE = 1000
PATIENCE_S = 300
POLL_S = 0.1


class ShardedRaftkv(Raftkv):
    def start(self) -> None:
        super().start()
        self.add_shard(2)

    def reshard(self, target: int) -> None:
        _command(self.ports[0], "RAFT.GROUP", "MOVE", 0, target + 1, "SLOTS", *MOVED)

    def entries(self) -> int:
        """Return the number of log entries of both shards."""
        return sum(as_mapping(ask(port, "RAFT.STATUS"))[b"applied"] for port in self.ports[:: self.member_count])


class ValkeyCluster(Redis):
    """The node at index i belongs to shard i % 2. The first two are the primaries."""

    program = "valkey-server"
    member_count = 6

    def start(self) -> None:
        ports = free_ports(2 * self.member_count)
        self.ports, bus_ports = ports[::2], ports[1::2]
        for port, bus_port in zip(self.ports, bus_ports, strict=True):
            _, *options = redis_argv(port, self.member_directory(str(port)), None)
            options += ["--cluster-enabled", "yes", "--cluster-port", str(bus_port)]
            options += ["--cluster-allow-replica-migration", "no"]
            self.add_process(str(port), [self.program, *options])
            self._until_ok(port, "CLUSTER", "MEET", "127.0.0.1", self.ports[0], bus_ports[0])
        self._ids = [ask(port, "CLUSTER", "MYID") for port in self.ports[:2]]
        _command(self.ports[0], "CLUSTER", "ADDSLOTSRANGE", 0, SLOTS - 1)
        for at, port in enumerate(self.ports[2:]):
            self._until_ok(port, "CLUSTER", "REPLICATE", self._ids[at % 2])
        for port in self.ports:
            wait_until(partial(_is_ready, port), self.processes, "the Valkey cluster is ready")

    def _until_ok(self, port: int, *command: str | bytes | int) -> None:
        wait_until(lambda: ask(port, *command) == b"OK", self.processes, f"Valkey accepts {command}")

    def reshard(self, target: int) -> None:
        before = self.wait_for_replicas()
        _command(self.ports[1 - target], "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *MOVED, "NODE", self._ids[target])

        def has_moved() -> bool:
            sizes = [ask(port, "DBSIZE") for port in self.ports[:2]]
            return None not in sizes and sizes != before and sum(sizes) == sum(before)

        wait_until(has_moved, self.processes, "Valkey has moved the slots", PATIENCE_S, POLL_S)
        self.wait_for_replicas()

    def wait_for_replicas(self) -> list[int]:
        """Return the number of keys of each shard, once all its nodes agree."""
        sizes: list[int] = []

        def agree() -> bool:
            sizes[:] = [ask(port, "DBSIZE", timeout_s=PATIENCE_S) for port in self.ports]
            return sizes[2:] == sizes[:-2]

        wait_until(agree, self.processes, "Valkey's replicas have caught up", PATIENCE_S, POLL_S)
        return sizes[:2]


def _is_ready(port: int) -> bool:
    is_linked = b"master_link_status:down" not in ask(port, "INFO", "replication", timeout_s=PATIENCE_S)
    return is_linked and b"cluster_state:ok" in ask(port, "CLUSTER", "INFO", timeout_s=PATIENCE_S)


def _command(port: int, *command: str | bytes | int) -> None:
    if (reply := ask(port, *command, timeout_s=PATIENCE_S)) != b"OK":
        raise PeerFailed(f"{command}: {reply}")


def _fill(port: int, names: list[bytes], options: tuple[str, ...]) -> None:
    with RespClient(port, PATIENCE_S) as client:
        for start in range(0, len(names), PIPELINE):
            batch = names[start : start + PIPELINE]
            client.send_packed(b"".join(pack("SET", name, VALUE, *options) for name in batch))
            for _ in batch:
                if (reply := client.reply()) != b"OK":
                    raise PeerFailed(f"SET: {reply}")


def _cpu_seconds(process: ServerProcess) -> float:
    """Include the children that have ended."""
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    children_ticks = int(fields[13]) + int(fields[14])
    return process.cpu_seconds() + children_ticks / os.sysconf("SC_CLK_TCK")


def _measure(cluster: ShardedRaftkv | ValkeyCluster, target: int) -> float:
    before_s = sum(map(_cpu_seconds, cluster.processes))
    cluster.reshard(target)
    return sum(map(_cpu_seconds, cluster.processes)) - before_s


def main(
    keys: Annotated[int, typer.Option(min=100, help="How many keys each cluster has. Half of them move.")] = 400_000,
    rounds: Annotated[int, typer.Option(min=1, help="How often they move.")] = 5,
    ttl: Annotated[bool, typer.Option("--ttl", help="Give each key a TTL.")] = False,
    valkey: Annotated[str, typer.Option(help="The program of Valkey 9.")] = ValkeyCluster.program,
) -> None:
    """Compare the CPU time of resharding with Valkey's."""
    if (program := shutil.which(valkey)) is None:
        raise typer.BadParameter(f"{valkey} is not a program. Install Valkey 9, or give its path with --valkey.")
    names = [b"key:%012d" % number for number in range(keys)]
    moved = sum(hash_slot(name) <= MOVED[1] for name in names)
    with tempfile.TemporaryDirectory(prefix="raftkv-resharding-") as scratch:
        ours, theirs = ShardedRaftkv(Path(scratch)), ValkeyCluster(Path(scratch))
        theirs.program = str(Path(program).absolute())
        ratios = []
        try:
            for cluster in (theirs, ours):
                cluster.start()
                _fill(cluster.ports[0], names, ("EX", "86400") if ttl else ())
            for number in range(1, rounds + 1):
                entries_before = ours.entries()
                our_s = _measure(ours, number % 2)
                entries = ours.entries() - entries_before
                their_s = _measure(theirs, number % 2)
                ratios.append(their_s / our_s)
                print(
                    f"keys per CPU second: raftkv {moved / our_s:,.0f}, Valkey {moved / their_s:,.0f};"
                    f" keys per log entry: {moved / entries:,.0f}"
                )
        finally:
            stop_all([*ours.processes, *theirs.processes])
    print(f"raftkv moves {median(ratios):.2f} times as many keys per CPU second as Valkey (median)")


if __name__ == "__main__":
    typer.run(main)
