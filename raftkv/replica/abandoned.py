"""Requests whose clients have closed their connections.

They are shed in an overload (`parts/shedding.py`), and when they are old (`OldWrites`).
"""

from abc import ABC, abstractmethod
from typing import Final

from raftkv.commands.command import WRITE
from raftkv.commands.failures import SHED, SHED_AS_OLD, Failure
from raftkv.replica.request import Request, Requester, apart

SHED_AFTER_MS: Final = 200

OLD_MS: Final = 500
"""A write that has waited this long at its member is old. In a healthy cluster, it leaves much sooner."""

AFTER_PAUSE_MS: Final = 1000
"""How long a member may take to read what has arrived while it was paused."""


class SheddableClient(ABC):
    """A `Requester` with a connection."""

    __slots__ = ()

    shed_with: Failure | None
    """The error of a request that was shed. All later ones get it, too."""

    @property
    @abstractmethod
    def has_left(self) -> bool:
        """Whether the client's input has ended, although the client has asked for replies."""

    @abstractmethod
    def check_socket(self) -> None:
        """Bring `has_left` up to date, without waiting for the event loop."""

    @abstractmethod
    def on_shed(self, error: Failure) -> None:
        """The client's request is about to be refused. Its later requests must not be executed without this one."""


def has_left(sender: Requester) -> bool:
    return isinstance(sender, SheddableClient) and sender.has_left


def is_abandoned(request: Request) -> bool:
    """Whether all clients of the request have left. False for internal requests, such as cross-shard steps."""
    responder: object = request.responder
    if not request.senders or (request.system and responder is not request.senders[0]):
        return False
    if request.route is not None and not request.route.may_be_shed:
        return False
    return all(map(has_left, request.senders))


def shed(request: Request, error: Failure = SHED) -> None:
    for sender in request.senders:
        assert isinstance(sender, SheddableClient)
        sender.on_shed(error)
    request.responder.on_not_done(error)


class OldWrites:
    """The filter that sheds old writes of clients that have left.

    A client that has timed out may have written newer values through another member. Its old write would revert them.
    So writes pass this filter before they leave their member, and when the member begins to lead.
    """

    def __init__(self) -> None:
        self._unknown_age_until_ms = 0

    def on_resumed(self, now_ms: int) -> None:
        """Treat all writes as old for AFTER_PAUSE_MS. This member was paused, so requests have waited in their sockets
        for an unknown time."""
        self._unknown_age_until_ms = now_ms + AFTER_PAUSE_MS

    def shed_from(self, requests: list[Request], now_ms: int) -> list[Request]:
        """Shed the old writes of clients that have left, and return all other requests. None of them may be in a log.

        `now_ms` must be fresh, because the process may have been paused since the pass began."""
        old_before_ms = max(now_ms - OLD_MS, self._unknown_age_until_ms)
        kept = []
        for request in requests:
            if request.since_ms < old_before_ms and request.kind is WRITE:
                kept += _without_abandoned(request)
            else:
                kept.append(request)
        return kept


def _has_abandoned_write(request: Request) -> bool:
    for sender in request.senders:
        if isinstance(sender, SheddableClient):
            sender.check_socket()
    return request.kind is WRITE and any(map(has_left, request.senders)) and any(map(is_abandoned, apart(request)))


def _without_abandoned(request: Request) -> list[Request]:
    if request.route is not None and any(map(_has_abandoned_write, request.route.carries)):
        request.responder.on_not_done(SHED_AS_OLD)  # its requests come back to this filter one by one
        return []
    if not _has_abandoned_write(request):
        return [request]
    kept = []
    for part in apart(request):
        if is_abandoned(part):
            shed(part, SHED_AS_OLD)
        else:
            kept.append(part)
    return kept
