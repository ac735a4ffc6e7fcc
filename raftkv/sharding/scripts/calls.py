"""Finds and replaces the script commands in a request, also inside transactions and internal wrappers."""

import re
from collections.abc import Iterable, Mapping
from itertools import groupby
from operator import attrgetter
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.commands.replies import Reply
from raftkv.machine.envelope import (
    ENVELOPE_NAMES,
    ONLY_TRANSACTIONS,
    Envelope,
    as_routed,
    decode_envelope,
    queued_together,
    unwrap,
)
from raftkv.machine.internal_commands import exec_command
from raftkv.redis.engine.script_store import ScriptStore
from raftkv.redis.scripting.host import sha_of
from raftkv.replica.request import Request, names_of
from raftkv.wire.resp_values import elements_of, is_array

BY_SHA: Final = {b"evalsha": b"EVAL", b"evalsha_ro": b"EVAL_RO"}
"""A command that names its script -> the one that carries it."""

QUERIES: Final = (b"script|exists", b"script|show")
LOAD: Final = b"script|load"
FLUSH: Final = b"script|flush"
PUBLISH: Final = frozenset({b"publish", b"PUBLISH", b"spublish", b"SPUBLISH"})

_NAMES: Final = frozenset({*BY_SHA, b"eval", b"eval_ro", b"fcall", b"script"})
_OUTER_NAMES: Final = _NAMES | ENVELOPE_NAMES
_is_sha: Final = re.compile(rb"[0-9a-f]{40}").fullmatch


class ScriptCall(msgspec.Struct, eq=False, gc=False):
    """A script command.

    name: in lower case, with the subcommand. argv: as the client sent it. command: the same with its wrappers.
    position: in the request. inner: in the transaction at `position`, if it is part of one.
    """

    name: bytes
    argv: list[bytes]
    command: list[bytes]
    database: int
    position: int
    inner: int | None

    @property
    def envelope(self) -> Envelope:
        return decode_envelope(self.command)

    @property
    def shas(self) -> list[bytes]:
        """The scripts that it looks for in the cache."""
        if self.name in BY_SHA:
            return [sha] if _is_sha(sha := self.argv[1].lower()) else []
        return [*filter(_is_sha, map(bytes.lower, self.argv[2:]))] if self.name in QUERIES else []

    @property
    def text(self) -> bytes | None:
        """The script that it carries."""
        if self.name == LOAD and len(self.argv) == 3:
            return self.argv[2]
        return self.argv[1] if self.name in (b"eval", b"eval_ro") else None

    def is_missing_in(self, store: ScriptStore) -> bool:
        return self.name in BY_SHA and store.find(self.argv[1].lower()) is None

    def with_script(self, name: bytes, script: bytes) -> list[bytes]:
        """Return `command` with another name and first argument."""
        return replace(self.envelope, argv=[name, script, *self.argv[2:]]).encode()


def calls_in(request: Request) -> list[ScriptCall]:
    return _calls_in(request.commands, request.databases)


def _calls_in(commands: list[list[bytes]], databases: Mapping[int, int]) -> list[ScriptCall]:
    calls: list[ScriptCall] = []
    for position, command in enumerate(commands):
        argv = unwrap(command)
        if name := _name_of(argv):
            calls.append(ScriptCall(name, argv, command, databases.get(position, 0), position, None))
        elif (transaction := Envelope(argv).transaction()) is not None:
            for inner, queued in enumerate(transaction.commands):
                if name := _name_of(sent := unwrap(queued)):
                    calls.append(ScriptCall(name, sent, queued, transaction.databases.get(inner, 0), position, inner))
    return calls


def sample_calls(commands: list[list[bytes]]) -> list[ScriptCall]:
    """Return one call for each distinct script, and another if some call of it has PUBLISH as an argument. Only their
    `name` and `argv` are valid. Hot: a batch has many calls of few scripts, and most have none."""
    names = names_of(commands)
    if names == ONLY_TRANSACTIONS and (queued := queued_together(commands)) is not None:
        names = names_of(commands := queued[0])
    if _OUTER_NAMES.isdisjoint(names):
        return []
    if not ENVELOPE_NAMES.isdisjoint(names):
        names = names_of(commands := as_routed(commands))
    if ENVELOPE_NAMES.isdisjoint(names):
        scripts = (argv for argv in commands if argv[0].lower() in _NAMES)
        commands = [*{(*argv[:2], len(argv) > 2, PUBLISH.isdisjoint(argv)): argv for argv in scripts}.values()]
    return _calls_in(commands, {})


def _name_of(argv: list[bytes]) -> bytes | None:
    if len(argv) < 2 or (name := argv[0].lower()) not in _NAMES:
        return None
    if name != b"script":
        return name if len(argv) > 2 else None
    return b"script|" + argv[1].lower()


def lacks_script(store: ScriptStore, request: Request) -> bool:
    """Whether a shard with this cache would reply NOSCRIPT for a script that another shard may have."""
    if not any(call.is_missing_in(store) for call in sample_calls(request.commands)):
        return False
    cached: set[bytes] = set()
    for call in calls_in(request):
        if call.name == b"eval":
            cached.add(sha_of(call.argv[1]))
        elif call.is_missing_in(store) and not cached.issuperset(call.shas):
            return True
    return False


def with_commands(request: Request, changed: Mapping[ScriptCall, list[bytes]]) -> Request:
    """Return a copy of `request` in which these calls have another `command`."""
    commands, size_bytes = request.commands.copy(), request.size_bytes
    position_of = attrgetter("position")
    for position, calls in groupby(sorted(changed, key=position_of), position_of):
        by_inner = {call.inner: changed[call] for call in calls}
        before = commands[position]
        commands[position] = by_inner.get(None) or _with_queued(before, by_inner)
        size_bytes += max(0, sum(map(len, commands[position])) - sum(map(len, before)))
    return replace(request, commands=commands, size_bytes=size_bytes)


def _with_queued(command: list[bytes], changed: Mapping[int | None, list[bytes]]) -> list[bytes]:
    envelope = decode_envelope(command)
    transaction = envelope.transaction()
    assert transaction is not None
    queued = [changed.get(inner, each) for inner, each in enumerate(transaction.commands)]
    return replace(envelope, argv=exec_command(queued, transaction.databases, transaction.watched)).encode()


class Replies:
    """The replies to a request, by call. A call in an aborted transaction has the reply to its EXEC."""

    def __init__(self, replies: list[Reply], calls: Iterable[ScriptCall]) -> None:
        self.all = replies
        self._executed: dict[int, list[Reply]] = {}
        for position in {call.position for call in calls if call.inner is not None}:
            if is_array(replies[position]):
                replies[position] = self._executed[position] = list(elements_of(replies[position]))

    def is_aborted(self, call: ScriptCall) -> bool:
        return call.inner is not None and call.position not in self._executed

    def __getitem__(self, call: ScriptCall) -> Reply:
        if call.inner is None or self.is_aborted(call):
            return self.all[call.position]
        return self._executed[call.position][call.inner]

    def __setitem__(self, call: ScriptCall, reply: Reply) -> None:
        if call.inner is None:
            self.all[call.position] = reply
        else:
            self._executed[call.position][call.inner] = reply
