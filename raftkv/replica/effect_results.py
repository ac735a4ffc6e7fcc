"""The leader logs the writes that durable effects have returned (`raftkv.then`) and the discards of operators, and
reports the outcome of each.

They travel at the end of the entries of `housekeeping.py`, of which at most one is in flight. An effect keeps its slot
until it has the outcome, so `effects.concurrent_max` limits their number.
"""

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from raftkv.commands.replies import Error, Reply
from raftkv.machine.declared.results import result_refusal
from raftkv.replica.part import Applied, ReplicaContext
from raftkv.replica.system.machine import EFFECT_RESULT, EFFECTS_DONE
from raftkv.wire.limits import command_bytes

OnOutcome = Callable[[Error | None], None]
"""Gets the error of an effect's write, or None if the write was executed, and the effect has left the outbox."""


class _Result(NamedTuple):
    command: list[bytes]
    on_reply: Callable[[Reply], None]


class EffectResults:
    def __init__(self, replica_context: ReplicaContext, on_waiting: Callable[[], None]) -> None:
        """`on_waiting`: called when `take_commands` has more."""
        self._replica_context = replica_context
        self._on_waiting = on_waiting
        self._waiting: deque[_Result] = deque()
        self._proposed: list[_Result] = []
        self._position = (0, 0)
        """The index and term of the entry with `_proposed`."""

    def add(self, effect_id: str, argv: list[bytes], on_outcome: OnOutcome) -> None:
        """Queue the write `argv` that an effect has returned. `on_outcome` is not called if this leadership ends
        first."""
        command = [EFFECT_RESULT, effect_id.encode(), *argv]
        self._waiting.append(_Result(command, lambda reply: on_outcome(reply if isinstance(reply, Error) else None)))
        self._on_waiting()

    def add_discard(self, effect_ids: list[bytes], on_reply: Callable[[Reply], None]) -> None:
        """Like `add`. The reply lists the IDs that the entry has removed."""
        self._waiting.append(_Result([EFFECTS_DONE, *effect_ids], on_reply))
        self._on_waiting()

    def clear(self) -> None:
        self._waiting.clear()
        self._proposed.clear()

    def take_commands(self) -> list[list[bytes]]:
        """Return the last commands of the next entry, which the caller must propose at once: see `on_proposed`."""
        assert not self._proposed, "one entry is in flight at a time"
        settings = self._replica_context.settings
        room_bytes = min(settings.entry_bytes_max, settings.message_bytes_max)
        while self._waiting:
            room_bytes -= command_bytes(self._waiting[0].command)
            if room_bytes < 0 and self._proposed:
                break
            result = self._waiting.popleft()
            if refusal := self._refusal(result.command):
                result.on_reply(refusal)
            else:
                self._proposed.append(result)
        return [result.command for result in self._proposed]

    def on_proposed(self, index: int) -> None:
        self._position = index, self._replica_context.node.term

    def on_applied(self, applied: Applied) -> None:
        if self._proposed and self._position == (applied.context.index, applied.context.term):
            proposed, self._proposed = self._proposed, []
            for result, reply in zip(proposed, applied.replies[-len(proposed) :], strict=True):
                result.on_reply(reply)
        if self._waiting and not self._proposed:
            self._on_waiting()

    def _refusal(self, command: list[bytes]) -> Error | None:
        replica_context, write = self._replica_context, command[2:]
        is_too_large = command_bytes(command) > replica_context.settings.message_bytes_max
        if command[0] == EFFECTS_DONE:
            return Error("ERR too many IDs for peer.frame_bytes_max; nothing was discarded") if is_too_large else None
        if is_too_large:
            return Error("ERR the result is larger than peer.frame_bytes_max allows")
        return result_refusal(replica_context.state.machine, write) or replica_context.admission.refusal_of_result(
            write
        )
