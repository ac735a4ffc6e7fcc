"""Delays the confirmation of SUBSCRIBE and UNSUBSCRIBE until the other members have the new subscriber counts.

    client ── SUBSCRIBE ──> member 1 ── SubscriberCounts, CountsQuery ──> member 2
    client <── subscribe ── member 1 <────────── CountsReply ──────────── member 2

So PUBLISH counts a confirmed subscriber at every member, and in every script. All subscriptions of one pass of the
event loop share the round trip. Nobody waits for a member without a link, or for one that is *late*: it has left a
query unanswered for `WAIT_MS_MAX`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from itertools import takewhile
from typing import Any, Final, Protocol, Self

from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.runtime.member import Member
from raftkv.wire.peer import FOR_CONFIRMATIONS, CountsQuery, CountsReply

WAIT_MS_MAX: Final = 1000

_QUERIES_SINCE: Final = 12
"""The first protocol version with these messages."""

SUBSCRIPTION_COMMANDS: Final = frozenset(f"{kind}{un}subscribe" for kind in ("", "p", "s") for un in ("", "un"))


class ConfirmedClient(PartClient, Protocol):
    held: bytearray | None

    def take_held(self) -> bytes: ...


class Confirmations(FrontendPart[ConfirmedClient]):
    """has_told: whether all subscriber counts of this member have been sent to another one."""

    receives = FOR_CONFIRMATIONS

    def __init__(self, member: Member, has_told: Callable[[int], bool]) -> None:
        super().__init__(member)
        member.links.add_user(self)
        self._has_told = has_told
        self._number = 0
        """That of the last query."""

        self._unanswered: dict[int, deque[tuple[int, int]]] = {}
        """Linked member -> the numbers of the queries that it has not answered, and since when."""

        self._unsent: set[int] = set()
        """The members to which the last query has not been sent yet."""

        self._waiting: dict[ConfirmedClient, tuple[int, Callable[[], object]]] = {}
        """Client -> its query, and what answers it. The oldest comes first."""

        self._is_due = False

    def confirm(self, client: ConfirmedClient, answer: Callable[[], object]) -> None:
        """Call `answer` when the other members have the present counts. Until then, the client is busy, and its
        messages are held."""
        self._begin_query()
        client.busy = True
        client.held = client.held or bytearray()
        self._waiting[client] = self._number, answer
        self.wake()

    @property
    def must_wait(self) -> bool:
        """Whether there is a member to wait for."""
        return not all(map(self._is_late, self._unanswered.values()))

    def _is_late(self, unanswered: deque[tuple[int, int]]) -> bool:
        return bool(unanswered) and self.member.now_ms() - unanswered[0][1] >= WAIT_MS_MAX

    def _begin_query(self) -> None:
        """Only the last query of a pass is sent. Its reply stands for the earlier ones, too."""
        self._number += 1
        for peer_id, unanswered in self._unanswered.items():
            if not self._is_late(unanswered):
                unanswered.append((self._number, self.member.now_ms()))
                self._unsent.add(peer_id)
        self.go_on()

    def go_on(self) -> None:
        if not self._is_due:
            self._is_due = True
            self.member.event_loop.send_at_end(self)

    def send_what_is_due(self) -> None:
        """Send the query behind the counts. Many of them take several passes."""
        self._is_due = False
        told = sorted(filter(self._has_told, self._unsent))
        self._unsent.difference_update(told)
        if self._unsent:
            self.member.event_loop.call_soon(self)
        self.member.links.send_all([(peer_id, CountsQuery(self._number)) for peer_id in told])

    def on_link_up(self, peer_id: int) -> None:
        link = self.member.links.get(peer_id)
        if link is not None and link.protocol >= _QUERIES_SINCE:
            self._unanswered[peer_id] = deque()

    def on_link_down(self, peer_id: int) -> None:
        self._unanswered.pop(peer_id, None)
        self._unsent.discard(peer_id)

    def on_message(self, peer_id: int, message: Any) -> None:
        if isinstance(message, CountsQuery):
            self.member.links.send_all([(peer_id, CountsReply(message.number))])
            return
        unanswered = self._unanswered.get(peer_id)
        while unanswered and unanswered[0][0] <= message.number:
            unanswered.popleft()
        self._release()

    def on_tick(self, now_ms: int) -> bool:  # noqa: ARG002
        self._release()
        return bool(self._waiting)

    def _release(self) -> None:
        awaited = (each[0][0] for each in self._unanswered.values() if each and not self._is_late(each))
        oldest = min(awaited, default=self._number + 1)
        for client, (_, answer) in [*takewhile(lambda item: item[1][0] < oldest, self._waiting.items())]:
            self._waiting.pop(client, None)
            held = client.take_held()
            answer()
            if held:
                client.send_message(held)

    def on_closed(self, client: ConfirmedClient) -> None:
        self._waiting.pop(client, None)

    def adopt(self, client: ConfirmedClient, before: Self) -> None:
        if client in before._waiting:
            self._waiting[client] = self._number, before._waiting.pop(client)[1]
            self.wake()
