"""The system machine: executes the commands that change raftkv's own replicated state (`state.py`).

These commands are called RAFT.*. They travel in the same batches as the commands of the state machine, so they keep
their place among them, and need no way of their own through the group. A batch that has any (`Batch.system`) is cut
into parts::

    SET a 1 | GET a | RAFT.ONCE 7 1 INCR c | SET b 2
    \\_____________/   \\__________________/   \\_____/
    state machine     system machine; it     state machine
                      hands INCR c to the
                      state machine

Clients may send the commands in `commands.py`. All others are internal, and unknown commands for a client. The leader
writes them by itself (`replica/housekeeping.py`), except RAFT.SETTINGS and RAFT.USERS, which come from CONFIG SET and
ACL.

    RAFT.VERSION n         the state machines of all members are at least of version n
    RAFT.VERSION n record  the same, with the class and options of the machine (`machine_record.py`)
    RAFT.LIMITS n ...      the leader's settings for sessions; they are in the log, so that all members use the same
    RAFT.SESSIONKEY key    makes the ids of new sessions, so that nobody can guess them. Also tells this data from that
                           of a cluster that has begun anew (`SystemState.history`)
    RAFT.SETTINGS k v ...  new values of settings that all members share
    RAFT.USERS ...         new rules for users (`users.py`)
    RAFT.GROUPS ...        a change of the groups (`state_hook.py`)
    RAFT.MARK              the members compare their states as of this entry (`parts/consistency_check.py`)
    RAFT.EFFECTS id ...    these durable effects leave the outbox: executed, given up or discarded (`parts/effects.py`)
    RAFT.THEN id write ... the same for one effect, if the write that it has returned succeeds (`effect_results.py`)
    (an empty batch)       time has passed: expired sessions go

Rules for handlers: the result depends on the log alone, and time is the time of the entry. Every argv gets a reply.
Everything that lasts is in `snapshot` and in `digest`.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from raftkv.acl.old_categories import GRANTS_SINCE
from raftkv.commands.command import Command, Kind
from raftkv.commands.replies import OK, Error, Reply, unknown_command
from raftkv.machine.declared.losses import tolerating_losses
from raftkv.machine.declared.machine import declared_machine, executor_of
from raftkv.machine.declared.migrations import run_migrations
from raftkv.machine.declared.results import result_refusal
from raftkv.machine.declared.snapshots import complete_state
from raftkv.machine.envelope import inside_once, is_once
from raftkv.machine.interface import DEFERRED, Context, StateMachine, Waiter, waiting_of
from raftkv.machine.internal_commands import GROUPS, SETTINGS, USERS
from raftkv.machine.pipelined_reads import execute_by_kind
from raftkv.machine.return_values import execute_writes
from raftkv.machine.transactions import Execute, write_unwrapped
from raftkv.replica.system.commands import SYSTEM_COMMANDS, once_refusal, opens_session, session_refusal
from raftkv.replica.system.formats import FORMAT_0_17
from raftkv.replica.system.machine_record import SET_VERSION, record_in
from raftkv.replica.system.sessions import NEW, SessionLimits, no_session
from raftkv.replica.system.state import SystemState
from raftkv.replica.system.users import users_refusal

Handler = Callable[[Context, int, list[bytes]], Reply]
"""(context of the entry, position of the command in it, argv) -> reply"""

SET_LIMITS: Final = b"RAFT.LIMITS"
SET_SESSION_KEY: Final = b"RAFT.SESSIONKEY"
EFFECTS_DONE: Final = b"RAFT.EFFECTS"
EFFECT_RESULT: Final = b"RAFT.THEN"
MARK: Final = b"RAFT.MARK"
PASSWORD: Final = "client.requirepass"
SETTINGS_BYTES_MAX: Final = 64 * 1024
SWEEP_DELAY_MS: Final = 1000
"""How long an expired session keeps its memory. It is refused at once, and then removed together with others in one
entry."""


class SystemMachine(SystemState):
    """Executes raftkv's own commands, and hands all others to the state machine."""

    def __init__(self, machine: StateMachine, *, only_copies: bool = False) -> None:
        super().__init__(machine, only_copies=only_copies)
        self.commands: Mapping[bytes, Command] = SYSTEM_COMMANDS
        """The commands that clients may send: name in lower and in upper case -> spec. All are of kind WRITE."""

        self._handlers: dict[bytes, Handler] = {
            spec.name.encode(): partial(spec.handler, self) for spec in SYSTEM_COMMANDS.values()
        }
        self._handlers[SET_VERSION.lower()] = self._set_version
        self._handlers[SET_LIMITS.lower()] = self._set_limits
        self._handlers[SET_SESSION_KEY.lower()] = self._set_session_key
        self._handlers[SETTINGS.lower()] = self._change_settings
        self._handlers[USERS.lower()] = self._change_users
        self._handlers[GROUPS.lower()] = self._change_groups
        self._handlers[EFFECTS_DONE.lower()] = self._effects_done
        self._handlers[EFFECT_RESULT.lower()] = self._record_result
        self._handlers[MARK.lower()] = self._mark
        self.is_marked = False
        """Whether an entry with a RAFT.MARK was executed. Whoever reads this sets it back. Not part of the state."""

    # ---- the leader, before the log

    def is_system(self, argv: list[bytes]) -> bool:
        return bool(argv) and argv[0].lower() in self._handlers

    def only_reads(self, argv: list[bytes]) -> bool:
        """Whether `argv` is a command of the state machine that changes nothing, although it may stand among writes."""
        spec = self.machine.commands.get(argv[0].lower()) if argv else None
        return spec is not None and spec.kind is not Kind.WRITE

    def may_grow(self, argv: list[bytes]) -> bool:
        """Whether `argv` is a command of the state machine that may take more memory."""
        return self.machine.may_grow(argv)

    def refusal(self, argv: list[bytes]) -> Error | None:
        """Why this command of a client, for the system machine, may not enter the log. None: it may."""
        if is_once(argv):
            return once_refusal(argv, self.machine.commands, may_be_limited=self.users.index > 0)
        match argv[0].lower():
            case b"raft.session":
                return session_refusal(argv)
            case b"raft.settings":
                return settings_refusal(argv)
            case b"raft.users":
                return users_refusal(argv)
            case b"raft.groups":
                return None
        return unknown_command(argv)

    def inner(self, argv: list[bytes]) -> list[bytes] | None:
        """The state machine's command inside a correct command for the system machine, if there is one."""
        return inside_once(argv) if is_once(argv) else None

    def opens_session(self, argv: list[bytes]) -> bool:
        return opens_session(argv) or self.hook.opens_session(argv)

    def is_new(self, argv: list[bytes]) -> bool:
        """Whether this correct RAFT.ONCE has not been applied yet, as far as the present state tells."""
        session = self.sessions.table.get(int(argv[1]))
        return session is not None and session.find(int(argv[2])) is NEW

    # ---- waiting clients

    def waiter(self, ticket: int, database: int, command: list[bytes]) -> Waiter:
        """Describe a client that waits. `command` may be a correct RAFT.ONCE."""
        inner = self.inner(command)
        if inner is None:
            return Waiter(ticket, database, command)
        return Waiter(ticket, database, inner, session=int(command[1]), seq=int(command[2]))

    def can_serve(self, waiter: Waiter) -> bool:
        """Whether this client can get a reply now: from the state machine, or because its session has the reply or has
        ended."""
        return (waiter.session != 0 and self.session_answers(waiter)) or waiting_of(self.machine).can_serve(waiter)

    def failing_read(self, waiter: Waiter) -> list[bytes] | None:
        """Return the machine's `Waiting.failing_read`, unless the waiter's session answers the command."""
        waiting = self.machine.waiting_part
        if waiting is None or (waiter.session != 0 and self.session_answers(waiter)):
            return None
        return waiting.failing_read(waiter)

    def session_answers(self, waiter: Waiter) -> bool:
        session = self.sessions.table.get(waiter.session)
        return session is None or session.find(waiter.seq) is not NEW

    def answer_repeats(self, context: Context) -> list[Waiter]:
        """Answer the waiting clients whose numbered command was executed before, or whose session has expired. Return
        the clients that the state machine may serve. No two of them have the same number."""
        numbers = set()
        waiters = []
        for waiter in context.still_waiting():
            number = (waiter.session, waiter.seq)
            if waiter.session:
                session = self.sessions.renew(waiter.session, context.time_ms)
                found: Any = no_session(waiter.session) if session is None else session.find(waiter.seq)
                if found is not NEW:
                    context.serve(waiter.ticket, found)
                    continue
                if number in numbers:
                    continue  # this client gets the reply of the other one
                numbers.add(number)
            waiters.append(waiter)
        return waiters

    def _keep_replies(self, context: Context, waiters: Sequence[Waiter]) -> None:
        """Keep the replies to the numbered commands among `waiters` that the state machine has served."""
        numbered = {waiter.ticket: waiter for waiter in waiters if waiter.session}
        for ticket, reply in context.served:
            waiter = numbered.get(ticket)
            session = None if waiter is None else self.sessions.table.get(waiter.session)
            if waiter is not None and session is not None:
                self.sessions.keep(session, waiter.seq, reply)

    def housekeeping(
        self, limits: SessionLimits, now_ms: int, effects_done: Sequence[str] = ()
    ) -> list[list[bytes]] | None:
        """The commands that the leader has to put into the log at the running time `now_ms`. An empty list: an entry
        without commands. None: nothing.

        limits: the leader's settings for sessions.
        effects_done: durable effects that were executed.
        """
        commands = []
        if effects_done:
            commands.append([EFFECTS_DONE, *map(str.encode, effects_done)])
        if limits != self.sessions.limits:
            commands.append([SET_LIMITS, *(b"%d" % value for value in msgspec.structs.astuple(limits))])
        if commands or self.sessions.has_expired(now_ms - SWEEP_DELAY_MS):
            return commands
        return None

    # ---- every member, in log order

    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        """Execute a committed batch that has commands for the system machine. Raises MachineTooOld."""
        self.sessions.expire(context.time_ms)
        waiters = context.waiters
        if waiters:
            context.waiters = self.answer_repeats(context)
        handlers = self._handlers
        replies: list[Reply] = []
        first = 0
        for position, argv in enumerate(commands):
            handler = handlers.get(argv[0].lower()) if argv else None
            if handler is not None:
                if first < position:
                    replies += self.write_to_machine(context.part(first, position), commands[first:position])
                first = position + 1
                is_deferred = bool(replies) and replies[-1] is DEFERRED
                replies.append(DEFERRED if is_deferred else self._execute(handler, context, position, argv))
        # This call is needed even if no commands are left, because an entry tells the state machine the time.
        replies += self.write_to_machine(context.part(first, len(commands)), commands[first:])
        if waiters:
            self._keep_replies(context, context.waiters)
            context.waiters = waiters
            self.answer_repeats(context)
        return replies

    def write_to_machine(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        """Execute committed commands, none of which is for the system machine."""
        if self.has_outcomes and not commands:  # a machine record, or a skipped entry. Only an outcome fires timers
            return []
        if self.format >= FORMAT_0_17:
            return self._write(execute_by_kind if self.is_low_level else execute_writes, context, commands)
        with tolerating_losses():
            return self._write(execute_writes, context, commands)

    def _write(self, execute: Execute, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        if self.unwraps_transactions:
            return write_unwrapped(execute, self.machine, self.meter, context, commands)
        return execute(self.machine, self.meter, context, commands)

    def execute_own(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        """Execute one command for the system machine."""
        return self._execute(self._handlers[argv[0].lower()], context, position, argv)

    def _execute(self, handler: Handler, context: Context, position: int, argv: list[bytes]) -> Reply:
        entered = self.meter.enter(argv)
        try:
            if self.format >= FORMAT_0_17:
                return handler(context, position, argv)
            with tolerating_losses():
                return handler(context, position, argv)
        except Exception as error:
            if is_once(argv) or argv[0] == EFFECT_RESULT:
                raise  # the machine has raised: see its contract
            return context.contain(argv, error)
        finally:
            self.meter.leave(entered)

    def _set_version(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        before, had_outcomes = self.own_version, self.has_outcomes
        had_search_of_0_5 = self.has_search_of_0_5
        if record := record_in(argv):
            self.apply_record(record)
        else:
            self.raise_version(int(argv[1]))
        if had_search_of_0_5 and self.version >= GRANTS_SINCE and not self.hook.copies_users():
            self.users.keep_commands_of_0_5(context.index)
        declared = declared_machine(self.machine)
        if declared is None or (self.has_outcomes and not declared.time_ms):  # the first outcome has the migrations
            return OK
        with tolerating_losses(self.format < FORMAT_0_17):
            run_migrations(self.machine, context, before, self.own_version)
        if self.has_outcomes and (not had_outcomes or context.digests):
            complete_state(declared, executor_of(declared))
        return OK

    def _set_limits(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        self.sessions.limits = SessionLimits(*map(int, argv[1:]))
        return OK

    def _set_session_key(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        self.sessions.key = argv[1]
        return OK

    def _change_settings(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        """Returns the index of the entry. A member that has applied this entry knows the new values."""
        if argv[1:]:
            args = [arg.decode(errors="replace") for arg in argv[1:]]  # a snapshot could not hold anything else
            changed = {**self.settings, **dict(zip(args[::2], args[1::2], strict=False))}
            # The names are sorted, so that equal settings have equal digests.
            self.settings = dict(sorted(changed.items()))
            self.settings_time_ms = context.time_ms
            if PASSWORD.encode() in argv[1::2]:
                self.users.set_password(context.index, self.settings[PASSWORD].encode())
        return context.index

    def _change_users(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        return self.users.change(context.index, argv)

    def _change_groups(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        return self.hook.apply(context, position, argv)

    def _effects_done(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        """Returns the IDs that it has removed. Only the leader reads them, after a discard."""
        return [*self.outbox.remove([effect_id.decode() for effect_id in argv[1:]])]

    def _record_result(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        effect_id, write = argv[1].decode(), argv[2:]
        if effect_id not in self.outbox:
            return OK
        reply: Reply = result_refusal(self.machine, write)
        if reply is None:
            [reply] = execute_writes(self.machine, self.meter, context.part(position, position + 1), [write])
        context.record_change("raftkv.then", (effect_id, isinstance(reply, Error)))
        if not isinstance(reply, Error):
            self.outbox.remove([effect_id])
        return reply

    def _mark(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        self.is_marked = True
        return OK


def settings_refusal(argv: list[bytes]) -> Error | None:
    """Why this RAFT.SETTINGS of another member may not enter the log. None: it may."""
    if len(argv) % 2 == 0 or sum(map(len, argv)) > SETTINGS_BYTES_MAX:
        return Error("ERR the settings are too long to be shared by the cluster; nothing was changed")
    return None
