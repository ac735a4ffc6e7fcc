"""Requests whose clients have closed their connections. `parts/shedding.py` decides when they are refused."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Final

from raftkv.commands.failures import SHED
from raftkv.group.request import Request, Requester

SHED_AFTER_MS: Final = 200


class SheddableClient(ABC):
    """A `Requester` with a connection."""

    __slots__ = ()

    @property
    @abstractmethod
    def has_left(self) -> bool:
        """Whether the client's input has ended, although the client has asked for replies."""

    @abstractmethod
    def on_shed(self) -> None:
        """The client's request is about to be refused. Its later requests must not be executed without this one."""


def has_left(sender: Requester) -> bool:
    return isinstance(sender, SheddableClient) and sender.has_left


def is_abandoned(request: Request) -> bool:
    """Whether all clients of the request have left. False for internal requests, such as cross-shard steps."""
    responder: object = request.responder
    if not request.senders or request.route is not None or (request.system and responder is not request.senders[0]):
        return False
    return all(map(has_left, request.senders))


def shed(request: Request) -> None:
    for sender in request.senders:
        assert isinstance(sender, SheddableClient)
        sender.on_shed()
    request.responder.on_not_done(SHED)
