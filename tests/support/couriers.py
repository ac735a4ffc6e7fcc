"""Machines whose effects give up, and a checker of how each one ends."""

import json
import urllib.request
from collections import Counter

import raftkv
from tests.support.billing import block

_OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def post(url, key):
    _OPENER.open(urllib.request.Request(url, b"", {"Idempotency-Key": key}), timeout=1000).close()


class Courier(raftkv.Machine):
    outcomes: raftkv.Map[int, list[str]]
    refuses: bool = False

    @raftkv.write
    def send(self, url: str, first: int, count: int = 1) -> None:
        for number in range(first, first + count):
            if number not in self.outcomes:
                self.outcomes[number] = []
                self.deliver(url, number)

    @raftkv.write
    def send_slowly(self, url: str, seconds: float) -> None:
        self.deliver_slowly(url, seconds)

    @raftkv.write
    def refuse(self, refuses: bool) -> None:
        self.refuses = refuses

    @raftkv.read
    def count(self) -> int:
        return len(self.outcomes)

    @raftkv.read
    def ended(self) -> str:
        return json.dumps([*self.outcomes.items()])

    @raftkv.effect(durable=True, max_attempts=5, on_failure="failed")
    async def deliver(self, url: str, number: int, *, effect_id: str) -> raftkv.Then:
        await self._call(url, effect_id)
        return raftkv.then(self.delivered, number)

    @raftkv.effect(durable=True, timeout_ms=60_000)
    async def deliver_slowly(self, url: str, seconds: float, *, effect_id: str) -> None:
        await self._call(url, effect_id)
        await raftkv.offload(block, seconds)

    @raftkv.write
    def delivered(self, number: int) -> None:
        self.failed(number, "result")

    @raftkv.write
    def failed(self, number: int, error: str) -> None:
        self.outcomes[number].append(error)
        if self.refuses:
            raise raftkv.Refused("not now")

    async def _call(self, url, key):
        await raftkv.offload(post, url, key)


def post_slowly(url, key):
    post(url, key)
    block(1)


class HurriedCourier(Courier):
    @raftkv.write
    def work(self) -> None:
        block(0.01)

    @raftkv.effect(durable=True, timeout_ms=5000, max_attempts=3, on_failure="failed")
    async def deliver(self, url: str, number: int, *, effect_id: str) -> raftkv.Then:
        await raftkv.offload(post_slowly, url, effect_id)
        return raftkv.then(self.delivered, number)


def check_endings(ended, discards):
    """`ended`: the reply to ENDED, once the outbox is empty. `discards`: (number, the reply to its discard), with None
    for an error. Returns how many have ended in each way."""
    endings = Counter()
    for number, outcomes in json.loads(ended):
        ways = outcomes + ["discard"] * discards.count((number, 1))
        if not ways and (number, None) in discards:
            ways = ["unconfirmed discard"]
        assert len(ways) == 1, f"effect {number} has not ended in one way: {ways}"
        endings.update(ways)
    return endings
