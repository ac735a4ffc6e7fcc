"""Carry commands to a cluster: in order, and each exactly once, also if the leader or a connection is lost.

The commands of a batch are one transaction. Its last command stores how far the import is, in the key STATE_KEY. Each
batch stores another text. The connection watches the key before it reads it, so the transaction fails if anybody has
changed it since. After any failure, the key tells what has happened:

    the text of this batch         the batch was executed
    the text of the batch before   it was not. If it still comes, the next attempt fails, and we look again
    anything else                  another import has taken over

Exactly-once sessions (docs/guides/exactly-once.md) do not suffice here: they number single commands. A command that
has to be repeated would be executed after commands that should follow it.

The key also survives this process. So the next one knows where to go on.

**With several groups**, a batch is cut where the home changes (`layout.py`). Each home has a STATE_KEY of its own,
which moves with its database. The parts go one after the other, and the state with the highest number counts. The state
in database 0 names each home before it is used. Before its first batch, an import writes to all these keys. So nothing
that an earlier one has sent can be executed later.

If databases have moved apart, their transaction is refused, and each becomes a home. A few commands fit into no
transaction (`_carry_alone`). They may be executed twice.
"""

import secrets
from collections.abc import Sequence
from itertools import groupby, islice, takewhile
from typing import Any, Final, NamedTuple

import msgspec
import trio

from raftkv.client.connection import Connection
from raftkv.client.protocol import Command, reason_of, reply_error
from raftkv.client.status import MemberStatus, read_status
from raftkv.commands.failures import Reason
from raftkv.errors import CommandError, InvalidRequest, NotDone, OutcomeUnknown, RaftkvError
from raftkv.health.report import keyspace_fields, own_key_counts, read_info
from raftkv.import_export.direct import DirectAccess
from raftkv.import_export.layout import Layout, is_out_of_reach, layout_of
from raftkv.import_export.target import Target, TargetConnection

STATE_KEY: Final = b"raftkv:import"
"""In each of `Layout.homes`. It is deleted when the import is complete."""

_TOO_MUCH: Final = ("ERR the transaction is too large", "ERR the transaction has too many commands")
"""A command gets these errors although it would fit into a smaller transaction."""

_DELETED_KEYS: Final = 500
"""A sharded database is emptied by about so many keys of each group at a time."""


class Position(msgspec.Struct, frozen=True, omit_defaults=True):
    """How far an import is.

    half: database and temporary name of a key that has only a part of its value yet.
    source: the running Redis that is being followed, or empty.
    history, offset, database: where we are in its commands (`following.py`). While its keys are loaded, `history` is
        empty.
    again: names of keys that have to be copied again at the end (`following.py`).
    far_days: the days of deadlines that only look as if they slept (`deadlines.py`).
    is_ending: whether nothing more is to come from the source.
    files: the fingerprint of the RDB files that are being loaded, if the cluster was empty before.
    """

    half: tuple[int, bytes] | None = None
    source: str = ""
    history: str = ""
    offset: int = 0
    database: int = 0
    again: tuple[bytes, ...] = ()
    is_ending: bool = False
    far_days: tuple[int, ...] = ()
    files: str = ""


class ImportCommand(NamedTuple):
    """One command, and how far the import is after it."""

    database: int
    args: list[bytes]
    position: Position


class State(msgspec.Struct, omit_defaults=True):
    """What STATE_KEY contains, as JSON. importer: a random text for each importing process. batch: counts up.
    stream: `Carrier.stream`. homes: the databases that have this key, unless it is only 0."""

    importer: str
    batch: int
    position: Position
    stream: bytes | None = None
    homes: tuple[int, ...] = ()


def state_of(text: bytes) -> State | None:
    """Read the value of STATE_KEY. None: no import has written it."""
    try:
        return msgspec.json.decode(text, type=State)
    except msgspec.DecodeError:
        return None


class Unanswered:
    """Stands for the reply to a command that was certainly executed, but whose reply was lost."""


UNANSWERED: Final = Unanswered()
Outcome = Any
"""The reply to a command, an exception for an error reply, or UNANSWERED."""


class SpansShards(InvalidRequest):
    """A command was not executed, because its keys are in several shards or slots."""


class Carrier:
    """Carries commands to the cluster to which `addresses` belong. nursery: where its connections run.
    direct: the access to the keyspace, if the cluster is a private member."""

    def __init__(
        self, addresses: Sequence[str], password: str, nursery: trio.Nursery, direct: DirectAccess | None = None
    ) -> None:
        self.private = direct
        """The access to the keyspace of a private member. Keys must go through `direct`."""

        self.stream: bytes | None = None
        """The name of the cluster's stream of changes. Empty: it has none. None: unknown (`own_keys.py`)."""

        self.layout = Layout()
        self._target = Target(addresses, password, nursery)
        self._homes = {0: _Home(self._target, self._target.book.given)}
        self._importer = secrets.token_hex(8)
        self._batch = 0
        self._newest = State("", 0, Position())
        self._databases = {0}
        """Databases that the cluster certainly has."""

    @property
    def direct(self) -> DirectAccess | None:
        """The direct access to a private member, if any. None also with a stream of changes, which would miss the
        keys."""
        return self.private if self.stream == b"" else None

    async def open(self) -> State | None:
        """Connect. Return what an earlier import has left, if it was not completed. Raises NotDone and
        InvalidRequest."""
        status = await self._status()
        statuses = [status]
        if status.is_sharded:
            try:
                statuses = [read_status(reply) for reply in await self._ask_groups(status, ("RAFT.STATUS",))]
            except NotDone as error:
                raise NotDone(f"nothing was changed: {error}") from error
        streams = tuple(each.stream_db for each in statuses if each.stream_db is not None)
        state = await self._homes[0].begin()
        homes = (state.homes if state else ()) or (0,)
        self.layout = layout_of(status.groups)._replace(streams=streams, homes=homes)
        for number in homes[1:]:
            if (other := await self._connect(number)) and state and other.batch > state.batch:
                state = other
        if state is not None:
            self._newest, self._batch = state, state.batch
        try:
            [settings] = await self.ask(("CONFIG", "GET", "notify-stream"))
            self.stream = settings.get(b"notify-stream", b"").partition(b" ")[0]
        except CommandError:
            self.stream = state.stream if state is not None and state.position.history else None
        return state

    async def _connect(self, home: int) -> State | None:
        self._homes[home] = _Home(self._target, self._homes[0].connection.members.addresses, home)
        return await self._homes[home].begin()

    async def ask(self, *commands: Command) -> list[Any]:
        """Return the replies to commands that may be repeated. They begin and end in database 0. Raises NotDone, and
        CommandError if one is refused."""
        return await self._homes[0].ask(*commands)

    async def _status(self) -> MemberStatus:
        """If the user may not ask for it, the cluster counts as one group."""
        try:
            [status] = await self.ask(("RAFT.STATUS",))
        except CommandError:
            return MemberStatus()
        return read_status(status)

    async def _ask_groups(self, status: MemberStatus, command: Command) -> list[Any]:
        """Return the reply of each group that has keys."""
        if not status.is_sharded:
            return await self.ask(command)
        connection = self._homes[0].connection
        groups = [group for group in status.groups.values() if group.databases or group.slots]
        return [await connection.ask_shard(status, group, command) for group in groups]

    async def keyspace(self) -> str:
        """Return INFO keyspace of all groups. That may miss keys that move. Then they are counted in another way, and
        any of them may have fields that expire. Raises as `ask`."""
        before = await self._status()
        texts = list(map(_own_keyspace, await self._ask_groups(before, ("INFO", "shard", "keyspace"))))
        after = await self._status()
        if after.moving or before.groups != after.groups:
            numbers = layout_of(after.groups).firsts or self.layout.firsts
            sizes = {number: (await ask_in(self, number, [("DBSIZE",)]))[0] for number in numbers}
            texts = [f"db{number}:keys={size},subexpiry={size}" for number, size in sizes.items() if size]
        return "\n".join(texts)

    async def carry(self, batch: Sequence[ImportCommand]) -> list[Outcome]:
        """Execute commands, and return the outcome of each. Raises NotDone if the cluster takes no commands, and
        InvalidRequest if another import has begun, or if a sharded database cannot take a command."""
        if not batch:
            return []
        await self._check_databases({command.database for command in batch})
        if not self._newest.importer:
            self._newest = State("", 0, Position(source=batch[0].position.source))
        if self._newest.importer != self._importer and len(self._homes) > 1:
            for home in self._homes:
                await self._write_state(home)
        if not self.layout.firsts:
            return await self._carry(batch)
        placed: list[tuple[int, ImportCommand]] = []
        position = self._newest.position
        for at, command in enumerate(batch):
            *others, last = self.layout.places(command.database, command.args)
            placed += [(at, ImportCommand(*each, position)) for each in others]  # these may be repeated
            position = command.position
            placed.append((at, ImportCommand(*last, position)))
        places, commands = zip(*placed, strict=True)
        outcomes: dict[int, Outcome] = {}
        for at, outcome in zip(places, await self._carry(commands), strict=True):
            if not isinstance(outcomes.get(at), CommandError):
                outcomes[at] = outcome
        return list(outcomes.values())

    async def _carry(self, batch: Sequence[ImportCommand]) -> list[Outcome]:
        outcomes: list[Outcome] = []
        while (done := len(outcomes)) < len(batch):
            if (home := self._home_of(batch[done])) is None:
                outcomes.append(await self._carry_alone(batch[done]))
            else:
                run = takewhile(lambda each: self._home_of(each) == home, islice(batch, done, None))
                outcomes += await self._carry_to(home, list(run))
        return outcomes

    def _home_of(self, command: ImportCommand) -> int | None:
        """Return the home of the transaction that may carry `command`. None for SCRIPT with several groups: in a
        transaction, it would reach only one."""
        is_for_all = self.layout.firsts and command.args[0].upper() == b"SCRIPT"
        return None if is_for_all else self.layout.home_of(command.database)

    async def _carry_to(self, home: int, batch: Sequence[ImportCommand]) -> list[Outcome]:
        await self._add_home(home)
        self._batch += 1
        state = self._state(self._batch, batch[-1].position)
        outcomes = await self._homes[home].commit(batch, msgspec.json.encode(state))
        if not isinstance(outcomes, _Refusal):
            self._newest = state
            return outcomes
        if any(outcomes.errors):  # some commands are wrong in themselves
            good = [command for command, error in zip(batch, outcomes.errors, strict=True) if error is None]
            others = iter(await self._carry(good))
            return [next(others) if error is None else error for error in outcomes.errors]
        if is_out_of_reach(outcomes.whole):
            if not self.layout.firsts:
                raise SpansShards(
                    "the cluster has several shards, and the import has not learned them. If they are new, repeat the"
                    " command. Otherwise give the user the rule +raft.status"
                )
            if guests := {command.database for command in batch} - {home}:
                for number in sorted(guests):
                    await self._add_home(number)
                return await self._carry(batch)
        if len(batch) == 1:
            return [
                await self._carry_alone(batch[0], outcomes.whole) if is_out_of_reach(outcomes.whole) else outcomes.whole
            ]
        half = len(batch) // 2  # too much for one transaction, or one command is out of its reach
        return await self._carry(batch[:half]) + await self._carry(batch[half:])

    async def _carry_alone(self, command: ImportCommand, refusal: CommandError | None = None) -> Outcome:
        """Execute a command that fits into no transaction, and then store its position."""
        database, args, name = command.database, command.args, command.args[0].upper().decode()
        if name not in ("FLUSHDB", "FUNCTION", "SCRIPT"):
            raise SpansShards(
                f"database {database} is sharded, so it cannot take the source's {name} ({refusal})."
                " Everything before this command is imported, and nothing from it on. Make the database whole with"
                f" `raftkv move --db {database} --to SHARD`, and repeat the import"
            )
        try:
            [outcome] = await (self._empty(database) if name == "FLUSHDB" else self.ask(args))
        except CommandError as error:
            return error
        await self._carry([command._replace(args=[b"EXISTS", STATE_KEY])])
        return outcome

    async def _empty(self, database: int) -> list[Outcome]:
        """Empty a sharded database by transactions. FLUSHDB would lose the state, and could come late."""
        cursor = b"0"
        while True:
            [(cursor, keys)] = await ask_in(self, database, [("SCAN", cursor, "COUNT", _DELETED_KEYS)])
            args = [b"UNLINK", STATE_KEY, *keys]  # a page may be empty. The transaction writes the state anew
            [outcome] = await self._carry([ImportCommand(database, args, self._newest.position)])
            if cursor == b"0" or isinstance(outcome, CommandError):
                return [outcome]

    async def finish(self) -> None:
        """Delete STATE_KEY: the import is complete. After any `carry`, this is a log entry. Raises as `carry`."""
        if len(self._homes) > 1:
            await self._write_state(0)  # if we are interrupted, no older state must count
        for home in reversed(self._homes.values()):
            await home.commit([], None)

    def _state(self, batch: int, position: Position) -> State:
        homes = () if self.layout.homes == (0,) else self.layout.homes
        return State(self._importer, batch, position, self.stream, homes)

    async def _write_state(self, home: int) -> None:
        """Write the newest state as ours. It keeps its number: a late batch of an earlier import must count more."""
        state = self._state(self._newest.batch, self._newest.position)
        outcome = await self._homes[home].commit([], msgspec.json.encode(state))
        if isinstance(outcome, _Refusal):
            raise outcome.whole
        self._newest = state

    async def _add_home(self, database: int) -> None:
        if database not in self._homes:
            if await self._connect(database) is not None:
                raise _foreign_key(database)
            self.layout = self.layout._replace(homes=tuple(self._homes))
            await self._write_state(0)

    async def _check_databases(self, numbers: set[int]) -> None:
        """Raise InvalidRequest if the cluster lacks a database. Within a transaction, a SELECT that fails would let the
        commands behind it change the database before it."""
        for number in numbers - self._databases:
            try:
                await self.ask(("SELECT", number), ("SELECT", 0))
            except CommandError as error:
                raise InvalidRequest(
                    f"the data has a database {number}, which the cluster does not have ({error}). The setting"
                    " redis.databases says how many there are"
                ) from error
            self._databases.add(number)


def _foreign_key(database: int) -> InvalidRequest:
    return InvalidRequest(
        f"database {database} has a key {STATE_KEY.decode()} that is not of this import. Unless another import runs,"
        " rename or delete it"
    )


async def ask_in(carrier: Carrier, database: int, questions: Sequence[Command]) -> list[Any]:
    """Like `Carrier.ask`, in any database."""
    if not database:
        return await carrier.ask(*questions) if questions else []
    return (await carrier.ask(("SELECT", database), *questions, ("SELECT", 0)))[1:-1]


class _Home:
    """A connection to the cluster that has selected `database`, and watches STATE_KEY there."""

    def __init__(self, target: Target, addresses: Sequence[str], database: int = 0) -> None:
        self.connection = TargetConnection(target, addresses, prepare=self._watch_state)
        self._database = database
        self._found: bytes | None = None
        """What STATE_KEY contained when the connection began to watch it."""

        self._left: bytes | None = None
        """What our newest batch has left there."""

    async def begin(self) -> State | None:
        """Return what STATE_KEY contains. From now on, nobody else may change it."""
        await self.ask(("PING",))
        self._left = self._found
        if (state := state_of(self._left or b"")) is None and self._left is not None:
            raise _foreign_key(self._database)
        return state

    async def ask(self, *commands: Command) -> list[Any]:
        """See `Carrier.ask`."""
        return await self.connection.ask(commands)

    async def commit(self, batch: Sequence[ImportCommand], state: bytes | None) -> list[Outcome] | _Refusal:
        """Execute a transaction that leaves `state` in STATE_KEY."""
        transaction, places = _transaction(batch, state, self._database)
        refusal: _Refusal | None = None

        async def attempt(connection: Connection) -> list[Outcome] | _Refusal:
            nonlocal refusal
            while self._found != state:
                if self._found != self._left:
                    raise InvalidRequest("another import into this cluster has begun, so this one has stopped")
                if refusal is not None:
                    return refusal
                replies = await connection.ask(transaction)
                reply, watched = replies[-2:]
                if isinstance(reply, list):
                    self._found = self._left = state
                    if isinstance(watched, RaftkvError):
                        self.connection.disconnect("cannot watch a key")
                    return [reply[place] for place in places]
                _check_right(replies[-3])
                refusal = _refusal(reply, [replies[1 + place] for place in places])
                self.connection.disconnect("has refused a transaction")
                connection = await self.connection.connected()
            self._left = state
            return [UNANSWERED] * len(batch)

        return await self.connection.with_retries(attempt)

    async def _watch_state(self, connection: Connection) -> None:
        try:
            if self._database:
                await connection.call_all([("SELECT", self._database)])
            _, self._found = await connection.call_all([("WATCH", STATE_KEY), ("GET", STATE_KEY)])
        except CommandError as error:
            _check_right(error)
            raise


class _Refusal(NamedTuple):
    """A transaction was refused. errors: for each command, why it was refused alone, or None. whole: why the
    transaction was refused."""

    errors: list[CommandError | None]
    whole: CommandError


def _check_right(reply: object) -> None:
    """Raise InvalidRequest if this reply to a command for STATE_KEY says that the user lacks a right."""
    if isinstance(reply, CommandError) and reply.code == "NOPERM":
        name = STATE_KEY.decode()
        raise InvalidRequest(
            f"{reply}. The user must be able to watch, read, set and delete the key {name}, in which raftkv notes how"
            f" far it has written. The rule for its keys is ~*{name}*"
        )


def _transaction(batch: Sequence[ImportCommand], state: bytes | None, home: int) -> tuple[list[Command], list[int]]:
    """Return the commands of a transaction and the next WATCH, and the places of the batch's commands among EXEC's
    replies."""
    commands: list[Command] = []
    places: list[int] = []
    for database, group in groupby(batch, key=lambda command: command.database):
        commands.append(("SELECT", database))
        for command in group:
            places.append(len(commands))
            commands.append(command.args)
    end: Command = ("DEL", STATE_KEY) if state is None else ("SET", STATE_KEY, state)
    return [("MULTI",), *commands, ("SELECT", home), end, ("EXEC",), ("WATCH", STATE_KEY)], places


def _refusal(reply: Any, queued: list[Any]) -> _Refusal | None:
    """Say why EXEC got `reply`, which is no list. None: because STATE_KEY has changed, or its watch has ended. Raises
    NotDone and OutcomeUnknown if the same transaction may succeed later."""
    if reply is None:
        return None
    inner = reply_error(str(reply).removeprefix("EXECABORT Transaction discarded because of: "))
    for error in (*queued, reply, inner):
        if reason_of(error) is Reason.FULL:
            raise NotDone(str(error))
        if isinstance(error, NotDone | OutcomeUnknown):
            raise error
    errors = [error if isinstance(error, CommandError) else None for error in queued]
    if excess := next((error for error in errors if error and str(error).startswith(_TOO_MUCH)), None):
        return _Refusal([None] * len(errors), excess)
    return _Refusal(errors, reply)


def _own_keyspace(reply: bytes | str) -> str:
    """Return the lines of INFO keyspace for the keys of the group that has answered."""
    info = read_info(reply if isinstance(reply, str) else reply.decode())
    return "\n".join(f"{db}:{counts}" for db, counts in keyspace_fields(own_key_counts(info)).items())
