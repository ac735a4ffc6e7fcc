"""The TLS handshakes of clients, in a thread of their own.

A handshake takes 0.4 to 4 ms of processor time, a hundred times as long as a command. In the event loop, a few hundred
unauthenticated clients per second would hold up everybody. OpenSSL needs no interpreter lock while it computes, so the
event loop goes on meanwhile. When a handshake is done, the event loop gets the client.

    event loop --begin--> thread: receive, compute, send, receive ... --> event loop: `on_done` or `on_failed`

Unauthenticated clients cannot take up everything. There are at most `HANDSHAKES_MAX` at a time, and at most half as
many as clients. A new one ends the oldest. Each has `HANDSHAKE_MS_MAX`. While there is a lot to do, the thread rests as
long as it works, so that the other processes of this machine get their turn.
"""

import contextlib
import socket
import ssl
import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from queue import Empty, SimpleQueue
from typing import Final

from raftkv.net.event_loop import EventLoop, Waker
from raftkv.net.tls import HANDSHAKE_BYTE, TlsSocket
from raftkv.portable.polling import ARRIVED, WakeupFd, has_ended, new_poller
from raftkv.runtime import clock

HANDSHAKES_MAX: Final = 4096
"""Enough for the clients of a member that has just failed. A half handshake takes up about 25 KB."""

WAITING_MAX: Final = 1000
"""How many clients may wait for the thread to look at them. When unauthenticated clients send more handshakes than the
thread can do, these clients would otherwise take up all the files that the process may open."""

HANDSHAKE_MS_MAX: Final = 10_000
LOOK_INTERVAL_S: Final = 1.0
EVENTS_AT_ONCE: Final = 16
REST_MS_MIN: Final = 5
"""After more work than this without a pause, the thread rests."""

BACKED_UP_MS: Final = 200
"""Handshakes are backed up only if the thread has not caught up with them for this long (`parts/accept_queue.py`)."""


@dataclass(slots=True, eq=False)
class Newcomer:
    """A client that has no TLS yet.

    received: what it has sent already.
    """

    sock: socket.socket
    context: ssl.SSLContext
    address: str
    local_address: str
    received: bytes = b""
    since_ms: int = field(default_factory=clock.now_ms)
    due_ms: int = 0
    tls: TlsSocket | None = None

    @property
    def waited_ms(self) -> int:
        return clock.now_ms() - self.since_ms

    def advance(self) -> int:
        """Do the next part of the handshake. Returns what `TlsSocket.shake_hands` returns. Raises OSError, and
        SpeaksPlain for a client without TLS."""
        if self.tls is None:
            # A client that says nothing costs no more than its socket.
            first = self.received[:1] or self.sock.recv(1, socket.MSG_PEEK)
            if not first:
                raise ConnectionResetError(None, "closed before the handshake")
            if first != HANDSHAKE_BYTE:
                raise SpeaksPlain
            if has_ended(self.sock.fileno()):  # it has timed out, and its handshake would delay those that still wait
                raise ConnectionResetError(None, "closed before the handshake")
            self.tls = TlsSocket(self.sock, self.context, server_side=True, received=self.received)
        return self.tls.shake_hands()


class SpeaksPlain(Exception):
    """The client has sent something else than the beginning of a handshake."""


class TlsHandshakes:
    """The handshake thread and its queues.

    on_done: gets each client whose handshake is done. Called in the event loop, like `on_failed`.

    on_failed: gets each other client with the reason, and closes its socket.
    """

    def __init__(
        self,
        event_loop: EventLoop,
        on_done: Callable[[Newcomer], None],
        on_failed: Callable[[Newcomer, Exception], None],
        clients_max: int,
    ) -> None:
        self._in_progress_max = max(1, min(HANDSHAKES_MAX, clients_max // 2))
        self._waiting_max = min(WAITING_MAX, (clients_max + 1) // 2)
        self._on_done, self._on_failed = on_done, on_failed
        self._new: SimpleQueue[Newcomer | None] = SimpleQueue()
        self._ended: deque[tuple[Newcomer, Exception | None]] = deque()
        self._waker = Waker(event_loop, self._on_wake)
        self._poller = new_poller()
        self._wakeup = WakeupFd()
        """Wakes the thread."""

        self._poller.register(self._wakeup.fd, ARRIVED)
        self._thread: threading.Thread | None = None
        self._in_progress: dict[int, Newcomer] = {}
        """Descriptor -> client, the oldest first. Only the thread uses it."""

        self._busy_since_ms: int | None = None

    def are_backed_up(self, limit_ms: int) -> bool:
        since_ms = self._busy_since_ms
        return since_ms is not None and clock.now_ms() - since_ms >= max(limit_ms, BACKED_UP_MS)

    def begin(self, newcomer: Newcomer) -> None:
        if self._new.qsize() >= self._waiting_max:
            return self._on_failed(newcomer, TimeoutError(None, "too many handshakes are ahead of this one"))
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="tls", daemon=True)
            self._thread.start()
        self._new.put(newcomer)
        self._wakeup.set()
        return None

    def _on_wake(self) -> None:
        while self._ended:
            newcomer, error = self._ended.popleft()
            if error is None:
                self._on_done(newcomer)
            else:
                self._on_failed(newcomer, error)

    def close(self) -> None:
        """End the thread, and close the sockets of all handshakes that are in progress."""
        if self._thread is not None:
            self._new.put(None)
            self._wakeup.set()
            self._thread.join()
        for newcomer in (*self._in_progress.values(), *(newcomer for newcomer, _ in self._ended)):
            newcomer.sock.close()
        self._waker.close()
        self._poller.close()
        self._wakeup.close()

    # ---- in the thread

    def _run(self) -> None:
        rested_ms = 0
        """The processor time of this thread when it last had nothing to do, or last rested."""

        while True:
            events = self._poller.poll(0, EVENTS_AT_ONCE)
            if not events:
                rested_ms = clock.computed_ms()
                self._busy_since_ms = None
                events = self._poller.poll(LOOK_INTERVAL_S, EVENTS_AT_ONCE)
            now_ms = clock.now_ms()
            self._busy_since_ms = self._busy_since_ms or now_ms
            for fd, _ in events:
                if fd == self._wakeup.fd:
                    if not self._take_new(now_ms):
                        return
                elif fd in self._in_progress:  # a new client may have needed its place just now
                    self._advance(self._in_progress[fd])
            self._end_late(now_ms)
            worked_ms = clock.computed_ms() - rested_ms
            if worked_ms >= REST_MS_MIN:
                clock.sleep(worked_ms / 1000)
                rested_ms += worked_ms

    def _take_new(self, now_ms: int) -> bool:
        """Returns False when the thread must end."""
        self._wakeup.clear()
        with contextlib.suppress(Empty):
            while (newcomer := self._new.get_nowait()) is not None:
                newcomer.due_ms = now_ms + HANDSHAKE_MS_MAX
                self._in_progress[newcomer.sock.fileno()] = newcomer
                self._poller.register(newcomer.sock.fileno(), ARRIVED)
                if newcomer.received:
                    self._advance(newcomer)
                if len(self._in_progress) > self._in_progress_max:
                    self._end(
                        next(iter(self._in_progress.values())), TimeoutError(None, "newer clients needed its place")
                    )
            return False
        return True

    def _advance(self, newcomer: Newcomer) -> None:
        try:
            event = newcomer.advance()
        except Exception as error:  # an exception costs one client
            self._end(newcomer, error)
        else:
            if event:
                self._poller.modify(newcomer.sock.fileno(), event)
            else:
                self._end(newcomer, None)

    def _end_late(self, now_ms: int) -> None:
        while self._in_progress:
            oldest = next(iter(self._in_progress.values()))
            if oldest.due_ms > now_ms:
                return
            self._end(oldest, TimeoutError(None, "the handshake took too long"))

    def _end(self, newcomer: Newcomer, error: Exception | None) -> None:
        del self._in_progress[newcomer.sock.fileno()]
        self._poller.unregister(newcomer.sock.fileno())
        self._ended.append((newcomer, error))
        self._waker.wake()
