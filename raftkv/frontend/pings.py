"""PING and ECHO among the state machine's commands, without the dispatcher. Here, both are called *pings*.

Their replies depend only on their arguments. So they pass the checks of a pipeline or a batch like any short command,
and are taken out just before it is submitted::

    sent        GET a   PING    GET b
    submitted   GET a           GET b
    replies     "1"     +PONG   "2"

A ping never reaches the log or another member, and succeeds even if the other commands fail. Subscribers, whose PING
has another reply, and open transactions are `special`, so they use the dispatcher.
"""

from collections.abc import Sequence
from itertools import compress
from operator import itemgetter, not_
from typing import Final

import msgspec

from raftkv.commands.replies import Reply, Simple, wrong_arity
from raftkv.compiled import has_compiled

PING_NAMES: Final = frozenset({b"PING", b"ping", b"ECHO", b"echo"})
PONG: Final = Simple("PONG")

_name_of: Final = itemgetter(0)


class Pings(msgspec.Struct, gc=False):
    """The pings of a list of commands, with their replies.

    others: the remaining commands. is_other: for each command of the whole list, whether it is one of those.
    """

    commands: list[list[bytes]]
    replies: list[Reply]
    others: list[list[bytes]]
    is_other: list[bool]


def ping_reply(argv: list[bytes]) -> Reply:
    if len(argv) > 2:
        return wrong_arity("ping")
    return argv[1] if len(argv) == 2 else PONG


@has_compiled
def split_pings(commands: list[list[bytes]]) -> Pings | None:
    """Separate the pings from the other commands. None: there are no pings."""
    if PING_NAMES.isdisjoint(map(_name_of, commands)):
        return None
    is_other = [argv[0] not in PING_NAMES for argv in commands]
    pings = [*compress(commands, map(not_, is_other))]
    return Pings(pings, [*map(ping_reply, pings)], [*compress(commands, is_other)], is_other)


@has_compiled
def merge_replies[T](is_other: list[bool], to_pings: Sequence[T], to_others: Sequence[T]) -> list[T]:
    """Return all replies in the order of their commands."""
    sources = iter(to_pings), iter(to_others)
    return [next(sources[each]) for each in is_other]
