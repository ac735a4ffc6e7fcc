"""Machines whose effects and callbacks reach the outside, or misbehave. They also run under release 0.9.0."""

import asyncio
import threading
from pathlib import Path

import trio

import raftkv


def block(seconds):
    """Stands for a call into a blocking library."""
    threading.Event().wait(seconds)


async def take(seconds):
    with trio.move_on_after(seconds):
        await trio.sleep_forever()


class Billing(raftkv.Machine):
    """Its effects call a `Receiver`. While the file `unanswered` exists, they fail after that call."""

    count: int = 0

    def __init__(self, port: int = 0, unanswered: str = ""):
        self._port, self._unanswered = port, unanswered

    @raftkv.write
    def bill(self, text: str, seconds: float = 0) -> None:
        self.count += 1
        self.charge(text, seconds)

    @raftkv.write
    def bill_by_keyword(self, text: str) -> None:
        self.charge(seconds=0, text=text)

    @raftkv.write
    def bill_and_mail(self, text: str, seconds: float) -> None:
        self.bill(f"bill {text}", seconds)
        self.mail(f"mail {text}", seconds)

    @raftkv.write
    def misbehave(self, effect: str, seconds: float) -> None:
        getattr(self, effect)(seconds)

    @raftkv.read
    def billed(self) -> int:
        return self.count

    @raftkv.effect(durable=True)
    async def charge(self, text: str, seconds: float, *, effect_id: str) -> None:
        """The call comes first, so a cancelled effect shows as a repeat."""
        await self._post(effect_id, text)
        if seconds:
            await take(seconds)

    @raftkv.effect
    async def mail(self, text: str, seconds: float, *, effect_id: str) -> None:
        """The call comes last, so a cancelled effect shows as a loss."""
        await take(seconds)
        await self._post(effect_id, text)

    @raftkv.effect(durable=True)
    def on_event_loop(self, seconds: float) -> None:
        block(seconds)

    @raftkv.effect(durable=True)
    async def in_thread(self, seconds: float) -> None:
        await trio.to_thread.run_sync(block, seconds)

    async def _post(self, key, text):
        with trio.socket.socket() as sock:
            await sock.connect(("127.0.0.1", self._port))
            head = f"POST / HTTP/1.0\r\nIdempotency-Key: {key}\r\nContent-Length: {len(text)}\r\n\r\n"
            await sock.send((head + text).encode())
            if b" 204 " not in await sock.recv(100) or self._is_unanswered():
                raise ConnectionResetError

    def _is_unanswered(self):
        return self._unanswered and Path(self._unanswered).exists()


class BadCallbacks(Billing):
    """`at`: a role, or "terminate". There it blocks, and then raises an exception outside of `Exception`."""

    replicated_options = ()

    def __init__(self, at: str, seconds: float = 0):
        self._at, self._seconds = at, seconds

    def transition(self, role):
        if role == self._at:
            block(self._seconds)
            raise asyncio.CancelledError

    def terminate(self, reason):
        self.transition("terminate")

    def is_command(self, argv):
        if argv[-1] == b"restart":
            raise MemoryError
        if argv[-1] == b"exit":
            raise SystemExit
        return True
