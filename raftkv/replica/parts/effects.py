"""Effects that this member has to execute, and replies that wait for them.

An effect is something that the machine wants done outside once an entry is committed (`machine.interface.Effect`).
There are two promises::

    plain     At most once. Only the member that has proposed the entry hands the effect out, when it applies the entry.
              The proposal is in the memory of one process, and is used up there.
    durable   At least once. Every member keeps the effect in the replicated outbox until an entry says that it was
              executed. A leader hands out everything in the outbox, when it begins to lead and later. If it dies in
              between, the next leader executes the effect again, with the same id.

After a restart, the repeated entries hand out no plain effects, and no effects at all before this member leads.

A reply that has to wait for an effect (`before_reply`) is held here until the effect has ended, well or badly. The
write is done in any case. The reply waits no longer than the request timeout, and not beyond this leadership.

The IDs are the same on every member and in every repeat (`replica/system/outbox.py`).
"""

import itertools
from collections import deque
from collections.abc import Callable, Iterator, Sequence

import msgspec

from raftkv.commands.replies import Reply
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.effect_copies import with_own_arguments
from raftkv.machine.interface import Context, Effect
from raftkv.raft.state import Role
from raftkv.replica.effect_results import EffectResults
from raftkv.replica.part import Applied, Part, ReplicaContext, Tick
from raftkv.replica.request import Request, answer, apart
from raftkv.replica.system.outbox import ids_of_effects

DONE_MAX = 1000
"""How many ids go into one entry. Ten thousand effects that end together must not make an entry of megabytes."""

HAND_OUT_MAX = 1000
"""A new leader serves its clients between slices of this many effects. Timers can put millions into the outbox."""

DONE_INTERVAL_MS = 10
"""Completions that follow each other share an entry. Otherwise quick effects would double the number of commits."""


class Due(msgspec.Struct, frozen=True):
    """An effect that has to be executed now. is_late: it is plain, and the leadership that proposed it has ended."""

    id: str
    effect: Effect
    is_late: bool = False


class _Held(msgspec.Struct):
    """A request whose replies wait for effects."""

    request: Request
    replies: list[Reply]
    effect_ids: set[str]

    def answer(self) -> None:
        answer([self.request], self.replies)


class Effects(Part):
    def __init__(self, replica_context: ReplicaContext, on_done: Callable[[], None]) -> None:
        """`on_done`: called when `done` or `results` has more."""
        super().__init__(replica_context)
        self._on_done = on_done
        self.results = EffectResults(replica_context, on_done)
        self.has_input = False
        """Whether something is due or discarded, or leadership was lost. `EffectRunner` then has to look."""

        self.leading = False
        self.leadership = 0
        """Counts how often leadership was won or lost. Effects that were handed out before must not be begun any more.
        """

        self._outbox = replica_context.state.system_machine.outbox
        self._may_pass_state = declared_machine(replica_context.state.machine) is None
        """Whether an argument may be a part of the state, which later entries change."""

        self._due: list[Due] = []
        self._discarded: list[str] = []
        self._queued_ids: deque[str] = deque()
        """The effects of the outbox that this leader has yet to hand out, oldest first."""

        self._is_paused = False
        self._led_term = 0
        self._done: dict[str, None] = {}
        self._has_untold_done = False
        self._may_tell_done_ms = 0
        self.held: dict[str, _Held] = {}
        """Id of an effect -> a request whose replies wait for it."""

    def on_lead(self) -> None:
        self._led_term = self.replica_context.node.term
        self._on_leading(True)

    def on_role(self, entered: Sequence[Role]) -> None:
        if entered and self.leading:
            self._on_leading(False)

    def poll(self) -> bool:
        now_ms = self.replica_context.node.now_ms
        if self._has_untold_done and now_ms >= self._may_tell_done_ms:
            self._has_untold_done, self._may_tell_done_ms = False, now_ms + DONE_INTERVAL_MS
            self._on_done()
        return self._has_untold_done or bool(self.held or self._queued_ids)

    def work(self) -> bool:
        if self._is_paused or not self._queued_ids:
            return False
        for _ in range(min(len(self._queued_ids), HAND_OUT_MAX)):
            effect_id = self._queued_ids.popleft()
            if (effect := self._outbox.waiting.get(effect_id)) is not None:
                self._hand_out(Due(effect_id, effect))
        return bool(self._queued_ids)

    def _on_leading(self, leading: bool) -> None:
        """This member has begun to lead and may act, or has stopped leading."""
        self.leading = leading
        self.leadership += 1
        self.has_input = True
        self._due = [due for due in self._due if not due.effect.durable]
        self._done.clear()
        self.results.clear()
        self.release_all()
        self._queued_ids = deque(self._outbox.waiting if leading else ())
        if self._queued_ids:
            self.wake()

    def on_applied(self, applied: Applied) -> None:
        self.results.on_applied(applied)
        if applied.context.effects and (awaited := self._take(applied.context, is_own=applied.is_own)):
            self._answer(applied.requests, applied.replies, awaited)
            applied.requests = []

    def _take(self, context: Context, *, is_own: bool) -> dict[int, list[str]]:
        """Hand out the effects of an entry. `is_own`: see `Applied`. Returns position of a command -> the effects for
        which its reply has to wait."""
        node = self.replica_context.node
        is_late = node.role is not Role.LEADER or node.term != context.term
        takes_plain = is_own and (not is_late or context.term == self._led_term)
        awaited: dict[int, list[str]] = {}
        if not (takes_plain or self.leading):
            return awaited
        effect_ids = ids_of_effects(context, self.replica_context.state.system_machine.format)
        for effect_id, (position, effect) in zip(effect_ids, context.effects, strict=True):
            if self.leading if effect.durable else takes_plain:
                if effect.durable and self._queued_ids:
                    self._queued_ids.append(effect_id)
                else:
                    requested = with_own_arguments(effect) if self._may_pass_state else effect
                    self._hand_out(Due(effect_id, requested, is_late and not effect.durable))
                if effect.before_reply and not is_late:
                    awaited.setdefault(position, []).append(effect_id)
        return awaited

    def _hand_out(self, due: Due) -> None:
        self._due.append(due)
        self.has_input = True

    def set_paused(self, is_paused: bool) -> None:
        """Effects wait while this member's state may be wrong, because a wrong state may have invented them."""
        if self._is_paused and not is_paused and (self._due or self._queued_ids):
            self.has_input = True
            self.replica_context.ask_turn()
        self._is_paused = is_paused

    def take_due(self) -> list[Due]:
        """The effects to execute. Each is handed out once in a leadership. Answer with `on_ended`."""
        self.has_input = False
        if self._is_paused:
            return []
        due, self._due = self._due, []
        return due

    def on_ended(self, effect_id: str, well: bool) -> bool:
        """An effect from `take_due` was executed, or has failed. Returns whether this needs a turn."""
        held = self.held.pop(effect_id, None)
        if held is not None:
            self.replica_context.ask_turn()  # the reply may go to another member
            held.effect_ids.discard(effect_id)
            if not held.effect_ids:
                held.answer()
        if well and self.leading and effect_id in self._outbox.waiting:
            self._done[effect_id] = None
            if not self._has_untold_done:
                self._has_untold_done = True
                self.wake()
                return True
        return held is not None

    def done(self) -> list[str]:
        """Durable effects that were executed and are still in the outbox: as many as fit into one entry."""
        self._done = {effect_id: None for effect_id in self._done if effect_id in self._outbox.waiting}
        return list(itertools.islice(self._done, DONE_MAX))

    @property
    def unrecorded(self) -> int:
        """How many durable effects were executed and are still in the outbox."""
        return sum(effect_id in self._outbox.waiting for effect_id in self._done)

    # ---- operators

    def pending(self, cursor: str) -> Iterator[tuple[str, Effect]]:
        """Yield the effects of the outbox that are newer than the ID `cursor`, or all if it is empty."""
        return self._outbox.after(cursor)

    def discard(self, effect_ids: list[bytes], on_reply: Callable[[Reply], None]) -> None:
        """Log the completion of these effects. `on_reply` gets the number that the entry has removed, or an error. It
        is not called if this leadership ends first."""
        assert self.leading

        def on_applied(reply: Reply) -> None:
            if isinstance(reply, list):
                self._on_discarded([str(each) for each in reply])
                reply = len(reply)
            on_reply(reply)

        self.results.add_discard(effect_ids, on_applied)

    def _on_discarded(self, effect_ids: list[str]) -> None:
        self._due = [due for due in self._due if not due.effect.durable or due.id in self._outbox]
        self._discarded += effect_ids
        self.has_input = True
        for effect_id in effect_ids:
            self.on_ended(effect_id, False)

    def take_discarded(self) -> list[str]:
        """The IDs of effects that must not be attempted any more."""
        discarded, self._discarded = self._discarded, []
        return discarded

    # ---- replies

    def _answer(self, requests: list[Request], replies: list[Reply], awaited: dict[int, list[str]]) -> None:
        """Answer the requests of an entry. Hold those back that have a command at a position in `awaited`."""
        start = 0
        for request in itertools.chain.from_iterable(map(apart, requests)):  # each client waits for its own effects
            stop = start + request.admitted
            effect_ids = {each for position in range(start, stop) for each in awaited.get(position, ())}
            held = _Held(request, replies[start:stop], effect_ids)
            if effect_ids:
                self.held.update(dict.fromkeys(effect_ids, held))
                self.wake()
            else:
                held.answer()
            start = stop

    def release_all(self) -> None:
        """Send all replies that are held. The writes are done, even if the effects fail."""
        for held in {id(held): held for held in self.held.values()}.values():
            held.answer()
        self.held.clear()

    def on_tick(self, tick: Tick) -> None:
        """Send the held replies that have waited too long."""
        for effect_id, held in list(self.held.items()):
            if held.request.since_ms < tick.timed_out_ms and self.held.get(effect_id) is held:
                for each in held.effect_ids:
                    del self.held[each]
                held.answer()
