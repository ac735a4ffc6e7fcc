"""The machine of `effects.py`. Earlier releases can run it, too."""

import trio

import raftkv


class Sender(raftkv.Machine):
    @raftkv.write
    def send(self, effect: str) -> None:
        getattr(self, effect)(1)

    @raftkv.effect
    def plain(self, number: int) -> None:
        pass

    @raftkv.effect(durable=True)
    def durable(self, number: int) -> None:
        pass

    @raftkv.effect(durable=True)
    async def waiting(self, number: int) -> None:
        await trio.sleep(number / 1000)
