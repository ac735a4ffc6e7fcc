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
