"""An overloaded member lets new connections wait, so that it can answer its other clients in time.

Clients that time out reconnect and retry. If all were served at once, each request would wait until its client is about
to give up, and the retries would sustain the overload. The queue acts like a bounded connection pool instead.

It is used only after many clients have given up while requests or TLS handshakes were backed up. A batch job has a
backlog, too, so one counts only if it is long in relation to those clients' timeouts. The queue then admits:

- newest first, because these have most of their timeout left. The rate drops to zero when requests are backed up, and
  otherwise doubles with each interval, as in TCP's slow start: the load of a new connection shows only later;
- one for each client that closes after its last reply, so that a connection for each request, as in PHP, keeps working;
- the oldest in each interval, so that nobody starves. Impatient clients leave the queue, so operators soon get in.

The kernel's listen queue can do none of this, and a proxy keeps it full of clients that have left.
"""

import socket
from collections import OrderedDict, deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from statistics import median_low
from typing import Final, NamedTuple, Protocol

from raftkv.commands.failures import NOT_ADMITTED
from raftkv.frontend.part import FrontendPart
from raftkv.frontend.parts.statistics import Stats
from raftkv.health.problems import OVERLOAD_S
from raftkv.portable.polling import ARRIVED, BROKEN, EDGE_TRIGGERED, ENDING
from raftkv.replica.abandoned import SHED_AFTER_MS
from raftkv.runtime.member import Member
from raftkv.wire.resp_encode import encode

INTERVAL_MS: Final = 100
RATE_MIN: Final = 4
RATE_MAX: Final = 128
"""Connections per interval, while requests are not backed up. The maximum limits how many get in before a backlog
shows."""

DEPARTURES_MIN: Final = 32
DEPARTURES_WITHIN_MS: Final = 1000
"""So many clients must give up within this time to turn the queue on, or to keep it on."""

BACKLOG_SHARE: Final = 0.5
BACKLOG_MS_MIN: Final = 100
"""Requests are backed up if they wait for this share of those clients' median wait, and at least for this time."""

_PEEK_BYTES: Final = 64 * 1024
_REFUSAL: Final = encode(NOT_ADMITTED, False)


class AdmittedClient(Protocol):
    is_unanswered: bool


class _Queued(NamedTuple):
    since_ms: int
    serve: Callable[[], None]
    on_event: Callable[[int], None]


class _Departure(NamedTuple):
    at_ms: int
    waited_ms: int


class _LoopLag:
    """Measures how long connections wait for the event loop. Parsing and encoding can overload a member, too."""

    def __init__(self, member: Member) -> None:
        self._member = member
        self._since_ms: int | None = None
        self._last_lag_ms = 0
        self._valid_until_ms = 0

    def reaches(self, limit_ms: int) -> bool:
        """Whether the lag is at least `limit_ms`. Also begins the next measurement."""
        now_ms = self._member.now_ms()
        if self._since_ms is None:
            self._since_ms = now_ms
            self._member.event_loop.call_in_turn(self)
        return now_ms - self._since_ms >= limit_ms or (self._last_lag_ms >= limit_ms and now_ms < self._valid_until_ms)

    def resume(self) -> None:
        assert self._since_ms is not None
        now_ms = self._member.now_ms()
        self._last_lag_ms, self._since_ms = now_ms - self._since_ms, None
        self._valid_until_ms = now_ms + 2 * self._last_lag_ms  # until the next result


class AcceptQueue(FrontendPart[AdmittedClient]):
    def __init__(self, member: Member, stats: Stats) -> None:
        super().__init__(member)
        self.waiting: OrderedDict[socket.socket, _Queued] = OrderedDict()
        self.handshakes_are_backed_up: Callable[[int], bool]
        """Set by `ClientPort`."""

        self._stats = stats
        self._loop_lag = _LoopLag(member)
        self._departures: deque[_Departure] = deque(maxlen=DEPARTURES_MIN)
        self._backlog_limit_ms = BACKLOG_MS_MIN
        self._overloaded_until_ms = 0
        self._interval_end_ms = 0
        self._next_rate = 0
        self._allowance = 0
        """How many more connections may be admitted in this interval."""

    @property
    def _is_backed_up(self) -> bool:
        limit_ms = self._backlog_limit_ms
        return (
            self._loop_lag.reaches(limit_ms)
            or self.handshakes_are_backed_up(limit_ms)
            or self.member.replica.shedding.is_backed_up(limit_ms)
        )

    @property
    def is_loop_overloaded(self) -> bool:
        """Whether clients give up, and commands wait for long before they reach the replica."""
        return self.member.now_ms() < self._overloaded_until_ms and self._loop_lag.reaches(BACKLOG_MS_MIN)

    def admits_at_once(self) -> bool:
        """Whether a new connection may skip the queue. It then counts as admitted."""
        if self._allowance:
            self._allowance -= 1
            return True
        return self.member.now_ms() >= self._overloaded_until_ms

    def add(self, sock: socket.socket, serve: Callable[[], None]) -> None:
        event_loop = self.member.event_loop
        queued = self.waiting[sock] = _Queued(self.member.now_ms(), serve, partial(self._on_event, sock))
        event_loop.add(sock.fileno(), queued, ARRIVED | ENDING | EDGE_TRIGGERED)
        event_loop.poller.pause_reading(sock.fileno())

    def on_left(self, waited_ms: int) -> None:
        """A client has left without its reply. If it has hardly waited, it did not want one."""
        if waited_ms < SHED_AFTER_MS:
            return
        now_ms, departures = self.member.now_ms(), self._departures
        departures.append(_Departure(now_ms, waited_ms))
        if len(departures) < DEPARTURES_MIN or now_ms - departures[0].at_ms > DEPARTURES_WITHIN_MS:
            return
        until_ms = now_ms + 1000 * OVERLOAD_S
        if until_ms < self._overloaded_until_ms + INTERVAL_MS:  # thousands may leave in a second
            return
        timeout_ms = median_low(each.waited_ms for each in departures)
        self._backlog_limit_ms = max(BACKLOG_MS_MIN, int(BACKLOG_SHARE * timeout_ms))
        if self._is_backed_up:
            self._overloaded_until_ms = until_ms
            self.wake()

    def on_closed(self, client: AdmittedClient) -> None:
        if self.waiting and not client.is_unanswered:
            self._allowance += 1

    def on_tick(self, now_ms: int) -> bool:
        is_overloaded = now_ms < self._overloaded_until_ms
        if not is_overloaded and not self.waiting:
            self._allowance = self._next_rate = 0
            return False
        self._admit_newest()
        if is_overloaded and self._is_backed_up:
            self._allowance = self._next_rate = 0
        if now_ms >= self._interval_end_ms:
            self._interval_end_ms = now_ms + INTERVAL_MS
            self._allowance = self._next_rate
            self._next_rate = min(max(RATE_MIN, 2 * self._next_rate), RATE_MAX)
            if self.waiting:
                self._take(next(iter(self.waiting))).serve()
        return True

    def _admit_newest(self) -> None:
        while self.waiting and self._allowance:
            self._allowance -= 1
            self._take(next(reversed(self.waiting))).serve()

    def _take(self, sock: socket.socket) -> _Queued:
        self.member.event_loop.remove(sock.fileno())
        return self.waiting.pop(sock)

    def _on_event(self, sock: socket.socket, events: int) -> None:
        """Refuse a client that has given up. One that sends and closes relies on the execution, and is served."""
        if not events & (ENDING | BROKEN):
            return
        queued, now_ms = self._take(sock), self.member.now_ms()
        sent = b""
        with suppress(OSError):
            sent = sock.recv(_PEEK_BYTES, socket.MSG_PEEK)
        if now_ms - queued.since_ms < SHED_AFTER_MS or _may_disable_replies(sent):
            queued.serve()
            return
        with sock, suppress(OSError):
            sock.recv(len(sent))  # closing with unread bytes would reset the connection
            sock.send(_REFUSAL)
        self._stats.rejected_connections += 1
        self._stats.shed_ms = now_ms
        self.on_left(now_ms - queued.since_ms)

    def close(self) -> None:
        for sock in list(self.waiting):
            self._take(sock)
            sock.close()


def _may_disable_replies(sent: bytes) -> bool:
    """Whether the input may contain CLIENT REPLY, whose commands are never shed."""
    text = sent.lower()
    return len(sent) == _PEEK_BYTES or (b"client" in text and b"reply" in text)
