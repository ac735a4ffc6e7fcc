"""Keeps a faulty script from stopping its shard. Each undo takes as long as a restart (`rewind.py`), and an application
sends the same script again, for other keys and on many connections.

So each undo begins a *cooldown* of COOLDOWN_FACTOR times its duration, including that of the command. Meanwhile the
leader refuses these commands before they enter the log:

- The same script with the same keys.
- The same script with any keys, if it has UNDOS_MAX cooldowns.
- All scripts that have never finished, if UNDOS_MAX of them have a cooldown. A client that writes its values into the
  text sends another script in each call.

Transactions with the same command names count as one script. Each member has seen the undo, so a new leader refuses the
same commands.
"""

from collections.abc import Callable, Hashable, Mapping
from typing import Final, cast

from raftkv.commands.command import WRITE
from raftkv.commands.failures import TOO_MANY_NEW_UNDOS, TOO_MANY_UNDOS, UNDONE_LATELY, Failure
from raftkv.commands.replies import Error
from raftkv.machine.undo import UndoableCall, Undoing
from raftkv.replica.request import Request, names_of
from raftkv.replica.state import ReplicatedState

COOLDOWN_FACTOR: Final = 40
"""This is high because each undo is followed by a snapshot, which can take several times as long as the undo."""

UNDOS_MAX: Final = 3
"""A library sends one script for all its users, so a single bad job must not stop the others."""

_Cooldowns = dict[Hashable, int]
"""What has been undone -> the end of its cooldown."""


class UndoLimits:
    def __init__(self, state: ReplicatedState) -> None:
        self.is_active = False
        """Whether a cooldown may be running. The leader asks before each entry."""

        self._state = state
        self._undoing = cast(Undoing, state.machine.inspection_part)
        self._calls: dict[Hashable, _Cooldowns] = {}
        """`UndoableCall.script` -> its cooldowns, by database and keys."""

        self._new_scripts: _Cooldowns = {}
        """The cooldowns of the scripts that have never finished, by `UndoableCall.script`."""

        self._settings: object = None

    def begin_cooldown(self, executed: list[list[bytes]], databases: Mapping[int, int], taken_ms: int) -> None:
        """Begin the cooldown of the undone command, which is the last one in `executed` that can be undone."""
        for position in reversed(range(len(executed))):
            if executed[position] and (call := self._undoing.call_of(executed[position])) is not None:
                self._begin_cooldown(call, databases.get(position, 0), taken_ms)
                return

    def _begin_cooldown(self, call: UndoableCall, database: int, taken_ms: int) -> None:
        self.is_active, self._settings = True, self._state.machine.settings()
        cooldowns = self._calls.setdefault(call.script, {})
        # Cooldowns that count together follow one another. So a script gets UNDOS_MAX undos at once, but in the long
        # run only one for each cooldown, even if a pool had many calls in flight.
        earlier = [*cooldowns.values(), *(self._new_scripts.values() if call.is_new else ())]
        begin_ms = max([self._state.time.read_clock(), *earlier])
        cooldowns[database, call.keys] = end_ms = begin_ms + COOLDOWN_FACTOR * taken_ms
        if call.is_new:
            self._new_scripts[call.script] = end_ms

    def _ends_of_refusals(self, call: UndoableCall, database: int) -> dict[Failure, int]:
        """Return until when each rule refuses a call, by the rule's error."""
        cooldowns = self._calls.get(call.script, {})
        return {
            UNDONE_LATELY: cooldowns.get((database, call.keys), 0),
            TOO_MANY_UNDOS: _end_of_excess(cooldowns),
            TOO_MANY_NEW_UNDOS: _end_of_excess(self._new_scripts) if call.is_new else 0,
        }

    @property
    def _has_new_settings(self) -> bool:
        """Whether the machine's settings have changed since the last undo. A new `script-steps-max` is the remedy, so a
        change ends all cooldowns."""
        return self._state.machine.settings() != self._settings

    def end_cooldowns(self, now_ms: int) -> None:
        if self._has_new_settings:
            self._calls, self._new_scripts = {}, {}
        self._calls = {script: left for script, each in self._calls.items() if (left := _running(each, now_ms))}
        self._new_scripts = _running(self._new_scripts, now_ms)
        self.is_active = bool(self._calls)

    def refusals(self, request: Request, may_be_repeat: Callable[[list[bytes]], bool]) -> dict[int, Error]:
        """Return the errors of a request's commands, by position. `may_be_repeat`: whether a RAFT.ONCE may have been
        executed already, and must get its first reply."""
        if request.kind is not WRITE or not self._undoing.may_undo(names_of(request.commands)):
            return {}
        now_ms, refusals = self._state.time.read_clock(), dict[int, Error]()
        for position, command in enumerate(request.commands):
            if position in (request.refusals or ()) or (call := self._undoing.call_of(command)) is None:
                continue
            ends_ms = self._ends_of_refusals(call, request.databases.get(position, 0))
            error = max(ends_ms, key=ends_ms.__getitem__)
            if ends_ms[error] > now_ms and not may_be_repeat(command):
                refusals[position] = error.format(wait_ms=ends_ms[error] - now_ms)
        return {} if refusals and self._has_new_settings else refusals


def _end_of_excess(cooldowns: _Cooldowns) -> int:
    """Return the time from which fewer than UNDOS_MAX of these cooldowns are running."""
    return sorted(cooldowns.values())[-UNDOS_MAX] if len(cooldowns) >= UNDOS_MAX else 0


def _running(cooldowns: _Cooldowns, now_ms: int) -> _Cooldowns:
    return {undone: end_ms for undone, end_ms in cooldowns.items() if end_ms > now_ms}
