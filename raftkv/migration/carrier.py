"""Carry commands to a cluster: in order, and each exactly once, also if the leader or a connection is lost.

The commands of a batch are one transaction. Its last command stores how far the import is, in the key STATE_KEY. Each
batch stores another text. The connection watches the key before it reads it, so the transaction fails if anybody has
changed it since. After any failure, the key tells what has happened:

    the text of this batch         the batch was executed
    the text of the batch before   it was not. If it still comes, the next attempt fails, and we look again
    anything else                  another import has taken over

Exactly-once sessions (docs/exactly-once.md) do not suffice here: they number single commands. A command that has to be
repeated would be executed after commands that should follow it.

The key also survives this process. So the next one knows where to go on.

**With several groups**, a transaction stays in one of them. So each group has a STATE_KEY of its own, and a batch is
cut where the group changes. The parts go one after the other, and the state with the highest number counts. Before its
first batch, an import writes to all these keys. So nothing that an earlier one has sent can be executed later.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Any, Final, NamedTuple

import msgspec
import trio

from raftkv.client.connection import Connection, open_connection
from raftkv.client.protocol import Command, complete_address, hello, reply_error, user_of_variables
from raftkv.client.tls import context_from_variables
from raftkv.commands.refusals import ACROSS_GROUPS, IS_SPREAD
from raftkv.errors import CommandError, NotDone, OutcomeUnknown, RaftkvError, YourFault
from raftkv.migration.layout import Layout
from raftkv.settings import FIRST_GROUP

STATE_KEY: Final = b"raftkv:import"
"""In each of `Layout.homes`. It is deleted when the import is complete."""

SILENCE_MS_MAX: Final = 30_000
PAUSE_S: Final = 0.2
PATIENCE_S: Final = 60.0
"""How long to try without success. Enough for elections, and for members that restart."""

FIRST_PATIENCE_S: Final = 3.0
"""The same for the first connection: perhaps the address is wrong."""

_CONCERN_ALL_WRITES: Final = frozenset({"OOM", "MISCONF"})
"""The codes of refusals that say nothing about the refused command."""


class Position(msgspec.Struct, frozen=True, omit_defaults=True):
    """How far an import is.

    half: database and name of a key that has only a part of its value yet.
    source: the running Redis that is being followed, or empty.
    history, offset, database: where we are in its commands (`following.py`). While its keys are loaded, `history` is
        empty.
    again: names of keys that have to be copied again at the end (`following.py`).
    far_days: the days of deadlines that only look as if they slept (`deadlines.py`).
    is_ending: whether nothing more is to come from the source.
    """

    half: tuple[int, bytes] | None = None
    source: str = ""
    history: str = ""
    offset: int = 0
    database: int = 0
    again: tuple[bytes, ...] = ()
    is_ending: bool = False
    far_days: tuple[int, ...] = ()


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


class Carrier:
    """Carries commands to the cluster to which `addresses` belong. nursery: where its connections run."""

    def __init__(self, addresses: Sequence[str], password: str, nursery: trio.Nursery) -> None:
        self.stream: bytes | None = None
        """The name of the cluster's stream of changes. Empty: it has none. None: unknown (`own_keys.py`)."""

        self.layout = Layout()
        self._password, self._nursery = password, nursery
        self._groups = {FIRST_GROUP: _GroupCarrier(addresses, password, nursery)}
        """Those that have databases. The one with the newest state is the last."""

        self._importer = secrets.token_hex(8)
        self._batch = 0
        self._newest: State | None = None
        self._databases = {0}
        """Databases that the cluster certainly has."""

    async def open(self, databases: Iterable[int] | None = None) -> State | None:
        """Connect. Return what an earlier import has left, if it was not completed. Raises NotDone and YourFault.

        databases: those that get keys, or None for any. They are only read if the cluster has a spread database."""
        await self._find_groups(databases)
        name, states = STATE_KEY.decode(), {}
        for number, group in self._groups.items():
            if (text := group.begin()) is not None:
                if (state := state_of(text)) is None:
                    raise YourFault(f"the cluster has a key {name} that no import has written. Rename or delete it")
                states[number] = state
        for number in sorted(states, key=lambda each: states[each].batch):
            self._note(number, states[number])
        state = self._newest
        self._batch = 0 if state is None else state.batch
        if state is not None and not {*state.homes} <= {*self.layout.homes}:
            raise YourFault(
                "an import was not complete, and cannot go on, because the cluster has other groups now. Delete the key"
                f" {name} in the databases {', '.join(map(str, state.homes))}, and import again with --replace"
            )
        try:
            [settings] = await self.ask(("CONFIG", "GET", "notify-stream"))
            self.stream = settings.get(b"notify-stream", b"").partition(b" ")[0]
        except CommandError:
            self.stream = state.stream if state is not None and state.position.history else None
        return state

    async def _find_groups(self, databases: Iterable[int] | None) -> None:
        asked = self._groups[FIRST_GROUP]
        await asked.ask(("PING",))
        _check_whole(asked.status, databases)
        listed = [group for group in asked.status.get(b"groups", ()) if group[b"databases"]]
        if b"groups" in asked.status:
            asked.disconnect("is not used any more")
            self._groups = {}
        for group in listed:
            number = group[b"group"]
            addresses = [each[b"client_address"].decode() for each in group[b"members"] if each[b"client_address"]]
            if not addresses:
                raise NotDone(f"no member of group {number} is connected")
            self._groups[number] = _GroupCarrier(addresses, self._password, self._nursery, number)
            await self._groups[number].ask(("PING",))
        if FIRST_GROUP not in self._groups:
            raise YourFault(
                "group 1 needs a whole database for this, to note its progress. Give it one with raftkv move"
            )
        groups = {database: group[b"group"] for group in listed for database in group[b"databases"]}
        self.layout = Layout(groups, tuple(group.home for _, group in sorted(self._groups.items())))

    async def ask(self, *commands: Command) -> list[Any]:
        """Return the replies to commands that may be repeated. They begin and end in database 0. Raises NotDone, and
        CommandError if one is refused."""
        return await self._groups[FIRST_GROUP].ask(*commands)

    async def keyspace(self) -> str:
        """Return INFO keyspace of all groups. Raises as `ask`."""
        texts = [(await group.ask(("INFO", "keyspace")))[0] for group in self._groups.values()]
        return "\n".join(text if isinstance(text, str) else text.decode() for text in texts)

    async def carry(self, batch: Sequence[ImportCommand]) -> list[Outcome]:
        """Execute commands, and return the outcome of each. Raises NotDone if the cluster takes no commands, and
        YourFault if another import has begun."""
        if not batch:
            return []
        await self._check_databases({command.database for command in batch})
        if not self.layout.groups:
            return await self._carry_to(FIRST_GROUP, batch)
        before = self._newest or State("", 0, Position(source=batch[0].position.source))
        if before.importer != self._importer:
            for number in list(self._groups):
                await self._write_state(number, self._state(before.batch, before.position))
        placed: list[tuple[int, ImportCommand]] = []
        position = before.position
        for at, command in enumerate(batch):
            *others, last = self.layout.places(command.database, command.args)
            placed += [(at, ImportCommand(*each, position)) for each in others]  # these may be repeated
            position = command.position
            placed.append((at, ImportCommand(*last, position)))
        outcomes: dict[int, Outcome] = {}
        for number, run in groupby(placed, key=lambda each: self.layout.groups[each[1].database]):
            places, commands = zip(*run, strict=True)
            for at, outcome in zip(places, await self._carry_to(number, commands), strict=True):
                if not isinstance(outcomes.get(at), CommandError):
                    outcomes[at] = outcome
        return list(outcomes.values())

    async def _carry_to(self, group: int, batch: Sequence[ImportCommand]) -> list[Outcome]:
        if not batch:
            return []
        self._batch += 1
        state = self._state(self._batch, batch[-1].position)
        outcomes = await self._groups[group].commit(batch, msgspec.json.encode(state))
        if not isinstance(outcomes, _Refusal):
            self._note(group, state)
            return outcomes
        if any(outcomes.errors):  # some commands are wrong in themselves
            good = [command for command, error in zip(batch, outcomes.errors, strict=True) if error is None]
            others = iter(await self._carry_to(group, good))
            return [next(others) if error is None else error for error in outcomes.errors]
        if len(batch) == 1:
            return [outcomes.whole]
        half = len(batch) // 2  # too much for one transaction
        return await self._carry_to(group, batch[:half]) + await self._carry_to(group, batch[half:])

    async def finish(self) -> None:
        """Delete STATE_KEY: the import is complete. Raises as `carry`."""
        for group in self._groups.values():
            await group.commit([], None)

    def _state(self, batch: int, position: Position) -> State:
        homes = () if self.layout.homes == (0,) else self.layout.homes
        return State(self._importer, batch, position, self.stream, homes)

    async def _write_state(self, group: int, state: State) -> None:
        outcome = await self._groups[group].commit([], msgspec.json.encode(state))
        if isinstance(outcome, _Refusal):
            raise outcome.whole
        self._note(group, state)

    def _note(self, group: int, state: State) -> None:
        self._newest, self._groups[group] = state, self._groups.pop(group)

    async def _check_databases(self, numbers: set[int]) -> None:
        """Raise YourFault if the cluster lacks a database. Within a transaction, a SELECT that fails would let the
        commands behind it change the database before it."""
        for number in numbers - self._databases:
            try:
                await self.ask(("SELECT", number), ("SELECT", 0))
            except CommandError as error:
                raise YourFault(
                    f"the data has a database {number}, which the cluster does not have ({error}). The setting"
                    " redis.databases says how many there are"
                ) from error
            self._databases.add(number)


def _check_whole(status: dict[bytes, Any], databases: Iterable[int] | None) -> None:
    """A batch and its state are one transaction, which cannot have several slots of a spread database. Raises NotDone
    and YourFault."""
    if moving := status.get(b"moving"):
        raise NotDone(f"database {moving[b'db']} is moving. Nothing was changed. Try again when the move has ended")
    spread = {each[b"db"] for group in status.get(b"groups", ()) for each in group[b"slots"]}
    if spread and databases is not None:
        spread.intersection_update(databases)
    if spread:
        number = min(spread)
        raise YourFault(
            f"database {number} is spread over several groups, and keys cannot be imported there. Nothing was changed."
            f" Make it whole with `raftkv move --db {number} --to GROUP`, repeat this command, and spread it again"
        )


async def ask_in(carrier: Carrier, database: int, questions: Sequence[Command]) -> list[Any]:
    """Like `Carrier.ask`, in any database."""
    if not database:
        return await carrier.ask(*questions) if questions else []
    return (await carrier.ask(("SELECT", database), *questions, ("SELECT", 0)))[1:-1]


class _GroupCarrier:
    """The connection to one group. number: of this group, or 0 if it may be any."""

    def __init__(self, addresses: Sequence[str], password: str, nursery: trio.Nursery, number: int = 0) -> None:
        self.status: dict[bytes, Any] = {}
        """RAFT.STATUS when the connection began. Empty if the user may not ask for it."""

        self.home = 0
        """The database with the group's STATE_KEY. The connection has it selected."""

        self._number = number
        self._addresses = [complete_address(address) for address in addresses]
        self._password = password
        self._tls = context_from_variables()
        self._nursery = nursery
        self._connection: Connection | None = None
        self._has_connected = False
        self._found: bytes | None = None
        """What STATE_KEY contained when the connection began to watch it."""

        self._left: bytes | None = None
        """What our newest batch has left there."""

    def begin(self) -> bytes | None:
        """Return what STATE_KEY contains. From now on, nobody else may change it."""
        self._left = self._found
        return self._found

    async def ask(self, *commands: Command) -> list[Any]:
        """See `Carrier.ask`."""
        until_s = self._patience()
        while True:
            try:
                connection = await self._connected()
                if not self.home:
                    return await connection.call_all(commands)
                return (await connection.call_all([("SELECT", 0), *commands, ("SELECT", self.home)]))[1:-1]
            except (NotDone, OutcomeUnknown) as error:
                await self._pause(error, until_s)

    async def commit(self, batch: Sequence[ImportCommand], state: bytes | None) -> list[Outcome] | _Refusal:
        """Execute a transaction that leaves `state` in STATE_KEY."""
        transaction, places = _transaction(batch, state, self.home)
        until_s, refusal = self._patience(), None
        while True:
            try:
                connection = await self._connected()
                if self._found == state:
                    self._left = state
                    return [UNANSWERED] * len(batch)
                if self._found != self._left:
                    raise YourFault("another import into this cluster has begun, so this one has stopped")
                if refusal is not None:
                    return refusal
                replies = await connection.ask(transaction)
                reply, watched = replies[-2:]
                if isinstance(reply, list):
                    self._found = self._left = state
                    if isinstance(watched, RaftkvError):
                        self.disconnect("cannot watch a key")
                    return [reply[place] for place in places]
                _check_right(replies[-3])
                refusal = _refusal(reply, [replies[1 + place] for place in places])
                self.disconnect("has refused a transaction")
            except (NotDone, OutcomeUnknown) as error:
                await self._pause(error, until_s)

    # ---- the connection

    async def _connected(self) -> Connection:
        """Return a connection that watches STATE_KEY, to the leader if possible."""
        if self._connection is not None and not self._connection.is_closed:
            return self._connection
        connection = await self._open(self._addresses[0])
        [status] = await connection.ask([("RAFT.STATUS",)])
        if isinstance(status, dict):
            leader = (status[b"leader_address"] or b"").decode()
            known = [(peer[b"client_address"] or b"").decode() for peer in status[b"peers"]]
            self._addresses += [each for each in known if each and each not in self._addresses]
            if leader and leader != connection.address:
                connection.close("another member leads")
                connection = await self._open(leader)
                if b"stream_db" in status:  # a follower may not have heard of the last move
                    [status] = await connection.ask([("RAFT.STATUS",)])
        try:
            self._learn(status if isinstance(status, dict) else {})
            if self.home:
                await connection.call_all([("SELECT", self.home)])
            _, self._found = await connection.call_all([("WATCH", STATE_KEY), ("GET", STATE_KEY)])
        except BaseException as error:
            connection.close("cannot watch a key")
            _check_right(error)
            raise
        self._connection, self._has_connected = connection, True
        return connection

    def _learn(self, status: dict[bytes, Any]) -> None:
        """Raises NotDone if this member is of no use."""
        if status.get(b"groups") == []:
            raise NotDone("this member has not heard of the other groups yet")
        if self._number and (status.get(b"group") != self._number or status[b"stream_db"] is None):
            raise NotDone(f"this member has no database of group {self._number}")
        if not self._has_connected:
            self.status, self.home = status, status.get(b"stream_db") or 0

    async def _open(self, address: str) -> Connection:
        connection = await open_connection(address, tls=self._tls, silence_ms_max=SILENCE_MS_MAX, calls_max=10)
        await connection.log_in(self._nursery, hello(self._password, user_of_variables()))
        return connection

    def _patience(self) -> float:
        """Return until when to try."""
        return trio.current_time() + (PATIENCE_S if self._has_connected else FIRST_PATIENCE_S)

    def disconnect(self, reason: str) -> None:
        if self._connection is not None:
            self._connection.close(reason)
            self._connection = None

    async def _pause(self, error: RaftkvError, until_s: float) -> None:
        """Wait before the next attempt, which asks another member. Raises NotDone if that has been tried for long."""
        self.disconnect("is not used any more")
        if trio.current_time() > until_s:
            raise NotDone(f"the cluster takes no commands: {error}") from error
        self._addresses.append(self._addresses.pop(0))
        await trio.sleep(PAUSE_S)


class _Refusal(NamedTuple):
    """A transaction was refused. errors: for each command, why it was refused alone, or None. whole: why the
    transaction was refused."""

    errors: list[CommandError | None]
    whole: CommandError


def _check_right(reply: object) -> None:
    """Raise YourFault if this reply to a command for STATE_KEY says that the user lacks a right."""
    if isinstance(reply, CommandError) and reply.code == "NOPERM":
        name = STATE_KEY.decode()
        raise YourFault(
            f"{reply}. The user must be able to watch, read, set and delete the key {name}, in which raftkv notes how"
            f" far it has written. The rule for this key is ~{name}"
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
        if isinstance(error, CommandError) and error.code in _CONCERN_ALL_WRITES:
            raise NotDone(str(error))
        if isinstance(error, NotDone | OutcomeUnknown):
            raise error
    if ACROSS_GROUPS in str(reply) or IS_SPREAD in str(reply) or str(reply).startswith("CROSSSLOT"):
        raise YourFault(
            "a database is in another group than the import has learned. If it has just moved, repeat the"
            " command. Otherwise give the user the rule +raft.status"
        )
    return _Refusal([error if isinstance(error, CommandError) else None for error in queued], reply)
