"""Executes the writes of one entry before it enters the log, and collects their outcome.

Uncommitted changes exist only inside the `with` block of an `EntryDraft`, which rolls all of them back. So no read,
snapshot or effect sees one, and a deposed leader has nothing to undo.
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import chain
from typing import Any, Final, Self

from msgspec import Raw
from msgspec.msgpack import Decoder
from msgspec.structs import replace

from raftkv.commands.failures import NOT_RECORDED
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error, Reply
from raftkv.errors import MemberFailed
from raftkv.machine.declared.decimals import encode
from raftkv.machine.declared.declaration import MethodHandler
from raftkv.machine.declared.effect_guards import IS_WRITING
from raftkv.machine.declared.machine import Machine, executor_of
from raftkv.machine.declared.migrations import run_migrations
from raftkv.machine.declared.state import MISSING, Item, Undo
from raftkv.machine.determinism.data_guard import DataGuard
from raftkv.machine.determinism.decoding_guard import guarded_decoding
from raftkv.machine.envelope import is_transaction, transaction_in
from raftkv.machine.interface import Context, Effect
from raftkv.machine.outcomes.changes import ChangeCodec
from raftkv.machine.outcomes.group import Change, ChangeGroup, Message, Outcome

_log: Final = logging.getLogger("raftkv.machine")
_put: Final = object.__setattr__
_decode_requests: Final = Decoder(tuple[list[Effect], list[Message]]).decode

type Mark = tuple[int, int, int, int]
"""How many undo steps, kept writes, bytes and exceptions a draft has."""


class Drafts:
    """What the drafts of one machine share. `watches_all`: see `DataGuard`."""

    def __init__(self, machine: Machine, codec: ChangeCodec, clock_ns: Callable[[], int], *, watches_all: bool) -> None:
        self.machine, self.codec, self.clock_ns = machine, codec, clock_ns
        self.data_guard = DataGuard(machine, clock_ns, watches_all=watches_all)
        self.decoded = guarded_decoding(machine, codec.decoded)
        self._unrecorded: set[str] = set()

    def on_unrecorded(self, name: str) -> None:
        if name not in self._unrecorded:
            self._unrecorded.add(name)
            _log.warning("writes that store something new in %s are refused until its schema is recorded", name)


class EntryDraft:
    """Nothing else may use the machine during the `with` block.

    bytes_max: once the outcome has this size, timers and blocked clients are left for a later entry.
    """

    def __init__(self, drafts: Drafts, context: Context, bytes_max: float) -> None:
        self.size_bytes = 0
        self.has_unrecorded = False
        """Whether a write was refused because the recorded schema cannot express its changes."""

        self.has_refused_members = False
        """Whether that has happened to `handle_system_write`."""

        self._drafts, self._context, self._bytes_max = drafts, context, bytes_max
        self.machine = machine = drafts.machine
        self._executor = executor_of(machine)
        self._undo: list[Undo] = [(_put, machine, "time_ms", machine.time_ms)]
        self._kept: list[ChangeGroup] = []
        """The successful writes that are in no group of the outcome yet."""

        self.refusal: Error | None = None
        """Why raftkv has last refused a write."""

        self._refusals = 0
        self._checks_schema = self._executor.stored_form.differs_from_record

    def __enter__(self) -> Self:
        self._executor.draft = self
        self._writing = IS_WRITING.set(True)
        return self

    def __exit__(self, *_: object) -> None:
        IS_WRITING.reset(self._writing)
        self._executor.draft = None
        self._undo_until(0)

    @property
    def is_full(self) -> bool:
        return self.size_bytes > self._bytes_max

    # ---- entries in flight

    def assume(self, outcome: Outcome, time_ms: int) -> None:
        """Add the changes of an entry in flight."""
        self._drafts.codec.begin(time_ms, is_first=False)  # the first outcome also clears each Map
        self._assume((outcome.opening, *outcome.groups))

    def _assume(self, groups: Iterable[ChangeGroup | None]) -> None:
        machine, add_undo = self.machine, self._undo.append
        for group in filter(None, groups):
            if group.queued is not None:
                self._assume(group.queued)
            for attribute, rows, key, value in group.changes:
                if rows is None:
                    add_undo((_put, machine, attribute, getattr(machine, attribute)))
                    _put(machine, attribute, value)
                elif key is MISSING:
                    add_undo((vars(rows).update, vars(rows).copy()))
                    rows.empty()
                else:
                    add_undo((rows._put, key, rows._values.get(key, MISSING)))
                    rows._put(key, value)

    # ---- the entry

    def open(self, *, tells_members: bool) -> Outcome:
        """Execute what precedes the commands. Raises MigrationFailed and MemberFailed in a cluster's first entry."""
        machine, context = self.machine, self._context
        began_ns, is_first = self._drafts.clock_ns(), not machine.time_ms
        self._executor.begin_entry(machine, context)
        if is_first:
            self._keep_whole_state()
        if tells_members and self._executor.declaration.has_system_write:
            # Through the class, because `machine.strict` guards the method of the instance.
            type(machine).handle_system_write(machine, "config", list(context.members), context)
            self.has_refused_members = self.has_unrecorded
        self._executor.run_due(machine, context)
        opening = _joined(self._kept) if self._kept else ChangeGroup()
        self._kept.clear()
        opening.served, opening.taken_ns = context.served, self._drafts.clock_ns() - began_ns
        return Outcome(opening, [], is_first, bool(context.removed))

    def _keep_whole_state(self) -> None:
        machine, form, codec = self.machine, self._executor.stored_form, self._drafts.codec
        checks_schema, self._checks_schema = self._checks_schema, False
        run_migrations(machine, self._context, 1, self._context.version)
        for migration in self._kept:
            migration.changes = migration.encoded = ()
        stored, plain = form.stored_plain(machine), self._executor.declaration.first_values
        fields = (each for each in self._executor.declaration.fields if each not in plain or form.names[each] in stored)
        try:
            self._kept.append(self._group_of(codec.with_whole({}, fields)))
        except Refused as refused:
            raise MemberFailed(f"the state after setup() cannot be logged: {refused}") from None
        self._checks_schema = checks_schema

    def execute(self, argv: list[bytes]) -> ChangeGroup | None:
        """Execute a command or a transaction. None: it is a read, which the member that replies runs."""
        if is_transaction(argv) and (transaction := transaction_in(argv)) is not None:
            return self._transaction(transaction.commands)
        return self._command(argv)

    def _command(self, argv: list[bytes]) -> ChangeGroup | None:
        if self._executor.is_read(argv):
            return None
        clock_ns = self._drafts.clock_ns
        began_ns = clock_ns()
        reply = self._executor.answer(self.machine, argv)
        group = self._kept.pop() if self._kept else ChangeGroup()
        group.reply, group.taken_ns = reply, clock_ns() - began_ns
        return group

    def _transaction(self, commands: list[list[bytes]]) -> ChangeGroup:
        """A refusal by raftkv concerns the whole transaction. Otherwise it could not be repeated."""
        mark, queued, earlier = self._mark(), [], self._refusals
        for argv in commands:
            queued.append(self._command(argv))
            if self._refusals > earlier:
                self._roll_back(mark)
                return ChangeGroup(reply=self.refusal)
        return ChangeGroup(queued=queued)

    # ---- for the executor

    def write(self, handler: MethodHandler, argv: list[bytes]) -> Reply:
        """Like `MachineExecutor.execute`. A write that changes data outside of fields is refused."""
        guard = self._drafts.data_guard
        watched = guard.watched(handler.signature.name, self._context.time_ms)
        if watched is None:
            return self._executor.execute(self.machine, handler, argv)
        execute = partial(self._executor.execute, self.machine, handler, argv)
        reply, refusal = guard.run(watched, self._context.time_ms, execute, partial(self._roll_back, self._mark()))
        return reply if refusal is None else self._refuse(refusal)

    def _refuse(self, refusal: Error) -> Error:
        self.refusal = refusal
        self._refusals += 1
        return refusal

    def keep(self) -> None:
        """Add the outcome of the present write, which has succeeded. Raises an exception if the log cannot hold it."""
        undo_log, context = self._executor.undo_log, self._context
        changes = undo_log.net_changes
        if undo_log.has_cleared:
            changes = self._drafts.codec.with_whole(changes, [item[0] for item in changes if len(item) == 1])
        group = self._group_of(changes) if changes else ChangeGroup()
        if context.effects or context.published:
            self._take_requests(group)
        self._kept.append(group)
        self._undo += undo_log.take_undo()

    def _group_of(self, changes: dict[Item, Any]) -> ChangeGroup:
        """The changes are decoded at once, because a write can be refused, and a committed entry cannot."""
        decoded: list[Change] = []
        encoded = self._drafts.codec.encoded(changes)
        for each in encoded:
            if self._checks_schema:
                self._require_recorded(self._executor.stored_form.unrecorded_in_changes(each))
            decoded += self._drafts.decoded(each)
            self.size_bytes += len(each)
        return ChangeGroup(decoded, encoded=encoded)

    def _take_requests(self, group: ChangeGroup) -> None:
        context = self._context
        group.requested = [effect for _, effect in context.effects]
        logged = [each if each.durable else replace(each, arguments=()) for each in group.requested]
        messages = [(channel, message, bool(to_shard)) for channel, message, to_shard in context.published]
        group.effects, group.messages = _decode_requests(encoded := encode((logged, messages)))
        if self._checks_schema:
            self._require_recorded(self._executor.stored_form.unrecorded_in_effects(group.effects))
        self.size_bytes += len(encoded)
        context.effects.clear()
        context.published.clear()

    def _require_recorded(self, unrecorded: str) -> None:
        """Members with the recorded schema would drop the new data, although it was acknowledged."""
        if unrecorded:
            self._drafts.on_unrecorded(unrecorded)
            self.has_unrecorded = True
            raise Refused(self._refuse(NOT_RECORDED))

    # ---- rolling back

    def _mark(self) -> Mark:
        return len(self._undo), len(self._kept), self.size_bytes, len(self._context.exceptions)

    def _roll_back(self, mark: Mark) -> None:
        undo, kept, self.size_bytes, exceptions = mark
        self._undo_until(undo)
        del self._kept[kept:], self._context.exceptions[exceptions:]

    def _undo_until(self, count: int) -> None:
        for undo, *arguments in reversed(self._undo[count:]):
            undo(*arguments)
        del self._undo[count:]


def _joined(writes: Sequence[ChangeGroup]) -> ChangeGroup:
    """No client waits for the effects of these writes."""
    encoded: list[Raw] = [*chain.from_iterable(each.encoded for each in writes)]
    return ChangeGroup(
        changes=[*chain.from_iterable(each.changes for each in writes)],
        effects=[effect for each in writes for effect in each.effects],
        messages=[message for each in writes for message in each.messages],
        encoded=encoded,
        requested=[replace(effect, before_reply=False) for each in writes for effect in each.requested],
    )
