"""The outcome of one log entry, in memory."""

from collections.abc import Sequence
from typing import Any

import msgspec

from raftkv.commands.replies import Reply
from raftkv.machine.declared.state import Map
from raftkv.machine.interface import Effect

type Change = tuple[str, Map[Any, Any] | None, Any, Any]
"""(attribute, its Map or None, key, the value to keep). MISSING as the value deletes a row, and as the key it clears
the Map. A plain field has no key."""

type Message = tuple[bytes, bytes, bool]
"""See `Context.published`."""


class ChangeGroup(msgspec.Struct, gc=False):
    """What one write has done, or all that precedes the commands of an entry.

    encoded: the changes as the log holds them. Only the member that has executed the write needs them.
    effects: as the log holds them. A plain effect has no arguments, but keeps its place, which determines the IDs.
    requested: the effects with the write's own arguments. Only the member that has executed the write has them.
    served: (ticket of a blocked client, its reply)
    queued: for a transaction, a group for each command. None stands for a read.
    """

    changes: Sequence[Change] = ()
    reply: Reply = None
    effects: Sequence[Effect] = ()
    messages: Sequence[Message] = ()
    served: Sequence[tuple[int, Reply]] = ()
    queued: Sequence[ChangeGroup | None] | None = None
    taken_ns: int = 0
    encoded: Sequence[msgspec.Raw] = ()
    requested: Sequence[Effect] = ()


class Outcome(msgspec.Struct, gc=False):
    """What the leader has got by executing one entry.

    opening: migrations of a new cluster, `handle_system_write`, `on_time`, timers and blocked clients.
    groups: one for each command. None: it was not executed, because it is a read or for raftkv's own state. The
        commands after the last group are deferred.
    is_first: the cluster's first outcome, which replaces the whole state.
    has_more_timers: whether due timers are left for further entries.
    """

    opening: ChangeGroup
    groups: list[ChangeGroup | None]
    is_first: bool = False
    has_more_timers: bool = False
