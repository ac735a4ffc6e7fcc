"""``python -m benchmarks.groups --spread``: what commands across groups cost.

One group alone, and two groups that share database 0, get the same loads in turns. The first table has medians of the
processor time of all members. The second one shows whether all clients get on if their transactions share a key.
Group 2 decides all transactions, so only the keys of group 1 are locked.
"""

import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import chain
from typing import Any

from rich.table import Table

from benchmarks.loadgen import GeneratorFailed
from benchmarks.loads import KEYSPACE
from benchmarks.peers.raftkv import Raftkv
from benchmarks.resp import RespClient, ask, pack

CLIENTS = 50
KEYS_AT_ONCE = 10
MSETS = 500
"""In each round. There are as many MGETs."""

HOT_KEY_S = 3
PATIENCE_S = 120
TAGS = {1: "{b}", 2: "{a}"}
"""Group -> a hash tag of its slots."""


def measure_spread(alone: Raftkv, two: Raftkv, rounds: int) -> list[Table]:
    """Raises GeneratorFailed if a reply is an error."""
    _check(ask(two.ports[0], "RAFT.GROUP", "MOVE", 0, 2, "SLOTS", 8192, 16383, timeout_s=PATIENCE_S))
    costs = Table("load", "clients at", "seconds", "processor time", "ratio", "lowest and highest")
    ways = {"one group": (alone, 0), "group 1": (two, 0), "group 2": (two, 1)}
    for name, load in _loads():
        runs = [{way: _measure(*ways[way], load) for way in ways} for _ in range(rounds)]
        for way in ways:
            wall_s, processor_s = map(statistics.median, zip(*(run[way] for run in runs), strict=True))
            ratios = [run[way][1] / run["one group"][1] for run in runs]
            ratio, span = f"{statistics.median(ratios):.1f}", f"{min(ratios):.1f} to {max(ratios):.1f}"
            costs.add_row(name, way, f"{wall_s:.2f}", f"{processor_s:.2f} s", ratio, span)
    shares = Table("hot key in", "per second", "fewest of a client", "most", "p50", "longest wait")
    for name, cluster, hot, own in (("one group", alone, 1, 2), ("group 1", two, 1, 2), ("group 2", two, 2, 1)):
        shares.add_row(name, *_share_a_key(cluster.ports[0], TAGS[hot], TAGS[own]))
    return [costs, shares]


def _check(reply: Any) -> None:
    if reply is None or isinstance(reply, Exception):
        raise GeneratorFailed(f"a command has failed: {reply}")


# ---- processor time


def _loads() -> Iterator[tuple[str, Callable[[int], None]]]:
    """Yield names, and functions that take a port."""
    keys = [b"key:%012d" % number for number in range(KEYSPACE)]
    sets = b"".join(pack("SET", key, "xxx") for key in keys)
    yield "pipeline of SETs", partial(_send_pipeline, sets, KEYSPACE)
    tens = [keys[start : start + KEYS_AT_ONCE] for start in range(0, MSETS * KEYS_AT_ONCE, KEYS_AT_ONCE)]
    msets = [pack("MSET", *chain.from_iterable((key, b"xxx") for key in some)) for some in tens]
    yield "MSET", partial(_send_in_step, msets)
    yield "MGET", partial(_send_in_step, [pack("MGET", *some) for some in tens])


def _send_pipeline(packed: bytes, count: int, port: int) -> None:
    with RespClient(port, PATIENCE_S) as client:
        client.send_packed(packed)
        for _ in range(count):
            _check(client.reply())


def _send_in_step(commands: list[bytes], port: int) -> None:
    """Each client sends one command, and then all read their replies."""
    with ExitStack() as stack:
        clients = [stack.enter_context(RespClient(port, PATIENCE_S)) for _ in range(CLIENTS)]
        for start in range(0, len(commands), CLIENTS):
            pairs = list(zip(clients, commands[start : start + CLIENTS], strict=False))
            for client, command in pairs:
                client.send_packed(command)
            for client, _ in pairs:
                _check(client.reply())


def _measure(cluster: Raftkv, member: int, load: Callable[[int], None]) -> tuple[float, float]:
    """Return the seconds until the last reply, and the processor time of all members meanwhile."""
    began_s, before_s = time.perf_counter(), sum(process.cpu_seconds() for process in cluster.processes)
    load(cluster.ports[member])
    return time.perf_counter() - began_s, sum(process.cpu_seconds() for process in cluster.processes) - before_s


# ---- one hot key


def _share_a_key(port: int, hot_tag: str, own_tag: str) -> list[str]:
    """Each client counts in the hot key and in one of its own, in one transaction. Return the cells of a row."""
    hot, due_s = f"{hot_tag}hot", time.perf_counter() + HOT_KEY_S

    def work(number: int) -> list[float]:
        commands = [pack("MULTI"), pack("INCR", hot), pack("INCR", f"{own_tag}{number}"), pack("EXEC")]
        packed, waits_s = b"".join(commands), list[float]()
        with RespClient(port, PATIENCE_S) as client:
            while not waits_s or time.perf_counter() < due_s:
                began_s = time.perf_counter()
                client.send_packed(packed)
                for _ in commands:
                    _check(client.reply())
                waits_s.append(time.perf_counter() - began_s)
        return waits_s

    with ThreadPoolExecutor(CLIENTS) as pool:
        of_clients = list(pool.map(work, range(CLIENTS)))
    taken_s = time.perf_counter() - due_s + HOT_KEY_S
    counts, waits_s = [*map(len, of_clients)], [*chain(*of_clients)]
    if int(ask(port, "GET", hot, timeout_s=PATIENCE_S)) != len(waits_s):
        raise GeneratorFailed("the hot key has not counted each transaction once")
    times = [f"{1000 * wait_s:.0f} ms" for wait_s in (statistics.median(waits_s), max(waits_s))]
    return [f"{len(waits_s) / taken_s:,.0f}", str(min(counts)), str(max(counts)), *times]
