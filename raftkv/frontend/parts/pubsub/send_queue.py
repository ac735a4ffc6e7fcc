"""The frames of Pub/Sub messages that one other member has not confirmed yet.

    published ──> waiting ──> in flight ──> confirmed
                     ^            │
                     └────────────┘ the link breaks

A member that gets more messages than it can deliver must still hear the leader. So at most `WINDOW_BYTES` are in
flight. Frames that wait too long, or are too many, are replaced by one frame that reports the gap.
"""

from collections import deque
from itertools import chain
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.wire.peer import Publications

WINDOW_BYTES: Final = 4 * 1024 * 1024
WAITING_BYTES_MAX: Final = 32 * 1024 * 1024

KEPT_MS: Final = 10_000
"""How long a frame waits for a member without a link."""

STALLED_MS: Final = 2000
"""A member that has delivered nothing for this time holds nobody up any more."""


class KeptFrame(msgspec.Struct, frozen=True, gc=False):
    """A frame, with the size that its receiver confirms, and a time at which all its messages were published."""

    frame: Publications
    size_bytes: int
    published_ms: int

    def as_gap(self) -> KeptFrame:
        """Return what takes the place of this frame, and of dropped ones before it."""
        return KeptFrame(Publications([], self.frame.instance, self.frame.count, is_gap=True), 0, self.published_ms)


class SendQueue:
    """The unconfirmed frames for one member.

    moved_ms: when the member last had nothing to deliver, or confirmed something.
    """

    def __init__(self) -> None:
        self.is_linked = False
        self.waiting: deque[KeptFrame] = deque()
        self.in_flight: deque[KeptFrame] = deque()
        self.waiting_bytes = self.in_flight_bytes = 0
        self.moved_ms = 0

    def add(self, kept: KeptFrame) -> bool:
        """Keep a frame until it is confirmed. Return whether to send it now."""
        if self.is_linked and not self.waiting and self.in_flight_bytes < WINDOW_BYTES:
            if not self.in_flight_bytes:
                self.moved_ms = kept.published_ms
            self.in_flight.append(kept)
            self.in_flight_bytes += kept.size_bytes
            return True
        self.waiting.append(kept)
        self.waiting_bytes += kept.size_bytes
        return False

    def take(self) -> list[Publications]:
        """Return the waiting frames that may be sent now."""
        frames = []
        while self.is_linked and self.waiting and self.in_flight_bytes < WINDOW_BYTES:
            kept = self.waiting.popleft()
            self.waiting_bytes -= kept.size_bytes
            self.in_flight.append(kept)
            self.in_flight_bytes += kept.size_bytes
            frames.append(kept.frame)
        return frames

    def on_confirmed(self, size_bytes: int, now_ms: int) -> None:
        self.moved_ms = now_ms
        while size_bytes > 0 and self.in_flight:
            confirmed_bytes = self.in_flight.popleft().size_bytes
            self.in_flight_bytes -= confirmed_bytes
            size_bytes -= confirmed_bytes

    def is_moving(self, now_ms: int) -> bool:
        """Whether it is worth waiting for the member."""
        return self.is_linked and now_ms - self.moved_ms < STALLED_MS

    def has_messages_up_to(self, count: int) -> bool:
        """Whether any of the first `count` messages of the stream is unconfirmed."""
        oldest = next((kept for kept in chain(self.in_flight, self.waiting) if kept.size_bytes), None)
        return oldest is not None and oldest.frame.count <= count

    def drop_excess(self, now_ms: int) -> int:
        """Replace the frames that cannot wait any longer by a gap. Return their size."""
        waiting, before_bytes, last = self.waiting, self.waiting_bytes, None
        is_full = before_bytes - waiting[-1].size_bytes >= WAITING_BYTES_MAX if waiting else False
        while waiting and (is_full or (not self.is_linked and now_ms - waiting[0].published_ms > KEPT_MS)):
            last = waiting.popleft()
            self.waiting_bytes -= last.size_bytes
        if last is not None:
            waiting.appendleft(last.as_gap())
        return before_bytes - self.waiting_bytes

    def on_link_down(self) -> None:
        self.is_linked = False
        self.waiting.extendleft(reversed(self.in_flight))
        self.waiting_bytes += self.in_flight_bytes
        self.in_flight.clear()
        self.in_flight_bytes = 0

    def on_link_up(self, now_ms: int) -> None:
        """Tell each frame's age. It is a little too low, because the receiver's clock may run slower."""
        self.is_linked, self.moved_ms = True, now_ms
        self.waiting = deque(
            replace(kept, frame=replace(kept.frame, age_ms=max(0, now_ms - kept.published_ms - 1) * 9 // 10))
            for kept in self.waiting
        )
