"""Asks for the read index, with a read that has no commands."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from raftkv.commands.command import READ
from raftkv.commands.failures import Failure
from raftkv.commands.replies import Reply
from raftkv.group.request import INTERNAL, OwnResponder, Request
from raftkv.machine.interface import IN_DATABASE_0


def read_index_request(
    on_index: Callable[[int | None], None],
    on_failure: Callable[[Failure], object],
    *,
    remote: bool = False,
    readonly: bool = False,
) -> Request:
    """`on_index` gets the leader's answer, or None if this member is the confirmed leader and has applied the index.

    remote, readonly: see `Responder`.
    """
    return Request(READ, [], IN_DATABASE_0, 0, _IndexResponder(on_index, on_failure, remote, readonly), INTERNAL)


@dataclass(eq=False)
class _IndexResponder(OwnResponder):
    on_index: Callable[[int | None], None]
    on_failure: Callable[[Failure], object]
    remote: bool = False
    readonly: bool = False

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self.on_index(None)

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self.on_index(int(replies[0]))

    def on_failed(self, error: Failure) -> None:
        self.on_failure(error)
