"""Delays the confirmation of SUBSCRIBE and UNSUBSCRIBE until the other members have the new subscriber counts.

    client ── SUBSCRIBE ──> member 1 ── SubscriberCounts, CountsQuery ──> member 2
    client <── subscribe ── member 1 <────────── CountsReply ──────────── member 2

So PUBLISH counts a confirmed subscriber at every member, and in every script. All subscriptions of one pass of the
event loop share the round trip. Nobody waits for a member without a link, or for one that is *late*: it has left a
query unanswered for too long. A late member still sends every message to all members.

Only the client's output waits. Its further subscriptions take effect at once, because libraries such as Celery
subscribe to a reply channel, and send their request without waiting for the confirmation.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Protocol, Self

from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.runtime.member import Member
from raftkv.wire.peer import FOR_CONFIRMATIONS, CountsQuery, CountsReply

LEADER_WAIT_MS_MAX: Final = 1000
"""How long a confirmation waits for the leader of any shard, whose counts decide what scripts do."""

FOLLOWER_WAIT_MS_MAX: Final = 50
"""The same for any other member. All output of the client is held meanwhile, and a minority must not stall it."""

SUBSCRIPTION_COMMANDS: Final = frozenset(f"{kind}{un}subscribe" for kind in ("", "p", "s") for un in ("", "un"))

WHILE_UNCONFIRMED: Final = SUBSCRIPTION_COMMANDS | {"ping"}
"""The commands that need not wait for earlier confirmations. Libraries put health checks between subscriptions."""


class ConfirmedClient(PartClient, Protocol):
    held: bytearray | None

    def hold(self, data: bytes) -> None: ...

    def take_held(self) -> bytes: ...


class Confirmations(FrontendPart[ConfirmedClient]):
    """Holds back confirmations until the other members have answered a query.

    has_told: whether all subscriber counts of this member have been sent to another one.
    """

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

        self._queries: deque[tuple[int, Callable[[], None]]] = deque()
        """The number of each open query, and what to call when it is answered."""

        self._unconfirmed: dict[ConfirmedClient, int] = {}
        """Client -> the size of its held output, up to the last confirmation."""

        self._transactions: dict[ConfirmedClient, Callable[[], object]] = {}
        """Client -> what answers its EXEC."""

        self._is_due = False

    def confirm(self, client: ConfirmedClient, replies: bytes) -> None:
        """Send `replies` when the other members have the present counts. Later messages are held behind them."""
        held_bytes = len(client.held or b"") + len(replies)
        self._begin_query(partial(self._send_held, client, held_bytes - self._unconfirmed.get(client, 0)))
        self._unconfirmed[client] = held_bytes
        client.hold(replies)  # last, because it may close the client

    def _send_held(self, client: ConfirmedClient, size_bytes: int) -> None:
        if client not in self._unconfirmed or client.held is None:
            return
        self._unconfirmed[client] -= size_bytes
        if self._unconfirmed[client]:
            data = bytes(client.held[:size_bytes])
            del client.held[:size_bytes]
        else:
            del self._unconfirmed[client]
            data = client.take_held()
        client.finish(data)

    def confirm_transaction(self, client: ConfirmedClient, answer: Callable[[], object]) -> None:
        """Like `confirm`, for a busy client whose reply may be too long to be encoded at once. `answer` sends it."""
        client.held = client.held or bytearray()
        self._transactions[client] = answer
        self._begin_query(partial(self._answer_transaction, client))

    def _answer_transaction(self, client: ConfirmedClient) -> None:
        if (answer := self._transactions.pop(client, None)) is not None:
            held = client.take_held()
            answer()
            if held:
                client.send_message(held)

    @property
    def must_wait(self) -> bool:
        """Whether there is a member to wait for."""
        return not all(map(self._is_late, self._unanswered))

    def _is_late(self, peer_id: int) -> bool:
        unanswered = self._unanswered[peer_id]
        if not unanswered:
            return False
        waited_ms = self.member.now_ms() - unanswered[0][1]
        return waited_ms >= FOLLOWER_WAIT_MS_MAX and (waited_ms >= LEADER_WAIT_MS_MAX or not self._leads(peer_id))

    def _leads(self, peer_id: int) -> bool:
        groups = self.member.replica.groups
        leader_id, _ = groups.leadership_of(groups.foreign.get(peer_id, groups.number))
        return peer_id == leader_id

    def _begin_query(self, then: Callable[[], None]) -> None:
        """Begin a query to the other members, and call `then` when each has answered, is late or has no link. Only the
        last query of a pass is sent. Its reply stands for the earlier ones, too."""
        self._number += 1
        self._queries.append((self._number, then))
        self.wake()
        for peer_id, unanswered in self._unanswered.items():
            if not self._is_late(peer_id):
                unanswered.append((self._number, self.member.now_ms()))
                self._unsent.add(peer_id)
        self.resume()

    def resume(self) -> None:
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
        return bool(self._queries)

    def _release(self) -> None:
        awaited = (each[0][0] for peer_id, each in self._unanswered.items() if each and not self._is_late(peer_id))
        oldest = min(awaited, default=self._number + 1)
        while self._queries and self._queries[0][0] < oldest:
            _, then = self._queries.popleft()
            then()

    def on_closed(self, client: ConfirmedClient) -> None:
        self._unconfirmed.pop(client, None)
        self._transactions.pop(client, None)

    def adopt(self, client: ConfirmedClient, before: Self) -> None:
        if before._unconfirmed.pop(client, None) is not None:
            self.confirm(client, b"")
        elif client in before._transactions:
            self.confirm_transaction(client, before._transactions.pop(client))
