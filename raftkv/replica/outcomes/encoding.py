"""An outcome as the log holds it, and the commands beside it, which only listings, statistics and reads need."""

from collections.abc import Container, Sequence
from itertools import chain, zip_longest
from typing import Any, Final

import msgspec
from msgspec import Raw

from raftkv.commands.replies import Reply
from raftkv.machine.envelope import is_transaction, transaction_in
from raftkv.machine.interface import Effect
from raftkv.machine.internal_commands import exec_command
from raftkv.machine.outcomes.changes import ChangeCodec
from raftkv.machine.outcomes.group import Change, ChangeGroup, Message, Outcome
from raftkv.replica.system.stored_replies import pack, unpack

ARGUMENT_BYTES_MAX: Final = 1024
"""A longer argument of a write is cut. Otherwise a large value would take its room twice."""


class _ChangeGroup(msgspec.Struct, array_like=True, gc=False):
    """The logged form of a `ChangeGroup`. Replies are packed. An empty one is not logged."""

    encoded: list[Raw]
    taken_us: int
    reply: bytes = b""
    effects: tuple[Effect, ...] = ()
    messages: tuple[Message, ...] = ()
    served: tuple[tuple[int, bytes], ...] = ()
    queued: list[_ChangeGroup | None] | None = None


class _Outcome(msgspec.Struct, array_like=True, gc=False):
    """The logged form of an `Outcome`."""

    opening: _ChangeGroup
    groups: list[_ChangeGroup | None]
    is_first: bool = False
    has_more_timers: bool = False


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(_Outcome).decode


def encode_outcome(outcome: Outcome, with_reply: Container[int]) -> bytes:
    """Encode an outcome for the log. `with_reply`: the positions of the commands whose replies other members need."""
    groups = [each and _fields_of(each, has_reply=at in with_reply) for at, each in enumerate(outcome.groups)]
    return _encode((_fields_of(outcome.opening, has_reply=False), groups, outcome.is_first, outcome.has_more_timers))


def _fields_of(group: ChangeGroup, *, has_reply: bool) -> tuple[Any, ...]:
    """Return the fields of a `_ChangeGroup`, without the last ones if they are empty."""
    head = group.encoded, group.taken_ns // 1000, pack(group.reply) if has_reply else b""
    if not (group.effects or group.messages or group.served or group.queued is not None):
        return head if has_reply else head[:2]
    served = [(ticket, pack(reply)) for ticket, reply in group.served]
    queued = None if group.queued is None else [each and _fields_of(each, has_reply=has_reply) for each in group.queued]
    return *head, group.effects, group.messages, served, queued


def decode_outcome(data: bytes, codec: ChangeCodec, *, wants_replies: bool) -> Outcome:
    """Decode a logged outcome. Raises SchemaChanged."""

    def groups_of(logged: list[_ChangeGroup | None]) -> list[ChangeGroup | None]:
        return [None if each is None else group_of(each) for each in logged]

    def group_of(logged: _ChangeGroup) -> ChangeGroup:
        changes: list[Change] = []
        for encoded in logged.encoded:
            changes += codec.decoded(encoded)
        reply: Reply = unpack(logged.reply) if wants_replies and logged.reply else None
        served = logged.served and [(ticket, unpack(packed)) for ticket, packed in logged.served]
        queued = None if logged.queued is None else groups_of(logged.queued)
        return ChangeGroup(changes, reply, logged.effects, logged.messages, served, queued, logged.taken_us * 1000)

    whole = _decode(data)
    return Outcome(group_of(whole.opening), groups_of(whole.groups), whole.is_first, whole.has_more_timers)


def listed_commands(commands: list[list[bytes]], groups: Sequence[ChangeGroup | None]) -> list[list[bytes]]:
    """Return the commands with the long arguments of writes cut. Reads and system commands stay whole."""
    if max(map(len, chain.from_iterable(commands)), default=0) <= ARGUMENT_BYTES_MAX:
        return commands
    return [argv if group is None else _cut(argv, group) for argv, group in zip_longest(commands, groups)]


def _cut(argv: list[bytes], group: ChangeGroup) -> list[bytes]:
    if not is_transaction(argv) or (transaction := transaction_in(argv)) is None:
        return [each[:ARGUMENT_BYTES_MAX] for each in argv]
    queued = [group] * len(transaction.commands) if group.queued is None else group.queued
    return exec_command(listed_commands(transaction.commands, queued), transaction.databases, [])
