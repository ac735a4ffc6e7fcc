"""Disconnects clients that this member cannot serve, so that they connect to another one.

A proxy keeps the connections of a draining member, and a Kubernetes Service never closes any. So the member closes:

- subscribers and tracking clients, if its disk has left it behind. Their messages come from entries that it does not
  get. With a backlog they stay, because their messages are only late, and a disconnection would lose them.
- subscribers that have missed a message (`pubsub/publishing.py`).
- clients whose commands have failed because it lacks the newest change of users.

Each first gets the replies to its commands in flight, so no job is lost. `blocking/clients.py` has blocked clients.
"""

from collections.abc import Iterable, Mapping
from typing import Final, Protocol, cast

from raftkv.frontend.part import EventHandlers, FrontendPart
from raftkv.frontend.parts.tracking import TrackingClient
from raftkv.health.problems import STALLED_MS
from raftkv.net.rate_limit import RateLimit
from raftkv.replica.events import UsersOutdated
from raftkv.runtime.member import Member

UNREADY_MS: Final = 8000
"""After this time, a load balancer sends no new connections to an unready member. The chart's probe needs six seconds.
A subscriber that was disconnected earlier could come back, and would then stay."""

INTERVAL_MS: Final = 500


class StrandedClient(TrackingClient, Protocol):
    is_dismissed: bool
    can_take_fast_path: bool

    @property
    def waiting(self) -> object: ...


class StrandedClients(FrontendPart[StrandedClient]):
    def __init__(self, member: Member, clients: Mapping[int, StrandedClient]) -> None:
        super().__init__(member)
        self._clients = clients
        self._dismissals = RateLimit()
        self._due_ms = 0
        self._drained_ms: int | None = None
        """While the disk is bad: when load balancers have noticed that. Clients that connect later have chosen this
        member, and would only come back."""

    def dismiss(self, client: StrandedClient, reason: str) -> None:
        """End the connection when the commands in flight are answered. Later commands are not executed."""
        if client.closed or client.is_dismissed:
            return
        client.is_dismissed, client.can_take_fast_path = True, False
        if not client.busy:
            client.finish(b"")
        if count := self._dismissals.count(self.member.now_ms()):
            self.member.log.warning("clients_disconnected", reason=reason, clients=count)

    def dismiss_subscriber(self, client: StrandedClient, reason: str) -> None:
        """Like `dismiss`. With RESP3, a subscriber can also be blocked, and that may never end."""
        self.dismiss(client, reason)
        if client.waiting is not None:
            client.close(reason)

    def events(self) -> EventHandlers:
        return {UsersOutdated: self._on_users_outdated}

    def _on_users_outdated(self, event: UsersOutdated) -> None:
        for client in cast("Iterable[StrandedClient]", event.clients):
            self.dismiss(client, "this member lacks the newest ACL change")

    def on_tick(self, now_ms: int) -> bool:
        is_left_behind = self.member.replica.lagging.left_behind_ms > 0
        if now_ms < self._due_ms or (not is_left_behind and self._drained_ms is None):
            return False
        self._due_ms = now_ms + INTERVAL_MS
        status = self.member.replica.status()
        if status.has_disk_room and status.disk_stalled_ms < STALLED_MS:
            self._drained_ms = None
        elif self._drained_ms is None:
            self._drained_ms = now_ms + UNREADY_MS
        elif is_left_behind and now_ms >= self._drained_ms:
            self._dismiss_listeners(self._drained_ms)
        return False

    def _dismiss_listeners(self, connected_before_ms: int) -> None:
        """This is repeated, because an idle connection of a pool may subscribe at any time."""
        for client in list(self._clients.values()):
            listens = client.subscriptions is not None or client.tracking is not None
            if listens and client.connected_ms < connected_before_ms:
                self.dismiss(client, "the disk of this member is full or stalled, so it gets no messages from the log")
