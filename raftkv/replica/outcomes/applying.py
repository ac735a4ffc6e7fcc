"""Applies the entries of a `Machine` that have an outcome. It runs no write, and checks no command against the class,
which may differ between members."""

from collections import deque
from collections.abc import Sequence

import msgspec

from raftkv.commands.failures import ENTRY_FULL, NOT_RECORDED
from raftkv.commands.replies import OK, Error, Reply
from raftkv.errors import BrokenInvariant
from raftkv.machine.batch import Batch
from raftkv.machine.declared.machine import Machine, executor_of
from raftkv.machine.envelope import inside_once, is_once, transaction_in
from raftkv.machine.interface import DEFERRED, Context, Waiter
from raftkv.machine.outcomes.changes import ChangeCodec
from raftkv.machine.outcomes.group import ChangeGroup, Outcome
from raftkv.raft.messages import Entry
from raftkv.replica.outcomes.encoding import decode_outcome
from raftkv.replica.system.commands import once_without_write
from raftkv.replica.system.machine import EFFECT_RESULT, SystemMachine

type Taken = tuple[int, int] | int | bytes
"""What no later entry may execute: a (session, number), all numbers of a closed session, or the ID of an effect."""


class InFlight(msgspec.Struct, gc=False):
    """An entry that this member has executed, and not applied yet."""

    index: int
    term: int
    time_ms: int
    outcome: Outcome
    taken: set[Taken]


class OutcomeApplier:
    def __init__(self, system: SystemMachine, machine: Machine) -> None:
        self.codec = ChangeCodec(machine)
        self.in_flight: deque[InFlight] = deque()
        self.parts: list[bytes] = []
        """The applied parts of an outcome whose entry is still to come. No snapshot may be taken meanwhile."""

        self._parts_term = 0
        self._system, self._machine, self._executor = system, machine, executor_of(machine)

    def on_term(self, term: int) -> None:
        """An entry of this term is applied, so no entry of an earlier term can follow."""
        if self._parts_term != term:
            self.parts, self._parts_term = [], term
        while self.in_flight and self.in_flight[0].term < term:
            self.in_flight.popleft()

    def apply(self, entry: Entry, batch: Batch, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        """Like `SystemMachine.handle_write`. Raises SchemaChanged."""
        assert batch.outcome is not None
        self.on_term(entry.term)
        if batch.outcome.is_part:
            self.parts.append(batch.outcome.data)
            return []
        outcome = self._outcome_of(entry, batch, context)
        self.codec.begin(context.time_ms, is_first=outcome.is_first)
        object.__setattr__(self._machine, "context", context)
        if batch.system:
            self._system.sessions.expire(context.time_ms)
        self._store(outcome.opening, 0, context)
        if outcome.opening.served:
            self._serve(outcome.opening.served, batch.waiters, context)
        if outcome.has_more_timers:
            context.removed.append(b"")  # the leader then appends further entries, as in a mass expiry of keys

        replies: list[Reply] = []
        for position, (argv, group) in enumerate(zip(commands, outcome.groups, strict=False)):  # a restore may cut them
            if batch.system and self._system.is_system(argv):
                replies.append(self._system_command(argv, group, position, context))
            else:
                replies.append(self._command(argv, group, position, context))
        if batch.waiters:
            self._system.answer_repeats(context)
        if context.effects:
            self._system.outbox.put_durable(context, self._system.format)
            _use_requested_effects(outcome, context)
        return replies + [DEFERRED] * (len(commands) - len(replies))

    def _outcome_of(self, entry: Entry, batch: Batch, context: Context) -> Outcome:
        assert batch.outcome is not None
        parts, self.parts, in_flight = self.parts, [], self.in_flight
        if len(parts) != batch.outcome.parts:
            raise BrokenInvariant(f"entry {entry.index} needs {batch.outcome.parts} parts, and has {len(parts)}")
        while in_flight and in_flight[0].index < entry.index:  # a snapshot has replaced the entry
            in_flight.popleft()
        if in_flight and (in_flight[0].index, in_flight[0].term) == (entry.index, entry.term):
            return in_flight.popleft().outcome
        data = b"".join(parts) if parts else batch.outcome.data
        return decode_outcome(data, self.codec, wants_replies=context.wants_replies or batch.system)

    # ---- the machine's commands

    def _store(self, group: ChangeGroup, position: int, context: Context) -> None:
        if group.changes:
            self.codec.store(group.changes)
        if group.effects:
            context.effects += [(position, each) for each in group.effects]
        if group.messages:
            context.published += group.messages

    def _command(self, argv: list[bytes], group: ChangeGroup | None, position: int, context: Context) -> Reply:
        """Apply the logged changes of one command, and return its reply. A command without a `group` is executed as a
        read."""
        if group is None:
            return self._executor.read_in_entry(self._machine, argv)
        if group.queued is not None:
            return self._transaction(argv, group.queued, position, context)
        self._store(group, position, context)
        if context.wants_replies:
            self._system.meter.note_long(argv, group.taken_ns)
        return group.reply

    def _transaction(
        self, argv: list[bytes], queued: Sequence[ChangeGroup | None], position: int, context: Context
    ) -> Reply:
        transaction, meter = transaction_in(argv), self._system.meter
        assert transaction is not None
        entered, commands = meter.enter(argv), transaction.commands
        mark = meter.begin_transaction()
        try:
            replies = [self._command(*each, position, context) for each in zip(commands, queued, strict=True)]
            meter.end_transaction(mark, commands, replies)
        finally:
            meter.leave(entered)
        return replies

    # ---- sessions and results

    def _system_command(self, argv: list[bytes], group: ChangeGroup | None, position: int, context: Context) -> Reply:
        """Apply one system command. Without a group, a number or a result may still prove new: the leader could not
        tell, because of the entries that were in flight."""
        system = self._system
        if group is None:
            if is_once(argv):
                return once_without_write(system, context, argv)
            if argv[0] == EFFECT_RESULT:
                return ENTRY_FULL if argv[1].decode() in system.outbox else OK
            return system.execute_own(context, position, argv)
        entered = system.meter.enter(argv)
        reply = self._command(inside_once(argv), group, position, context)
        system.meter.leave(entered)
        if is_once(argv):
            self._keep(int(argv[1]), int(argv[2]), reply, context)
        elif not isinstance(reply, Error):
            system.outbox.remove([argv[1].decode()])
        return reply

    def _serve(self, served: Sequence[tuple[int, Reply]], waiters: Sequence[Waiter], context: Context) -> None:
        context.served += served
        numbered = {each.ticket: each for each in waiters if each.session}
        for ticket, reply in served:
            if (waiter := numbered.get(ticket)) is not None:
                self._keep(waiter.session, waiter.seq, reply, context)

    def _keep(self, session_id: int, seq: int, reply: Reply, context: Context) -> None:
        """The client repeats a write that waits for its schema, with the same number."""
        session = self._system.sessions.renew(session_id, context.time_ms)
        if session is not None and not (isinstance(reply, Error) and reply.text == NOT_RECORDED.text):
            self._system.sessions.keep(session, seq, reply)


def _use_requested_effects(outcome: Outcome, context: Context) -> None:
    """The member that has executed the writes runs their effects with the original arguments."""
    groups = (each for group in (outcome.opening, *outcome.groups) if group for each in group.queued or [group])
    requested = [effect for group in groups if group for effect in group.requested]
    if requested:
        context.effects[:] = zip([position for position, _ in context.effects], requested, strict=True)
