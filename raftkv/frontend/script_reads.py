"""Tracks the keys that a script reads without declaring them, for a client with CLIENT TRACKING.

The script may run on another member, so it gets the wrapper WITHREADS, which returns these keys with its reply.
"""

from collections.abc import Callable

from msgspec.structs import replace

from raftkv.commands.replies import Reply
from raftkv.frontend.parts.tracking import Tracking
from raftkv.frontend.parts.users import is_script
from raftkv.machine.envelope import decode_envelope, queued_in
from raftkv.machine.internal_commands import exec_command
from raftkv.wire.resp_values import elements_of, is_array, value_of

Translate = Callable[[Reply], Reply]


def returning_reads(tracking: Tracking, command: list[bytes], then: Translate) -> tuple[list[bytes], Translate]:
    """Wrap a script, or those of a transaction. Also return the function that unwraps the reply, and passes it on to
    `then`."""
    queued = queued_in(command)
    positions = [position for position, each in enumerate(queued) if _needs_wrapper(each)]
    if not positions:  # the script was in an EXEC that is refused
        return command, then
    tracking.has_unwrapped_script = False
    commands = [_wrapped(each) if _needs_wrapper(each) else each for each in queued]
    envelope = decode_envelope(command)
    if (transaction := envelope.transaction()) is None:
        return commands[0], lambda reply: then(_unwrapped(tracking, reply))
    envelope.argv = exec_command(commands, transaction.databases, transaction.watched)
    return envelope.encode(), lambda reply: then(_each_unwrapped(tracking, positions, reply))


def _needs_wrapper(command: list[bytes]) -> bool:
    """A session stores the reply, and may repeat it to a client without tracking."""
    envelope = decode_envelope(command)
    return envelope.session is None and is_script(envelope.argv)


def _wrapped(script: list[bytes]) -> list[bytes]:
    return replace(decode_envelope(script), returns_reads=True).encode()


def _unwrapped(tracking: Tracking, reply: Reply) -> Reply:
    if not is_array(reply):  # an error
        return reply
    result, keys = elements_of(reply)
    tracking.on_undeclared(value_of(keys))
    return result


def _each_unwrapped(tracking: Tracking, positions: list[int], reply: Reply) -> Reply:
    if not is_array(reply):
        return reply
    replies = list(elements_of(reply))
    for position in positions:
        replies[position] = _unwrapped(tracking, replies[position])
    return replies
