"""A machine whose effects, results and timers releases have recorded. Do not edit it."""

import os

import trio

import raftkv

HANG_IN = "TEST_COURIER_HANGS_IN"
"""If this variable names a directory, the effect of a slow parcel writes its ID there, and never completes."""


class Courier(raftkv.Machine):
    name = "courier"
    receipts: raftkv.Map[str, str]
    due_at: raftkv.Map[str, int]

    @raftkv.write
    def send(self, parcel: str) -> None:
        self.announce(parcel)
        self.deliver(parcel, reason="sent")

    @raftkv.write
    def schedule(self, parcel: str, delay_ms: int) -> None:
        self.due_at[parcel] = self.time_ms + delay_ms

    @raftkv.timer("due_at")
    def send_due(self, parcel: str) -> None:
        self.deliver(parcel, f"due at {self.time_ms}")

    @raftkv.effect
    def announce(self, parcel: str) -> None:
        """A plain effect takes up an ID, too."""

    @raftkv.effect(durable=True)
    async def deliver(self, parcel: str, reason: str, *, effect_id: str) -> raftkv.Then:
        if parcel.startswith("slow") and HANG_IN in os.environ:
            await trio.Path(os.environ[HANG_IN], f"{parcel} {effect_id}").touch()
            await trio.sleep_forever()
        return raftkv.then(self.delivered, parcel, f"{reason} as {effect_id}")

    @raftkv.write
    def delivered(self, parcel: str, receipt: str) -> None:
        self.receipts[parcel] = self.receipts.get(parcel, "") + receipt  # shows a result that is recorded twice

    @raftkv.read
    def receipt(self, parcel: str) -> str | None:
        return self.receipts.get(parcel)

    @raftkv.read
    def deadline(self, parcel: str) -> int | None:
        return self.due_at.get(parcel)
