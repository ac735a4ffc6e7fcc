"""What a handler of the connection's own commands returns if it has no reply: none will be sent, or it comes later
(`ClientState.answer_when`, `ClientState.answer_later`)."""

from collections.abc import Callable
from typing import Final

import msgspec

from raftkv.commands.command import Kind
from raftkv.commands.replies import Reply


class NoReply(msgspec.Struct, eq=False):
    """A type of its own, because None is a reply."""


class ForMachine(NoReply, eq=False):
    """Have the machine execute `argv` instead, in its place among the client's other commands.

    translate: makes the client's reply from the machine's reply, which may be encoded already.
    cost: see `KeyQueries.cost_of`.
    """

    kind: Kind
    argv: list[bytes]
    translate: Callable[[Reply], Reply]
    cost: int = 0


NO_REPLY: Final = NoReply()
UNFINISHED: Final = NoReply()
"""A part of a long command is done, and its arguments are removed from the command. Or nothing could be done yet. The
handler is called again in the next pass of the event loop, for the rest."""
