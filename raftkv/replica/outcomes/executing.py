"""The leader executes the next entry of a `Machine`, and appends it with its outcome."""

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.commands.failures import NOT_RECORDED
from raftkv.commands.replies import Error
from raftkv.machine.batch import Batch, LoggedOutcome
from raftkv.machine.declared.machine import Machine
from raftkv.machine.declared.results import result_refusal
from raftkv.machine.envelope import inside_once, is_once
from raftkv.machine.interface import Context, Waiter
from raftkv.machine.outcomes.draft import Drafts, EntryDraft
from raftkv.machine.outcomes.group import ChangeGroup, Outcome
from raftkv.replica.outcomes.applying import InFlight, OutcomeApplier, Taken
from raftkv.replica.outcomes.encoding import encode_outcome, listed_commands
from raftkv.replica.part import ReplicaContext
from raftkv.replica.request import Request
from raftkv.replica.system.commands import session_closed_by
from raftkv.replica.system.machine import EFFECT_RESULT, EFFECTS_DONE
from raftkv.replica.system.machine_record import MachineRecord
from raftkv.replica.system.sessions import NEW

PART_BYTES_MIN: Final = 1024
"""This much fits into the slack of every frame."""

_encode: Final = msgspec.msgpack.Encoder().encode


class OutcomeExecutor:
    def __init__(self, replica_context: ReplicaContext, machine: Machine, applier: OutcomeApplier) -> None:
        self._replica_context, self._state, self._system = (
            replica_context,
            replica_context.state,
            replica_context.state.system_machine,
        )
        self._machine, self._in_flight = machine, applier.in_flight
        clock_ns: Callable[[], int] = replica_context.state.meter.begin_long
        self._drafts = Drafts(machine, applier.codec, clock_ns, watches_all=replica_context.settings.watches_all_writes)
        self._first_executed_ms: dict[int, int] = {}
        """Member -> when this leader has first executed requests of that member."""

        self._refused_members_in: MachineRecord | None = None
        """The record whose schema could not express what `handle_system_write` has changed."""

    def on_lead(self) -> None:
        self._first_executed_ms.clear()

    @property
    def is_due(self) -> bool:
        """Whether reads must wait for an outcome: the cluster's first, or one that tells the machine the members."""
        if not self._system.has_outcomes:
            return False
        return self._tells_members or not (self._machine.time_ms or self._in_flight)

    @property
    def _tells_members(self) -> bool:
        return self._state.owes_system_write and self._refused_members_in is not self._system.record

    def append(self, batch: Batch, requests: Sequence[Request]) -> int:
        """Execute `batch`, and return the index of its entry. Raises MigrationFailed in a cluster's first entry."""
        replica_context, meter, node = self._replica_context, self._state.meter, self._replica_context.node
        assert self._state.applied >= node.term_start, "all entries in flight are this leader's"
        is_awaited, began_ns, taken = self.is_due, meter.begin_long(), set[Taken]()
        with replica_context.announcing_pause() if self._may_be_retry(requests) else nullcontext():
            outcome = self._execute(batch, taken, may_defer=bool(requests))
        data = encode_outcome(outcome, _needed_elsewhere(batch, requests))
        batch.outcome = LoggedOutcome(b"", meter.note_work(began_ns) // 1000)
        first = node.log.last_index + 1
        index = self._append_with_parts(batch, listed_commands(batch.commands, outcome.groups), data)
        self._in_flight.append(InFlight(index, node.term, batch.time_ms, outcome, taken))
        if is_awaited or index > first:  # each further entry would have to assume a huge outcome
            replica_context.barrier_index = index
        return index

    def _may_be_retry(self, requests: Sequence[Request]) -> bool:
        """Whether these requests may have cost the previous leader its office, by one long call that keeps the GIL.
        Each member sends its retries first. Timers count as requests of this member."""
        node = self._replica_context.node
        if len(self._first_executed_ms) == len(node.members):
            since_ms = max(self._first_executed_ms.values())
        else:
            members = {getattr(each.responder, "member", node.id) for each in requests} | {node.id}
            since_ms = max(self._first_executed_ms.setdefault(each, node.now_ms) for each in members)
        return node.now_ms - since_ms <= node.settings.election_timeout_ms_min

    def _append_with_parts(self, batch: Batch, commands: list[list[bytes]], data: bytes) -> int:
        assert batch.outcome is not None
        node, settings = self._replica_context.node, self._replica_context.settings
        part_bytes = max(PART_BYTES_MIN, min(settings.entry_bytes_max, settings.message_bytes_max))
        if len(data) <= 2 * part_bytes:
            whole = _encode(replace(batch, commands=commands, outcome=replace(batch.outcome, data=data)))
            if len(whole) <= settings.message_bytes_max or len(data) <= PART_BYTES_MIN:
                return node.propose(whole)
        times = Batch(batch.time_ms, 0, [], date_ms=batch.date_ms, date_lag_ms=batch.date_lag_ms)
        times.moment_us = batch.moment_us
        for start in range(0, len(data), part_bytes):
            times.outcome = LoggedOutcome(data[start : start + part_bytes], is_part=True)
            node.propose(_encode(times))
            batch.outcome.parts += 1
        return node.propose(_encode(replace(batch, commands=commands)))

    # ---- executing

    def _execute(self, batch: Batch, taken: set[Taken], *, may_defer: bool) -> Outcome:
        """Execute a batch on a draft that assumes the entries in flight. `taken`: gets what this entry executes or
        ends."""
        state, context = self._state, self._context(batch)
        with EntryDraft(self._drafts, context, self._replica_context.settings.entry_bytes_max) as draft:
            for each in self._in_flight:
                draft.assume(each.outcome, each.time_ms)
            if batch.waiters:
                context.waiters = self._servable(batch.waiters, batch.time_ms)
            outcome = draft.open(tells_members=(tells_members := self._tells_members))
            if tells_members:
                state.owes_system_write = draft.has_refused_members
                self._refused_members_in = self._system.record if draft.has_refused_members else None
            if batch.waiters:
                served = {ticket for ticket, reply in outcome.opening.served if reply is not NOT_RECORDED}
                taken.update((each.session, each.seq) for each in batch.waiters if each.ticket in served)
            for argv in batch.commands:
                if may_defer and outcome.groups and draft.is_full:
                    break
                if batch.system and self._system.is_system(argv):
                    outcome.groups.append(self._system_command(draft, context, argv, taken))
                else:
                    outcome.groups.append(draft.execute(argv))
        if draft.has_unrecorded and self._replica_context.unrecorded_since_ms is None:
            self._replica_context.unrecorded_since_ms = self._replica_context.node.now_ms
        for name, error in context.exceptions:
            self._replica_context.report(f"write {name}", error)
        return outcome

    def _context(self, batch: Batch) -> Context:
        state, node = self._state, self._replica_context.node
        lag_ms = state.context_lag_ms(batch.date_lag_ms)
        return Context(
            index=node.log.last_index + 1,
            term=node.term,
            time_ms=batch.time_ms,
            seed=batch.seed,
            members=state.voters,
            version=self._system.own_version,
            date_ms=batch.date_ms + lag_ms,
            date_lag_ms=lag_ms,
            memory_is_full=batch.memory_is_full,
            has_automatic_limit=batch.has_automatic_limit,
        )

    def _system_command(
        self, draft: EntryDraft, context: Context, argv: list[bytes], taken: set[Taken]
    ) -> ChangeGroup | None:
        """Execute the write inside a system command, if it is certain to take effect for the first time."""
        if is_once(argv):
            return self._once(draft, context, argv, taken)
        if argv[0] == EFFECT_RESULT:
            return self._result(draft, argv[1], argv[2:], taken)
        if argv[0] == EFFECTS_DONE:
            taken.update(argv[1:])
        elif (session_id := session_closed_by(argv)) is not None:
            taken.add(session_id)
        return None

    def _once(self, draft: EntryDraft, context: Context, argv: list[bytes], taken: set[Taken]) -> ChangeGroup | None:
        if self._system.refusal(argv) is not None:
            return None
        number = int(argv[1]), int(argv[2])
        if not self._is_new(*number, context.time_ms, taken):
            return None
        context.session = number[0]
        group = draft.execute(inside_once(argv))
        context.session = 0
        if group is not None and group.reply is not NOT_RECORDED:
            taken.add(number)
        return group

    def _result(self, draft: EntryDraft, effect_id: bytes, write: list[bytes], taken: set[Taken]) -> ChangeGroup | None:
        if effect_id.decode() not in self._system.outbox or self._is_taken(effect_id, taken):
            return None
        refusal = result_refusal(self._state.machine, write)
        group = draft.execute(write) if refusal is None else ChangeGroup(reply=refusal)
        if group is not None and not isinstance(group.reply, Error):
            taken.add(effect_id)
        return group

    def _servable(self, waiters: Sequence[Waiter], time_ms: int) -> list[Waiter]:
        """Return the clients whose commands may be executed. The others get the reply of their session."""
        numbers: set[Taken] = set()
        servable = []
        for waiter in waiters:
            if not waiter.session or self._is_new(waiter.session, waiter.seq, time_ms, numbers):
                numbers.add((waiter.session, waiter.seq))
                servable.append(waiter)
        return servable

    def _is_new(self, session_id: int, seq: int, time_ms: int, taken: set[Taken]) -> bool:
        session = self._system.sessions.table.get(session_id)
        if session is None or session.expires_ms <= time_ms or session.find(seq) is not NEW:
            return False
        return not (self._is_taken((session_id, seq), taken) or self._is_taken(session_id, taken))

    def _is_taken(self, key: Taken, taken: set[Taken]) -> bool:
        return key in taken or any(key in each.taken for each in self._in_flight)


def _needed_elsewhere(batch: Batch, requests: Sequence[Request]) -> set[int]:
    """Return the positions of the replies that a session keeps, or that another member gives to its client."""
    positions: set[int] = set()
    if batch.system:
        kept = (at for at, argv in enumerate(batch.commands) if is_once(argv) or argv[:1] == [EFFECT_RESULT])
        positions.update(kept)
    start = 0
    for request in requests if batch.origins else ():
        if request.responder.remote:
            positions.update(range(start, start + request.admitted))
        start += request.admitted
    return positions
