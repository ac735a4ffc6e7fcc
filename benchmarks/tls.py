"""Measures SET and GET with TLS and without, on three raftkv members and on one redis-server::

    python -m benchmarks.tls [--rounds 5]

redis-benchmark sends the commands with 50 connections. The loads take turns, so that a slow moment of the machine hits
all of them. Servers and clients share the processors, so the processor time of the servers says more than the commands
per second. It is the time of all three members. A handshake costs as much as a hundred commands, so the processor time
of 50 new connections is measured apart, and left out.
"""

import argparse
import statistics
import tempfile
from pathlib import Path
from typing import Final

from rich.console import Console
from rich.table import Table

from benchmarks.loadgen import redis_benchmark
from benchmarks.loads import KEYSPACE
from benchmarks.peers.base import Peer
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import Redis
from tests.support.certificates import CertificateAuthority

CLIENTS: Final = 50
LOADS: Final = (("set", 1, 10_000), ("get", 1, 10_000), ("set", 16, 50_000), ("get", 16, 50_000))
"""Command, pipeline, commands in one round."""


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.tls", description="Measure SET and GET with TLS.")
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args().rounds
    with tempfile.TemporaryDirectory(prefix="raftkv-tls-") as directory:
        ca = CertificateAuthority(Path(directory))
        raftkv, redis = Raftkv(Path(directory)), Redis(Path(directory))
        raftkv.certificate = redis.certificate = ca.member_file
        try:
            raftkv.start()
            redis.start()
            leader = raftkv.main_port
            tls = ["--tls", "--cacert", ca.ca_file]
            ways: list[tuple[str, Peer, int, list[str]]] = [
                ("raftkv", raftkv, leader, []),
                ("raftkv, TLS", raftkv, leader, tls),
                ("redis-server", redis, redis.ports[0], []),
                ("redis-server, TLS", redis, redis.tls_port, tls),
            ]
            _measure(ways, rounds)
        finally:
            raftkv.stop()
            redis.stop()


def _measure(ways: list[tuple[str, Peer, int, list[str]]], rounds: int) -> None:
    table = Table(title=f"median of {rounds} rounds: commands per second, microseconds of processor time per command")
    table.add_column("")
    seen: dict[tuple[str, str], list[tuple[float, float]]] = {}
    for _ in range(rounds):
        for kind, pipeline, requests in LOADS:
            for name, peer, port, flags in ways:
                connecting_s, _ = _run(peer, port, kind, pipeline, CLIENTS, flags)
                cpu_s, per_second = _run(peer, port, kind, pipeline, requests, flags)
                cpu_us = (cpu_s - connecting_s) / (requests - CLIENTS) * 1e6
                seen.setdefault((name, f"{kind} -P {pipeline}"), []).append((per_second, cpu_us))
    for kind, pipeline, _ in LOADS:
        table.add_column(f"{kind} -P {pipeline}", justify="right")
    for name, *_ in ways:
        cells = []
        for kind, pipeline, _ in LOADS:
            rates, costs = zip(*seen[name, f"{kind} -P {pipeline}"], strict=True)
            cells.append(f"{statistics.median(rates):,.0f}  {statistics.median(costs):.1f} us")
        table.add_row(name, *cells)
    Console(width=140).print(table)


def _run(peer: Peer, port: int, kind: str, pipeline: int, requests: int, flags: list[str]) -> tuple[float, float]:
    """Return the processor time of all servers, and the commands per second."""
    before = peer.cpu_seconds()
    result = redis_benchmark(
        port, kind, clients=CLIENTS, pipeline=pipeline, requests=requests, keyspace=KEYSPACE, flags=flags
    )
    return peer.cpu_seconds() - before, result.ops_per_second


if __name__ == "__main__":
    main()
