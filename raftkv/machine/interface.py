"""The contract for a replicated state machine.

Every member of the cluster has one `StateMachine`. The members agree on one log of commands. Each member gives the
committed commands to its machine, in the order of the log. So all machines go through the same states. (ExRaft's
behaviour `StateMachine` is the model for this class.)

    class Counter(StateMachine):
        name = "counter"

        def __init__(self) -> None:
            self.total = 0
            self.commands = command_table(
                [
                    Command(name="add", arity=2, kind=Kind.WRITE, handler=Counter.add),
                    Command(name="total", arity=1, kind=Kind.READ, handler=Counter.get),
                ]
            )

        def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
            return [self.answer(argv) for argv in commands]

        def handle_read(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
            return [self.answer(argv) for argv in commands]

        def answer(self, argv: list[bytes]) -> Reply:
            spec = self.commands.get(argv[0].lower()) if argv else None
            if spec is None:
                return unknown_command(argv)
            return spec.handler(self, argv) if spec.takes(len(argv)) else wrong_arity(spec.name)

        def add(self, argv: list[bytes]) -> Reply:
            number = parse_integer(argv[1])
            if number is None:
                return Error("ERR value is not an integer")  # a reply, not an exception
            self.total += number
            return self.total

        def get(self, argv: list[bytes]) -> Reply:
            return self.total

        def state_hash(self) -> bytes:
            return b"%d" % self.total

`Command`, `Kind` and `command_table` are in `raftkv.commands.command`, the replies in `raftkv.commands.replies`, and
`parse_integer` is in `raftkv.commands.numbers`. To try the machine, run ``raftkv dev --machine counter:Counter``.

A machine for real use also has `snapshot` and `restore`: see `register.py`. Most users need none of this. They derive
from `declared.machine.Machine`, which makes all these methods from a few decorated ones.

**Be deterministic.** The state after an entry must depend only on the state before and on the entry. A machine never
looks at a clock, at the module `random`, at the order of a set, at files or at environment variables. Time and random
numbers come with the entry: `Context.time_ms`, `Context.date_ms`, `Context.random`.

**Do not block.** All methods run in the member's main thread. While one of them runs, the member serves nobody.

Which method is called when, and on which member::

    init                    every member, first of all. After a restart again; then the log or a snapshot follows
    is_command              the leader, before a write goes into the log
    handle_write            every member, in log order, when the entry is committed. After a restart again
    handle_system_write     every member, in log order: news from raftkv itself
    handle_read             the one member that answers the read
    run_effect              the leader, after the entry that asked for the effect
    transition              every member, when its own role changes
    snapshot                any member, to shorten its log or to bring another member up to date
    restore                 a member that starts with a snapshot or receives one
    digests                 every member, when the members compare their states (RAFT.VERIFY)
    terminate               every member, at its end

**Errors.** If a client did something wrong, return a `replies.Error`. It is a reply like any other, the same on all
members. An exception means that the machine has a bug. Its effect depends on the method:

- `init`, `handle_write`, `handle_system_write`: the member stops, because nobody knows which changes are half done. It
  may start again (setting `supervision.restart`) and applies its log again. If the entry itself causes the exception,
  all members stop at this entry each time. The log names the entry, and `raftkv recover --without-entry` skips it.
- `handle_read`, `is_command`: the client gets an error, and the log has the reason.
- `transition`, `terminate`, `run_effect`, `deadline_ms`, `snapshot`, `digests`: the log has the reason, and nothing
  else happens.

A machine can keep one bad command from stopping the members. It catches the exception of this command inside
`handle_write`, and answers `context.contain(argv, error)`. The client gets an error, the log gets the traceback, and
the members compare their states. The changes that the command has already made stay, so do this only if the machine can
go on with them. The Redis machine does it for each command.

A member that starts again creates a new machine object, calls `init`, and restores the state from snapshot and log.

MemoryError and RecursionError in a write always stop the member: one member may run into them while the others do not.
"""

from __future__ import annotations

import copy
from abc import ABC, abstractmethod
from collections.abc import Container, Iterator, Mapping, Sequence
from functools import singledispatch
from random import Random
from typing import Any, ClassVar, Final, Self, cast

import msgspec

from raftkv import old_names
from raftkv.commands.command import Command
from raftkv.commands.failures import ENTRY_FULL, HANDLER_RAISED, decode_error
from raftkv.commands.replies import Error, Reply, printable
from raftkv.errors import ONE_MEMBER_ALONE, Unsupported
from raftkv.machine.changes import Changes
from raftkv.machine.construction import note_arguments
from raftkv.machine.eviction import Evictor
from raftkv.machine.inspection import Inspection
from raftkv.machine.meter import Meter
from raftkv.machine.waiting import Waiter as Waiter
from raftkv.machine.waiting import Waiting

IN_DATABASE_0: Final[Mapping[int, int]] = {}
"""All commands of a batch are for database 0."""

DEFERRED: Final = Error(ENTRY_FULL.text)
"""`handle_write` may return this very object for the last commands of an entry, if the others were much work. It must
then leave out the same commands on every member. raftkv puts them into a later entry (`group/deferral.py`)."""

PUT_OFF: Final = DEFERRED
"""Its name up to version 0.3.0."""


class ForeignOrigin(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A member of another group applies no entry, so all members keep its replies (`sharding/outcomes.py`).

    stop: the position behind its last command in the entry.
    received: it has the outcomes of all entries up to this one.
    """

    member: int
    stop: int
    resp3: bool
    received: int


class Origin(msgspec.Struct, array_like=True, frozen=True, gc=False, omit_defaults=True):
    """Names a member that has forwarded commands of its clients to the leader. This member answers them when it applies
    the entry (`group/forwarding/forwarder.py`).

    life: the member's incarnation: a random number, which is new after each start.
    number: the member's number for these commands.
    start: the position of the first of them in the entry.
    refusals: why the leader has left out some of these commands -> their positions among the forwarded ones. Thousands
        of them may have the same reason, and the entry must not become larger than with the commands themselves.
    foreign: only for a member of another group.
    """

    life: int
    number: int
    start: int
    refusals: dict[str, list[int]] = {}
    foreign: ForeignOrigin | None = None

    @property
    def errors(self) -> dict[int, Error]:
        return {position: decode_error(text) for text, positions in self.refusals.items() for position in positions}


class Batch(msgspec.Struct, array_like=True, gc=False):
    """The commands of one log entry, in order. The leader puts all commands of one turn into one entry.

    time_ms: running time in milliseconds, chosen by the leader. It is never lower than in an earlier entry.
    seed: 63 random bits, chosen by the leader.
    commands: each command is a list of arguments, its name first.
    databases: position in `commands` -> number of the database that the client has selected, if that is not 0. Nearly
        always empty.
    system: whether any of the commands is for raftkv's own replicated state (`group/system/machine.py`).
    date_ms: Unix time in milliseconds, as exact as the leader knows it. Old entries have 0; their date is `time_ms`.
    waiters: clients that wait for keys of these commands, in the order in which they began to wait.
    origins: which commands other members have forwarded.
    date_lag_ms: how far `date_ms` may be behind the leader's own date. Small errors are not corrected, and must not
        count as time that has passed while all members were down (`group/log_time.py`).
    moment_us: orders the entries of several groups (`group/moments.py`). 0 with one group, and then not stored.
    memory_is_full: see `Context`.
    """

    time_ms: int
    seed: int
    commands: list[list[bytes]]
    databases: dict[int, int] = {}
    system: bool = False
    date_ms: int = 0
    waiters: list[Waiter] = []
    origins: list[Origin] = []
    date_lag_ms: int = 0
    moment_us: int = 0
    memory_is_full: bool = False
    base_version: int = 0
    """Only while a subclass of the Redis machine is being upgraded: see `SystemState.follow_writer`."""


class Effect(msgspec.Struct, frozen=True, kw_only=True):
    """An action outside the state, such as sending a mail. The leader performs it after the entry is committed, by
    `StateMachine.run_effect`.

    name, arguments: what to do. Their meaning is up to the machine.
    before_reply: the client's reply waits until the effect has ended, successfully or not.
    durable: False: the effect runs at most once; it is lost if the leader dies. True: it runs at least once. It stays
        in the replicated outbox until it has run without an exception, and a new leader runs it again. MessagePack must
        be able to encode its arguments.
    """

    name: str
    arguments: tuple[Any, ...] = ()
    before_reply: bool = False
    durable: bool = False


class Context:
    """Everything that a machine may know about the entry that it applies. It is the same on every member, and the same
    when a member applies the log again. `wants_replies` is the one exception.

    index, term: the entry's place in the log.
    time_ms: running time in milliseconds. It began as Unix time, and goes on evenly whatever happens to the members'
        clocks. It is never lower than in an earlier entry. Use it for everything that ends after a while, such as
        leases.
    date_ms: Unix time in milliseconds. It may go back when somebody corrects a clock. Use it for dates that people or
        other programs read or give.
    members: ids of the cluster's members as of this entry, ascending.
    databases: position of a command in this batch -> number of its database, if that is not 0 (see `Batch`).
    session: the exactly-once session that sent the commands; 0: none.
    version: the machine version (`StateMachine.version`) that all members have as of this entry. If a new version
        changes what a command does, apply the change only from that version on. Otherwise an old log would lead to
        another state.
    waiters: see `Batch`. Serve those whose command can be executed now: before the first command of the batch, and
        after each command. Leave the others alone, they go on waiting.
    memory_is_full: whether the leader was above `maxmemory` when it proposed the entry. Always False before the version
        `StateMachine.checks_memory_since`.
    wants_replies: False if no client waits for the replies on this member. This is the usual case on followers. The
        machine may then skip commands that only read, and its list of replies is ignored. This field differs between
        members, so it must not influence the state.
    """

    __slots__ = (
        "_first",
        "_random",
        "_whole",
        "base_version",
        "changed",
        "databases",
        "date_ms",
        "effects",
        "exceptions",
        "index",
        "members",
        "memory_is_full",
        "origin",
        "published",
        "removed",
        "seed",
        "served",
        "session",
        "term",
        "time_ms",
        "version",
        "waiters",
        "wants_replies",
    )

    scopes = old_names.attribute("databases")

    def __init__(
        self,
        *,
        index: int,
        term: int,
        time_ms: int,
        seed: int,
        members: tuple[int, ...] = (),
        databases: Mapping[int, int] = IN_DATABASE_0,
        session: int = 0,
        version: int = 1,
        wants_replies: bool = True,
        date_ms: int = 0,
        waiters: Sequence[Waiter] = (),
        scopes: Mapping[int, int] = IN_DATABASE_0,
        memory_is_full: bool = False,
    ) -> None:
        """A `date_ms` of 0 means that the date is `time_ms`. `scopes` is the old name of `databases`."""
        self.index = index
        self.term = term
        self.time_ms = time_ms
        self.date_ms = date_ms or time_ms
        self.members = members
        self.databases = scopes or databases
        self.session = session
        self.version = version
        self.waiters = waiters
        self.memory_is_full = memory_is_full
        self.wants_replies = wants_replies
        self.effects: list[tuple[int, Effect]] = []
        """(position of the command in the entry, the effect that it asked for), in the order of the calls of
        `add_effect`."""

        self.served: list[tuple[int, Reply]] = []
        """(ticket of a waiting client, its reply), in the order of the calls of `serve`."""

        self.removed: list[bytes] = []
        """Append keys here that this entry has removed or changed although no client's command names them, such as
        expired ones. The leader then asks whether their waiting clients can be answered (`Waiting.can_serve`)."""

        self.changed: list[tuple[bytes | None, int]] = []
        """(key, origin), in the order of the calls of `note_change`."""

        self.base_version = 0
        """The version for the commands that the machine inherits (`lineage.py`). 0: the same as `version`."""

        self.seed = seed
        """The 63 random bits of this entry, for a generator of your own."""

        self.origin = 0
        """The ticket of the client whose command is being executed, if this client wants to know which changes are
        its own (`machine/internal_commands.py`, ON_BEHALF). 0: any other client."""

        self.published: list[tuple[bytes, bytes, bool]] = []
        """(channel, message, whether it is a shard channel), in the order of the calls of `publish`."""

        self.exceptions: list[tuple[str, Exception]] = []
        """(name of a command that raised, its exception). These are not a part of the state: see
        `group/parts/contained_exceptions.py`."""

        self._first = 0
        self._random: Random | None = None
        self._whole: Context | None = None

    def add_effect(self, position: int, effect: Effect) -> None:
        """Ask for `effect` on behalf of the command at `position` of this batch. The leader performs it after the entry
        is committed. Raises TypeError if the effect is durable and MessagePack cannot encode its arguments, and
        msgspec.ValidationError if its name is no text."""
        if effect.durable:
            msgspec.msgpack.decode(msgspec.msgpack.encode(effect), type=Effect)
        self.effects.append((self._first + position, effect))

    def serve(self, ticket: int, reply: Reply) -> None:
        """Answer a client whose command came in an earlier entry and is still waiting.

        `ticket` names the client. The waiting command brought it. Every member calls this method, and the member with
        the client's connection sends the reply.
        """
        self.served.append((ticket, reply))

    def note_change(self, key: bytes | None) -> None:
        """Tell the clients of this member that a key has changed. None: any key may have changed. Call this for the
        keys that `Changes.report_changes` was given. The state must not depend on these keys."""
        self.changed.append((key, self.origin))

    def publish(self, channel: bytes, message: bytes, *, to_shard: bool = False) -> None:
        """Send `message` to the clients that have subscribed to `channel`. `to_shard`: like SPUBLISH.

        Every member calls this method, and sends the message to its own clients. Nobody gets it a second time when a
        member applies the entry again after a restart. The state must not depend on who listens.
        """
        self.published.append((channel, message, to_shard))

    def contain(self, argv: list[bytes], error: Exception) -> Error:
        """Return the reply to a command that raised an unexpected exception. Call this in the `except` block around
        that command.

        The reply must be the same on all members. So it has the type of the exception but not its text, which may
        contain a memory address. Raises `error` again if it may have happened on this member only.
        """
        if isinstance(error, ONE_MEMBER_ALONE):
            raise error
        name = printable(argv[0].lower()) if argv else ""
        self.exceptions.append((name, error))
        return Error(HANDLER_RAISED.text.format(name=name, exception=type(error).__name__))

    def part(self, first: int, stop: int, *, session: int = 0, wants_replies: bool | None = None) -> Context:
        """Return the context of the commands from `first` up to, but not including, `stop`. Their positions count from
        0 again. The random generator and the lists, such as `effects`, are shared with the whole entry. Call this on
        the context of a whole entry only."""
        databases = {
            position - first: number for position, number in self.databases.items() if first <= position < stop
        }
        part = Context(
            index=self.index,
            term=self.term,
            time_ms=self.time_ms,
            seed=self.seed,
            members=self.members,
            databases=databases,
            session=session,
            version=self.version,
            wants_replies=self.wants_replies if wants_replies is None else wants_replies,
            date_ms=self.date_ms,
            waiters=self.still_waiting() if self.waiters else (),
            memory_is_full=self.memory_is_full,
        )
        part._whole = self
        part.base_version = self.base_version
        part.effects = self.effects
        part.served = self.served
        part.removed = self.removed
        part.changed = self.changed
        part.published = self.published
        part.exceptions = self.exceptions
        part._first = first
        return part

    def for_base(self) -> Context:
        """Return this context with `base_version` as its version. The random generator and the lists are shared."""
        inherited = copy.copy(self)
        inherited.version, inherited._whole = self.base_version, self
        return inherited

    def still_waiting(self) -> list[Waiter]:
        """Return those of `waiters` that this entry has not served yet."""
        served = {ticket for ticket, _ in self.served}
        return [waiter for waiter in self.waiters if waiter.ticket not in served]

    @property
    def random(self) -> Random:
        """The random generator of this entry. It gives the same numbers on every member."""
        if self._random is None:
            self._random = Random(self.seed) if self._whole is None else self._whole.random
        return self._random


class ReadContext(msgspec.Struct, frozen=True, gc=False):
    """Everything that a machine may know when it answers reads.

    now_ms: running time now (see `Context.time_ms`). Use it only for replies that contain a remaining time. Whether
        something has ended depends on the time of the last applied entry. Otherwise a client could see a key vanish and
        come back.
    databases: as in `Context`. `scopes` is its old name.
    date_ahead_ms: date minus running time, as of the last applied entry.
    index: the last applied entry.
    """

    now_ms: int
    databases: Mapping[int, int] = IN_DATABASE_0
    date_ahead_ms: int = 0
    index: int = 0
    scopes: Mapping[int, int] = IN_DATABASE_0

    def __post_init__(self) -> None:
        if given := _GIVEN_SCOPES.__get__(self):
            _GIVEN_SCOPES.__set__(self, IN_DATABASE_0)
            msgspec.structs.force_setattr(self, "databases", given)

    @property
    def date_ms(self) -> int:
        """The date now: see `Context.date_ms`."""
        return self.now_ms + self.date_ahead_ms


# A Struct takes only its fields as arguments. So the old name is a field for the constructor, and an alias otherwise.
_GIVEN_SCOPES: Final = vars(ReadContext)["scopes"]
setattr(ReadContext, "scopes", old_names.attribute("databases"))  # noqa: B010


class StateMachine(ABC):
    """The replicated state and its commands. The text at the top of this file has the rules for determinism, threads
    and exceptions, and an example."""

    name: ClassVar[str]
    """The log stores this name. A member refuses to open the log of another machine."""

    version: ClassVar[int] = 1
    """Raise it when you add commands, and give them this number as `Command.version`. The cluster refuses a new command
    until all members have the new version."""

    commands: Mapping[bytes, Command]
    """Command name -> its spec. Make it with `command_table`."""

    replicated_options: ClassVar[Sequence[str] | None] = None
    """The parameters of `__init__` that writes depend on. Their values are in the log, and all others stay out of it.
    None: see `option_defaults.py`. When a value changes, raftkv calls `__init__` again, and keeps the state."""

    has_transactions: ClassVar[bool] = False
    """Whether the machine executes the internal commands EXEC and WATCH (`redis/transactions.py`). Clients can then
    use MULTI."""

    long_commands: ClassVar[Container[bytes]] = frozenset()
    """Names, in lower case, of commands that may take long even if they have few arguments."""

    checks_memory_since: ClassVar[int | None] = None
    """The first version of the machine that reads `Context.memory_is_full` (see `checks_memory`). None: none does."""

    evictor: Evictor | None = None
    """Chooses data to delete when memory is full. None: the machine never deletes data by itself."""

    waiting_part: Waiting | None = None
    """Lets clients wait for keys. None: no command waits."""

    changes_part: Changes | None = None
    """Tells clients which keys change. None: the machine does not."""

    inspection_part: Inspection = Inspection()
    """For the Redis machine only."""

    def __new__(cls, /, *arguments: Any, **options: Any) -> Self:
        machine = super().__new__(cls)
        note_arguments(machine, arguments, options)
        return machine

    def same_everywhere(self) -> str:
        """Return the name, and what else must be the same on all members. Members that return different texts refuse
        each other."""
        return self.name

    def steps_of(self, argv: list[bytes], database: int) -> int:
        """Estimate how many microseconds a command will take in the present state. Return 0 for short commands.

        Only the commands in `long_commands` may take long. Members let a pipeline of long commands into the log piece
        by piece, so that the commands of other clients come in between.
        """
        return 0

    def commands_in(self, argv: list[bytes]) -> list[list[bytes]]:
        """Return the commands inside `argv`. For a transaction these are its queued commands, for any other command it
        is the command itself. raftkv checks each of them before `argv` goes into the log."""
        return [argv]

    def use_meter(self, meter: Meter) -> None:
        """Count things with this meter from now on. The member already counts all commands, and measures them together.
        A machine may measure long commands by themselves."""
        return

    def settings(self) -> Mapping[str, int | bytes]:
        """Return the settings that are part of the replicated state. CONFIG GET shows them. CONFIG SET sends the
        internal command CONFIGURE to change them (`redis/engine/thresholds.py`)."""
        return {}

    def init(self) -> None:
        """Prepare the machine. This is called once, before any other method. An exception stops the start of the
        member."""
        return

    def is_command(self, argv: list[bytes]) -> bool | Error:
        """Decide whether a write may go into the log. Only the leader asks, before it appends the command.

        Return True to accept the command. If you return False or an `Error`, the client gets an error at once, and
        nothing is logged. This is only an early check: entries that are not applied yet may still change the state. So
        `handle_write` must check again.
        """
        return True

    def may_grow(self, argv: list[bytes]) -> bool:
        """Whether a command may take more memory. The leader refuses such commands while the memory is full."""
        spec = self.commands.get(argv[0].lower()) if argv else None
        return spec is not None and "denyoom" in spec.meant(argv).flags

    def checks_memory(self, argv: list[bytes]) -> bool:
        """Whether a command finds out only while it runs if it needs memory, and then obeys `Context.memory_is_full`.
        Such a command enters the log even if `may_grow` is true."""
        return False

    @abstractmethod
    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        """Execute the commands of a committed entry, and return one reply for each. This is the only place where
        commands may change the state. Ask for effects with `context.add_effect`.

        Every `argv` needs a reply, even an empty or malformed one, because a committed entry cannot be refused any
        more. If the reply is an error, leave the state as it was before this command. The list may also contain
        commands of kind READ.
        """

    @abstractmethod
    def handle_read(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        """Answer commands of kind READ or DIRTY from the present state. This must not change the state.

        Do not return a list of many thousand items: the member serves nobody while it builds the list. Return a
        `replies.LazyItems` over data that does not change any more.
        """

    def handle_system_write(self, kind: str, content: Any, context: Context) -> None:
        """Take note of something that raftkv itself put into the log.

        The one `kind` today is "config". Its `content` is the list of member ids. It comes after each election and
        after each change of the members. Ignore a kind that you do not know.
        """
        return

    def transition(self, role: str) -> None:
        """Take note of this member's new role: "follower", "candidate" or "leader". The role differs between members,
        so it must not change the state."""
        return

    def run_effect(self, effect: Effect, effect_id: str) -> Any:
        """Perform an effect that a write asked for. Only the leader does this, after the entry is committed.

        You may return an awaitable; raftkv awaits it under trio. An exception is logged, and a durable effect is then
        tried again. `effect_id` is the same each time a durable effect runs, so the receiver can recognise a repeat.
        """
        return None

    def snapshot(self) -> Iterator[bytes]:
        """Yield the whole state as slices of bytes. Each slice should take a few milliseconds at most.

        Writes go on between two slices. Still, all slices together must be the state at the first call of `next`. So
        the machine must keep old values that are overwritten before they are written out.
        """
        raise Unsupported(f"the machine {self.name!r} has no snapshots")

    def restore(self, slices: Iterator[bytes]) -> None:
        """Replace the whole state by a snapshot. The slices are the same, and in the same order, as `snapshot` made
        them.

        Drop the old state first, or the member needs memory for both. Nobody uses the state meanwhile, nor after an
        exception.
        """
        raise Unsupported(f"the machine {self.name!r} has no snapshots")

    def free_memory(self) -> bool:
        """Free some memory that the state no longer needs, for about a millisecond. Return whether more is left.

        This is called many times a second, even when no entries come. It must not change the state.
        """
        return False

    def terminate(self, reason: str) -> None:
        """Clean up: the member stops. No other method is called after this."""
        return

    def deadline_ms(self) -> int | None:
        """Return the running time at which the next thing ends by time alone, such as a lease. None: nothing does.

        When this time has come, the leader commits an empty batch with the new time before it answers any read. So all
        members let the thing end at the same entry. raftkv asks once after each entry and after `restore`; between
        these calls the answer must not change.
        """
        return None

    @abstractmethod
    def state_hash(self) -> bytes:
        """Return a hash of the whole state, including parts that no command shows. It must be equal on all members at
        the same index."""

    def digests(self) -> Iterator[int]:
        """Yield numbers whose sum modulo 2**256 stands for the whole state. RAFT.VERIFY compares this sum between
        members while they go on serving.

        The sum must be equal on all members at the same index, even if they hold their data in another order. As in
        `snapshot`, all numbers belong to the state at the first call of `next`, and each should take about a
        millisecond at most. By default there is one number, made from `state_hash`. The member serves nobody while it
        is computed.
        """
        yield int.from_bytes(self.state_hash(), "big")

    def count_types(self, items_max: int) -> Mapping[str, int]:
        """Look at up to `items_max` items of the data, and return how many there are of each type. For INFO."""
        return {}

    def info(self) -> dict[str, dict[str, str]]:
        """Return sections and fields for INFO, such as {"Keyspace": {"db0": "keys=1,expires=0,avg_ttl=0"}}."""
        return {}

    def overhead(self) -> Mapping[str, int | Mapping[str, int]]:
        """Return how many bytes the state takes beside keys and values, for MEMORY STATS and with its names, such as
        {"lua.caches": 0, "db.0": {"overhead.hashtable.main": 232}}. It must not take long."""
        return {}


old_names.keep_attributes(StateMachine, Waiting, Changes)


def obeys_maxmemory(machine: StateMachine) -> bool:
    """Whether a memory limit has any effect on the machine: it names commands that use memory, or it evicts data."""
    overrides_may_grow = getattr(machine.may_grow, "__func__", None) is not StateMachine.may_grow
    return overrides_may_grow or has_denyoom_commands(machine) or machine.evictor is not None


def has_denyoom_commands(machine: StateMachine) -> bool:
    return any("denyoom" in each.flags for spec in machine.commands.values() for each in (spec, *spec.subcommands))


def waiting_of(machine: StateMachine) -> Waiting:
    """Return the machine's `waiting_part`, unless the machine has these methods itself. Machines for version 0.2.0 do,
    and so does `RedisMachine`, whose subclasses may override them."""
    return machine if isinstance(machine, Waiting) else machine.waiting_part or cast(Waiting, machine)


def changes_of(machine: StateMachine) -> Changes:
    """Like `waiting_of`, for `changes_part`."""
    return machine if isinstance(machine, Changes) else machine.changes_part or cast(Changes, machine)


@singledispatch
def as_state_machine(machine: StateMachine) -> StateMachine:
    """Return what raftkv calls. This is `machine` itself, except for some that are declared with `raftkv.Machine`."""
    return machine
