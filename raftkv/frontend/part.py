"""What a capability for clients looks like: a *part*, such as tracking or CLIENT PAUSE.

`Frontend` keeps all parts in one list, and tells them what happens, in the order of this list. Ordinary commands
pass through no part. A part that has to see every command says so by `watch`, for as long as it has to.
"""

from collections.abc import Callable, Mapping
from typing import Any, Protocol, Self

from raftkv.commands.replies import Reply
from raftkv.runtime.member import Member


class PartClient(Protocol):
    """A `ClientState`, as parts know it. A part that keeps something in the client adds its field to this."""

    id: int
    address: str
    connected_ms: int
    name: bytes
    resp3: bool
    busy: bool
    closed: bool
    ending: bool
    pipeline: list[list[bytes]]

    def answer(self, reply: Reply, resp3: bool) -> None: ...

    def finish(self, data: bytes) -> None: ...

    def send_message(self, data: bytes) -> None: ...

    def close(self, reason: str) -> None: ...

    def fail(self, error: Exception) -> None: ...


EventHandlers = Mapping[type, Callable[[Any], object]]


class FrontendPart[C]:
    """A part overrides only the methods that it needs. Its type argument is what it has to know of a client."""

    def __init__(self, member: Member) -> None:
        self.member = member

    def wake(self) -> None:
        """Have a tick come every few milliseconds, until `on_tick` returns False."""
        self.member.awake.add(self)

    def watch(self, is_wanted: bool) -> None:
        """Have all commands of all clients take the way of the dispatcher, or end that."""
        (self.member.watching.add if is_wanted else self.member.watching.discard)(self)

    def events(self) -> EventHandlers:
        """Return the events of the group that this part handles, by their types."""
        return {}

    def on_tick(self, now_ms: int) -> bool:  # noqa: ARG002
        """Time has passed: up to half a second on an idle member. Return whether to be awake."""
        return False

    def on_settings(self) -> None:
        """Other settings or other users are in force."""

    def on_reset(self, client: C) -> None:
        """The client has sent RESET."""

    def on_closed(self, client: C) -> None:
        self.on_reset(client)

    def adopt(self, client: C, before: Self) -> None:
        """Take over a client from the same part of the member's previous incarnation."""
