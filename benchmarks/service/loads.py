"""The loads, their measurement, and the checks of their outcomes."""

import asyncio
import os
import signal
import time
import uuid
from collections import Counter
from typing import NamedTuple

from benchmarks.conditions import CpuTicks
from benchmarks.processes import PeerFailed
from benchmarks.service.provider import Provider
from benchmarks.service.systems import Service

CENTS = 500
CALL_S_MAX = 120


class Load(NamedTuple):
    title: str
    places_orders: bool
    in_flight: int
    provider_delay_s: float = 0


LOADS = {
    "counter": Load("Counter, 50 in flight", False, 50),
    "order": Load("Order, 50 in flight", True, 50),
    "counter-c1": Load("Counter, 1 in flight", False, 1),
    "order-c1": Load("Order, 1 in flight", True, 1),
}
SLOW_PROVIDER = Load("Orders per second, with 200 in flight and a provider that takes 1 s", True, 200, 1)


class Driver:
    """Calls one service. Each task has its own counter and item, so no call waits for another's lock."""

    def __init__(self, service: Service, provider: Provider) -> None:
        self._service, self._provider = service, provider
        self._counts: Counter[str] = Counter()
        self._orders: Counter[str] = Counter()

    async def measure(self, load: Load, seconds: float) -> dict[str, float]:
        """Begin calls for so long, and wait for all of them. Raises PeerFailed for a wrong reply."""
        self._provider.delay_s = load.provider_delay_s
        call = self._order if load.places_orders else self._count
        latencies_s: list[float] = []
        ticks, cpu_s, began_s = CpuTicks.read(), self._cpu_seconds(), time.monotonic()

        async def keep_calling(name: str) -> None:
            while (sent_s := time.monotonic()) < began_s + seconds:
                await call(name)
                latencies_s.append(time.monotonic() - sent_s)

        async with asyncio.timeout(seconds + CALL_S_MAX):
            await asyncio.gather(*(keep_calling(f"key{task}") for task in range(load.in_flight)))
        count = len(latencies_s)
        latencies_s.sort()
        return {
            "ops_per_second": count / (time.monotonic() - began_s),
            "cpu_us": (self._cpu_seconds() - cpu_s) / count * 1e6,
            "p50_ms": latencies_s[count // 2] * 1000,
            "p99_ms": latencies_s[count * 99 // 100] * 1000,
            "steal_share": CpuTicks.read().steal_share_since(ticks),
        }

    def memory_mb(self) -> float:
        return sum(process.rss_bytes() for process in self._service.processes) / 1e6

    async def failover_s(self) -> float:
        """Freeze the leader, and return how long the next call takes."""
        leader = self._service.prepare_failover()
        await self._count("failover")
        os.kill(leader.pid, signal.SIGSTOP)
        began_s = time.monotonic()
        try:
            await asyncio.wait_for(self._count("failover"), CALL_S_MAX)
            return time.monotonic() - began_s
        finally:
            os.kill(leader.pid, signal.SIGCONT)

    async def verify(self) -> None:
        """Raises PeerFailed unless each call has taken effect exactly once."""
        for name, count in self._counts.items():
            _expect(f"counter {name}", await self._service.add(name, 0), count)
        for item, count in self._orders.items():
            _expect(f"the reserved stock of {item}", await self._service.reservations(item), count)
        _expect("the provider's balance", self._provider.cents, CENTS * self._orders.total())

    async def _count(self, name: str) -> None:
        self._counts[name] += 1
        _expect(f"counter {name}", await self._service.add(name, 1), self._counts[name])

    async def _order(self, item: str) -> None:
        self._orders[item] += 1
        order_id = uuid.uuid4().hex
        receipt = await self._service.order(order_id, item, CENTS)
        _expect(f"the receipt of order {order_id}", receipt, self._provider.receipts.get(order_id))

    def _cpu_seconds(self) -> float:
        return sum(process.cpu_seconds() for process in self._service.processes)


def _expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise PeerFailed(f"{what} is {found!r}, but should be {expected!r}")
