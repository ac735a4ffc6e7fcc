"""Why this member has no link to another one. `RAFT.STATUS` reports it, for the health rules."""

from typing import Final

import trio

from raftkv.client.status import LinkFailure
from raftkv.errors import ProtocolError

REASON_LENGTH_MAX: Final = 500

LinkFailures = dict[int, LinkFailure]
"""Member -> why the last attempt to dial it has failed. A member with a link is not in it."""


class NoClusterThere(ProtocolError):
    """The process at a member's address has none of its data."""


class LinkRefused(ProtocolError):
    """A refused handshake with a known remedy. `raftkv status` shows that as the next step."""

    def __init__(self, reason: str, next_step: str) -> None:
        super().__init__(reason)
        self.next_step = next_step


def failure_of(peer_id: int, error: Exception) -> LinkFailure:
    """A member without a cluster refuses, too. But it has no data, so it cannot be serving."""
    was_connected = isinstance(error, ProtocolError | ConnectionError | trio.BrokenResourceError)
    is_refused = was_connected and not isinstance(error, NoClusterThere)
    return LinkFailure(peer_id, reason_of(error), is_refused, error.next_step if isinstance(error, LinkRefused) else "")


def reason_of(error: Exception) -> str:
    """Return one short line, whatever bytes the other end has sent."""
    return ascii(str(error) or type(error).__name__)[1:-1][:REASON_LENGTH_MAX]
