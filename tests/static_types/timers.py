"""Timers, and the results of effects."""

from typing import assert_type

import raftkv


class Shop(raftkv.Machine):
    unpaid_until: raftkv.Map[int, int]

    @raftkv.timer("unpaid_until")
    def expire(self, number: int) -> None:
        self.expire("one")  # type: ignore[arg-type]

    @raftkv.write
    def paid(self, number: int, *, receipt: str) -> None:
        pass

    @raftkv.effect(durable=True)
    async def charge(self, number: int) -> raftkv.Then:
        raftkv.then(self.paid, "one", receipt="r")  # type: ignore[arg-type]
        raftkv.then(self.paid, number, receipt=1)  # type: ignore[arg-type]
        raftkv.then(self.paid, number)  # type: ignore[call-arg]
        return assert_type(raftkv.then(self.paid, number, receipt="r"), raftkv.Then)

    @raftkv.effect(durable=True, timeout_ms=1000, max_attempts=5, on_failure="paid")
    async def look_up(self, number: int, receipt: str) -> None:
        assert_type(await raftkv.offload(blocking, number), str)
        assert_type(await raftkv.offload(with_asyncio, number=number), str)
        assert_type(await raftkv.offload(lambda: with_asyncio(number)), str)
        await raftkv.offload(blocking, receipt)  # type: ignore[call-overload]
        await raftkv.offload(with_asyncio)  # type: ignore[call-overload]


def blocking(number: int) -> str:
    return str(number)


async def with_asyncio(number: int) -> str:
    return str(number)
