"""Measures SET and GET with TLS and without, on three raftkv members and on one redis-server::

    python -m benchmarks.tls [--rounds 5]

redis-benchmark sends the commands with 50 connections. The loads take turns, so that a slow moment of the machine hits
all of them. Servers and clients share the processors, so the processor time of the servers says more than the commands
per second. It is the time of all three members. A handshake costs as much as a hundred commands, so the processor time
of 50 new connections is measured apart, and left out.
"""

from __future__ import annotations

import argparse
import os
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
from benchmarks.peers.redis import Redis, redis_argv
from benchmarks.processes import free_ports, wait_until
from tests.support.certificates import CertificateAuthority

CLIENTS: Final = 50
LOADS: Final = (("set", 1, 10_000), ("get", 1, 10_000), ("set", 16, 50_000), ("get", 16, 50_000))
"""Command, pipeline, commands in one round."""


class RedisWithTls(Redis):
    def __init__(self, directory: Path, ca: CertificateAuthority) -> None:
        super().__init__(directory)
        self._ca = ca

    def start(self) -> None:
        self.ports = free_ports(2)
        files = ("--tls-cert-file", "--tls-key-file")
        flags = ["--tls-port", str(self.ports[1]), "--tls-auth-clients", "no"]
        flags += [word for name in files for word in (name, self._ca.member_file)]
        flags += ["--tls-ca-cert-file", self._ca.ca_file]
        self.add_process("redis", [*redis_argv(self.ports[0], self.member_directory("redis"), None), *flags])
        wait_until(lambda: self.try_write(0, 2.0), self.processes, "redis acknowledges a write")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.tls", description="Measure SET and GET with TLS.")
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args().rounds
    with tempfile.TemporaryDirectory(prefix="raftkv-tls-") as directory:
        ca = CertificateAuthority(Path(directory))
        os.environ |= {
            "RAFTKV_TLS_CLIENTS": "optional",
            "RAFTKV_TLS_AUTH_CLIENTS": "no",
            "RAFTKV_TLS_CERT_FILE": ca.member_file,
        }
        raftkv, redis = Raftkv(Path(directory)), RedisWithTls(Path(directory), ca)
        try:
            raftkv.start()
            redis.start()
            leader = raftkv.main_port
            tls = ["--tls", "--cacert", ca.ca_file]
            ways: list[tuple[str, Peer, int, list[str]]] = [
                ("raftkv", raftkv, leader, []),
                ("raftkv, TLS", raftkv, leader, tls),
                ("redis-server", redis, redis.ports[0], []),
                ("redis-server, TLS", redis, redis.ports[1], tls),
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
