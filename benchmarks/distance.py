"""``python -m benchmarks.distance [OLD]``: latency between members that are far apart, beside etcd and Redis.

Three members of each system are 1 ms and 20 ms apart, with and without lost packets, and a sync takes 1.5 ms
(`faraway.c`). The clients are beside their member. Their commands arrive at random moments, whatever the server does: a
closed loop falls into step with the server's rounds, and hides their waits.

The table compares raftkv's p50 with the least possible time. That is a round trip and a sync for a SET at the leader,
one more round trip for a SET at a follower, and a round trip for a GET.

Everything runs in a network namespace that this program makes for itself. It needs Linux 5.19, the program ``ip``, and
either root or user namespaces. A run takes at most four minutes. ``--seconds 1 --only raftkv`` takes half a minute.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, NamedTuple

import typer
from rich.console import Console
from rich.table import Table

from benchmarks.loadgen import Generator, LoadResult, build
from benchmarks.loads import KEYSPACE
from benchmarks.peers.base import CHECKOUT, MEMBERS, Hosts, Peer, Unavailable
from benchmarks.peers.etcd import Etcd
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import RedisWait
from benchmarks.processes import ServerProcess, wait_until

HOSTS = Hosts(listening="198.18.99.1", dialled="198.18.99.2")
SYNC_MS = 1.5
CONNECTIONS = 300
"""Enough that a command finds a free one, even while a lost packet holds up others."""

WARMUP_S = 0.5
RATIO_MAX = 1.2
"""The goal with a round trip of 20 ms."""

CLONE_NEWUSER, CLONE_NEWNET = 0x1000_0000, 0x4000_0000


class Case(NamedTuple):
    trip_ms: float
    loss_percent: float
    kind: str
    at: str

    @property
    def least_ms(self) -> float:
        if self.kind == "get":
            return self.trip_ms
        return SYNC_MS + self.trip_ms * (1 if self.at == "leader" else 2)


class Wire:
    """The network between the members."""

    def __init__(self, faraway: Path, directory: Path) -> None:
        self._control = directory / "wire"
        self._control.write_bytes(bytes(16))
        self.process = ServerProcess([str(faraway), "wire", str(self._control)], directory / "wire.log", directory)

    def start(self) -> None:
        _leave_the_network()
        self.process.start()
        wait_until(lambda: "far0" in dict(socket.if_nameindex()).values(), [self.process], "the wire")
        for words in ("link set lo up", f"address add {HOSTS.listening}/24 dev far0", "link set far0 up"):
            subprocess.run(["ip", *words.split()], check=True)

    def set(self, trip_ms: float, loss_percent: float) -> None:
        with self._control.open("r+b") as control:
            control.write(struct.pack("=qq", round(trip_ms * 500), round(loss_percent * 10_000)))


def _leave_the_network() -> None:
    """Move this process into a new network namespace. Its children follow. Raises OSError."""
    libc, user, group = ctypes.CDLL(None, use_errno=True), os.geteuid(), os.getegid()
    if libc.unshare(CLONE_NEWNET | (CLONE_NEWUSER if user else 0)):
        raise OSError(ctypes.get_errno(), "cannot make a network namespace; allow user namespaces, or run this as root")
    if user:
        for name, text in (("setgroups", "deny"), ("uid_map", f"0 {user} 1"), ("gid_map", f"0 {group} 1")):
            Path("/proc/self", name).write_text(text)


def main(
    old: Annotated[Path | None, typer.Argument(help="A checkout of another version, to measure it too.")] = None,
    seconds: Annotated[float, typer.Option(min=0.1, help="Length of one load.")] = 3.0,
    rate: Annotated[float, typer.Option(min=1, help="Commands in a second.")] = 1000,
    trips: Annotated[str, typer.Option(help="Round trips in milliseconds, comma separated.")] = "1,20",
    losses: Annotated[str, typer.Option(help="Lost packets in percent, comma separated.")] = "0,1",
    only: Annotated[str, typer.Option(help="Systems, comma separated.")] = "raftkv,old,etcd,redis-wait",
) -> None:
    """Measure the latency between members that are far apart."""
    cases = [
        Case(float(trip), float(loss), kind, at)
        for loss in losses.split(",")
        for trip in trips.split(",")
        for kind in ("set", "get")
        for at in ("leader", "follower")
    ]
    results: dict[str, dict[Case, LoadResult]] = {}
    with contextlib.ExitStack() as stack:
        programs = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftkv-distance-")))
        generator, faraway = Generator(build(programs)), build(programs, Path(__file__).with_name("faraway.c"))
        wire = Wire(faraway, programs)
        stack.callback(wire.process.stop)
        wire.start()
        slow_disk = [str(faraway), "disk", str(round(SYNC_MS * 1000))]
        for name, kind, checkout in _systems(old, only.split(",")):
            with tempfile.TemporaryDirectory(prefix="raftkv-distance-", dir="/dev/shm") as data:
                peer = kind(Path(data), checkout, hosts=HOSTS, wrapper=slow_disk)
                try:
                    wire.set(0, 0)
                    peer.start()
                    results[name] = dict(_measure(peer, wire, generator, cases, seconds, rate))
                finally:
                    wire.set(0, 0)
                    peer.stop()
    _print(cases, results, rate)


def _systems(old: Path | None, names: list[str]) -> Iterator[tuple[str, type[Peer], Path]]:
    kinds: dict[str, type[Peer]] = {"raftkv": Raftkv, "old": Raftkv, "etcd": Etcd, "redis-wait": RedisWait}
    if unknown := set(names) - kinds.keys():
        raise typer.BadParameter(f"unknown system {min(unknown)}; there are {', '.join(kinds)}")
    for name in names:
        try:
            kinds[name].check_available()
        except Unavailable as missing:
            print(f"{name} is left out: {missing}", file=sys.stderr)
            continue
        if checkout := old if name == "old" else CHECKOUT:
            yield name, kinds[name], checkout.resolve()


def _measure(
    peer: Peer, wire: Wire, generator: Generator, cases: list[Case], seconds: float, rate: float
) -> Iterator[tuple[Case, LoadResult]]:
    for case in cases:
        if isinstance(peer, RedisWait) and (case.kind, case.at) != ("set", "leader"):
            continue  # its replicas take no writes, and its reads are not linearizable
        wire.set(case.trip_ms, case.loss_percent)
        port, workload = (
            peer.ports[(peer.wait_for_leader() + (case.at == "follower")) % MEMBERS],
            peer.workload(case.kind),
        )
        assert workload is not None
        yield (
            case,
            generator.run(
                port,
                workload,
                clients=CONNECTIONS,
                pipeline=1,
                keyspace=KEYSPACE,
                seconds=seconds,
                warmup_s=WARMUP_S,
                rate=rate,
            ),
        )


def _print(cases: list[Case], results: dict[str, dict[Case, LoadResult]], rate: float) -> None:
    table = Table("round trip", "loss", "command", *results, "raftkv : least", "raftkv : etcd")
    table.title = f"p50 / p99 in ms; {rate:g} commands in a second, a sync of {SYNC_MS} ms"
    table.caption = (
        f"Goals without loss. 20 ms: {RATIO_MAX} times the least, but for a SET at a follower. 1 ms: below etcd."
    )
    for case in cases:
        found = {name: of_system.get(case) for name, of_system in results.items()}
        ours, etcd = found.get("raftkv"), found.get("etcd")
        table.add_row(
            f"{case.trip_ms:g} ms",
            f"{case.loss_percent:g} %",
            f"{case.kind.upper()} at {case.at}",
            *map(_cell, found.values()),
            f"{ours.p50_us / 1000 / case.least_ms:.2f}" if ours and case.least_ms else "",
            f"{ours.p50_us / etcd.p50_us:.2f}" if ours and etcd and etcd.ops else "",
        )
    Console(width=None if sys.stdout.isatty() else 160).print(table)


def _cell(result: LoadResult | None) -> str:
    if result is None:
        return ""
    return f"{result.p50_us / 1000:.1f} / {result.p99_us / 1000:.1f}" + (
        f", {result.errors} errors" if result.errors else ""
    )


if __name__ == "__main__":
    typer.run(main)
