"""Keeps clients from stopping a shard with commands that are undone. Each one takes as long as a restart (`rewind.py`),
and many clients retry after an error.

So an undo is followed by a *pause* of PAUSE_FACTOR times its duration, with the command's own. Meanwhile, these are
refused before the log:

- The same script or transaction with the same keys. Each member has seen the undo, so a new leader refuses it, too.
- All scripts and transactions of a connection that has UNDOS_MAX pauses running. Only its own member knows it.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from itertools import chain, repeat
from typing import Final, cast

from raftkv.commands.command import WRITE
from raftkv.commands.failures import TOO_MANY_UNDOS, UNDONE_LATELY
from raftkv.commands.replies import Error
from raftkv.machine.undo import WRITES_UNDONE, Undoing
from raftkv.replica.request import Request, Requester, SharedResponder, names_of
from raftkv.replica.state import ReplicatedState

PAUSE_FACTOR: Final = 40
"""This is high because each undo is followed by a snapshot, which can take several times as long as the undo."""

UNDOS_MAX: Final = 3
"""A connection may be the only one of an application, so a single bad job must not stop its others."""

_UNDONE: Final = f"{WRITES_UNDONE}\r\n".encode()


class UndoLimits:
    def __init__(self, state: ReplicatedState) -> None:
        self.is_active = False
        """Whether a pause may be running. Hot."""

        self._state = state
        self._undoing = cast(Undoing, state.machine.inspection_part)
        self._calls: dict[tuple[int, Hashable], int] = {}
        """(database, `Undoing.call_of`) -> the end of its pause."""

        self._connections: dict[Requester, list[int]] = {}
        """The ends of each one's pauses."""

        self._settings: object = None

    def last_attempt_in(self, commands: list[list[bytes]]) -> int | None:
        """Return the position of the last command of a kind that can be undone."""
        positions = reversed(range(len(commands)))
        return next((at for at in positions if commands[at] and self._undoing.call_of(commands[at]) is not None), None)

    def pause_call(self, command: list[bytes], database: int, taken_ms: int) -> None:
        self._calls[database, self._undoing.call_of(command)] = self._begin_pause(taken_ms)

    def pause_sender(self, request: Request, position: int, taken_ms: int) -> None:
        if (sender := [*_senders_of(request)][position]) is not None:
            self._connections.setdefault(sender, []).append(self._begin_pause(taken_ms))

    def on_encoded(self, request: Request, replies: list[bytes], sent_ms: int) -> None:
        """Another member has sent these replies, perhaps from another shard."""
        taken_ms = self._state.time.read_clock() - sent_ms
        for position, reply in enumerate(replies):
            if reply.endswith(_UNDONE) and reply.startswith(b"-") and isinstance(self._undoing, Undoing):
                self.pause_sender(request, position, taken_ms)

    def _begin_pause(self, taken_ms: int) -> int:
        self.is_active, self._settings = True, self._state.machine.settings()
        return self._state.time.read_clock() + PAUSE_FACTOR * taken_ms

    @property
    def _has_new_settings(self) -> bool:
        """A new `script-steps-max` is the remedy, so it ends all pauses."""
        return self._state.machine.settings() != self._settings

    def end_pauses(self, now_ms: int) -> None:
        if self._has_new_settings:
            self._calls, self._connections = {}, {}
        self._calls = {call: end_ms for call, end_ms in self._calls.items() if end_ms > now_ms}
        running = ((sender, [each for each in ends if each > now_ms]) for sender, ends in self._connections.items())
        self._connections = {sender: ends for sender, ends in running if ends}
        self.is_active = bool(self._calls or self._connections)

    def refusals(self, request: Request, may_be_repeat: Callable[[list[bytes]], bool]) -> dict[int, Error]:
        """Return the errors of a request's commands, by position. `may_be_repeat`: whether a RAFT.ONCE may have been
        executed already, and must get its first reply."""
        if request.kind is not WRITE or not self._undoing.may_undo(names_of(request.commands)):
            return {}
        now_ms, refusals = self._state.time.read_clock(), dict[int, Error]()
        for position, (command, sender) in enumerate(zip(request.commands, _senders_of(request), strict=True)):
            if position in (request.refusals or ()) or (call := self._undoing.call_of(command)) is None:
                continue
            error, end_ms = UNDONE_LATELY, self._calls.get((request.databases.get(position, 0), call), 0)
            if sender is not None and len(ends := self._connections.get(sender, ())) >= UNDOS_MAX:
                error, end_ms = TOO_MANY_UNDOS, max(end_ms, sorted(ends)[-UNDOS_MAX])
            if end_ms > now_ms and not may_be_repeat(command):
                refusals[position] = error.format(wait_ms=end_ms - now_ms)
        return {} if refusals and self._has_new_settings else refusals


def _senders_of(request: Request) -> Iterator[Requester | None]:
    """Return the connection of each command, if it is one of this member."""
    if request.clients <= 1 or not request.senders:
        return repeat(next(iter(request.senders), None), len(request.commands))
    counts = (count for _, count in cast(SharedResponder, request.responder).each())
    return chain.from_iterable(map(repeat, request.senders, counts))
