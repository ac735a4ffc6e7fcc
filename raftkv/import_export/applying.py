"""Give a cluster the data of one Redis: first a copy of everything, then the commands that came after it.

The commands come from a running Redis (`following.py`), or from its append-only files (`append_only.py`). They are
executed in their order. The state of the import (`Position`) is stored with them, so each is executed exactly
once.

The source decides when keys and fields expire (deadlines.py). It cannot change the cluster's own keys (own_keys.py).

Newer servers have commands that the cluster refuses. The names of their keys are kept with the position (`again`), and
told at the end. If a command reads such a key, its other keys become wrong, too.
"""

import re
import time
from collections.abc import Awaitable, Callable, Container, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

import hiredis
import msgspec

from raftkv.client.protocol import Command
from raftkv.commands.keys import keys_of
from raftkv.errors import CommandError, InvalidRequest, NotDone
from raftkv.import_export.bulk import BATCH_BYTES_MAX, BATCH_COMMANDS_MAX
from raftkv.import_export.carrier import STATE_KEY, Carrier, ImportCommand, Position, ask_in
from raftkv.import_export.deadlines import (
    WAKE_FIELDS_SCRIPT,
    WAKE_MEMBERS_SCRIPT,
    WAKE_SCRIPT,
    Sleep,
    with_sleeping_deadlines,
)
from raftkv.import_export.direct import WakeKeys
from raftkv.import_export.layout import databases_named, is_out_of_reach
from raftkv.import_export.loading import INDEXES, Loader, Report, delete_half
from raftkv.import_export.newer_commands import as_known
from raftkv.import_export.overlap import send_overlapped
from raftkv.import_export.own_keys import STATE, STREAM, find_stream, own_keys, spared, streams_in_doubt
from raftkv.import_export.rdb_file import RdbFile
from raftkv.import_export.registry import REGISTRY
from raftkv.import_export.source import key_counts
from raftkv.wire.arguments import NOTHING_YET
from raftkv.wording import counted

TRANSACTION_COMMANDS_MAX: Final = 50_000
"""A transaction of the source stays one transaction, unless it has more commands than this."""

AGAIN_MAX: Final = 100
"""How many names of wrong keys are kept. Each transaction stores them."""

_NOT_AGAIN: Final = "newest value, because the cluster has refused a command"

_WAKE_KEYS: Final = 1000
"""How many deadlines are looked at together."""

_WAKE_HASHES: Final = 50
_WAKE_FIELDS: Final = 200
"""So many hashes or sets are looked at together, and about so many fields of each."""

_NOT_FOR_US: Final = frozenset({b"PING", b"PUBLISH", b"SPUBLISH", b"SELECT", b"REPLCONF"})
"""Commands that change no data. Subscribers of the cluster get no messages from the source."""


async def key_counts_in(carrier: Carrier) -> dict[int, int]:
    """Return database -> how many keys the cluster has in it. Raises NotDone."""
    return key_counts(await carrier.keyspace())


async def count_keys(carrier: Carrier) -> int:
    """Return how many keys the cluster has, without its own. Raises NotDone."""
    counts = await key_counts_in(carrier)
    for number in counts:
        for name, own in own_keys(carrier, number).items():
            with suppress(CommandError):  # the user may have no right for the stream of changes
                counts[number] -= await ask_in(carrier, number, [("TYPE", name)]) == [own.type_name.encode()]
    return sum(counts.values())


async def position_to_apply(carrier: Carrier, source: str, *, replace: bool) -> Position:
    """Connect to the cluster, and return where to go on. Raises InvalidRequest if the cluster has other data, unless
    `replace`, and NotDone."""
    state = await carrier.open()
    if state is not None and state.position.source == source:
        return await delete_half(carrier, state.position)
    if not replace:
        if state is not None and state.position.source:
            raise InvalidRequest(
                f"this cluster follows {state.position.source}, and not {source}. With --replace, all its data are"
                " replaced"
            )
        if await count_keys(carrier):
            raise InvalidRequest(
                f"the cluster has keys already, but the changes of {source} need the same keys as there. With"
                " --replace, all data of the cluster are replaced"
            )
    return Position(source=source)


_EXPIRING: Final = {
    "hash": ("HSCAN", 2, "HPEXPIRETIME", "FIELDS", WAKE_FIELDS_SCRIPT),
    "set": ("SSCAN", 1, "SPEXPIRETIME", "MEMBERS", WAKE_MEMBERS_SCRIPT),
}
"""Type -> its scan, the items that each member has there, the read of deadlines, its keyword, and the script."""


class _CommandBatch(NamedTuple):
    """Commands that were read. `again` in their positions is set when they are sent, because it depends on the replies
    to the batch before.

    wrong: for each command that was left out, the keys that it would have changed.
    end: the position behind the batch.
    """

    commands: list[ImportCommand]
    wrong: list[Sequence[bytes]]
    end: Position


class ImportWriter:
    """Executes what comes from one source.

    report: what became of the copy's keys, and what was left out since then.
    commands: how many commands of the source were executed.
    is_in_transaction: whether the newest transaction has no end yet.
    warn: is told how many keys are deleted, before that happens.
    advice: is appended to the reason for each loss that a refused command causes.
    """

    def __init__(
        self, carrier: Carrier, position: Position, warn: Callable[[str], object] = lambda _: None, advice: str = ""
    ) -> None:
        self.report = Report()
        self.commands = 0
        self._carrier, self._position, self._warn = carrier, position, warn
        self._advice = advice
        self._has_cleared = False
        """Whether all data of the cluster have passed through this writer, and none are from an earlier process."""

        self._begin_reading()

    async def clear(self) -> None:
        """Delete all data of the cluster, and begin anew."""
        await streams_in_doubt(self._carrier)  # a user who could not find the stream afterwards is refused here
        if keys := await count_keys(self._carrier):
            self._warn(f"deleting all data of the cluster first: {counted(keys, 'key')}")
        self._position = Position(source=self._position.source)
        self._begin_reading()
        # The position is stored first: with several groups, these commands are not one transaction.
        commands = ([b"EXISTS", STATE_KEY], [b"FUNCTION", b"FLUSH"], [b"FLUSHALL"])
        outcome = (await self._carrier.carry([ImportCommand(0, args, self._position) for args in commands]))[-1]
        if keys and isinstance(outcome, CommandError):
            raise InvalidRequest(f"the data of the cluster cannot be deleted: {outcome}")
        await find_stream(self._carrier)
        self._has_cleared = True

    async def load(self, file: RdbFile, history: str, offset: int, on_bytes: Callable[[int], object]) -> None:
        """Replace all data of the cluster by those of a file. history, offset: the position of its newest command.
        `on_bytes` is called as by `Loader`."""
        await self.clear()
        loader = Loader(file, self._carrier, replace=True, deadline_of=self._sleep.asleep, position=self._position)
        self.report = await loader.load(on_bytes)
        position = Position(
            None, self._position.source, history, offset, file.stream_database, far_days=self._sleep.far_days
        )
        await self._store(position)
        self._read = position
        self._advance(position)

    def _begin_reading(self) -> None:
        self._sleep = Sleep(self._position.far_days)
        self._reader = hiredis.Reader(notEnoughData=NOTHING_YET)
        self._read = self._position
        """The position after the newest command that was read. Those in `_pending` are not executed yet."""

        self._pending: list[ImportCommand] = []
        self._before_transaction = 0
        """How many of them came before the newest MULTI."""

        self._wrong: list[Sequence[bytes]] = []
        self._bytes = 0
        self.is_in_transaction = False

    async def apply(self, data: bytes, history: str) -> None:
        """Execute the commands in `data`. The last one may be incomplete. A transaction waits for its end."""
        self._reader.feed(data)
        await send_overlapped(self._read_batches(history), self._execute)

    def _read_batches(self, history: str) -> Iterator[_CommandBatch]:
        while (args := self._next_command()) is not None:
            self._take(args, history)
            is_full = len(self._pending) >= BATCH_COMMANDS_MAX or self._bytes >= BATCH_BYTES_MAX
            if is_full and (not self.is_in_transaction or len(self._pending) >= TRANSACTION_COMMANDS_MAX):
                yield self._close_batch()
        if not self.is_in_transaction:
            yield self._close_batch()

    def _close_batch(self) -> _CommandBatch:
        batch = _CommandBatch(self._pending, self._wrong, self._read)
        self._pending, self._wrong, self._bytes, self._before_transaction = [], [], 0, 0
        return batch

    def _next_command(self) -> list[bytes] | None:
        """Return the next command, or None if it is not complete yet. Raises InvalidRequest."""
        try:
            args = self._reader.gets()
        except hiredis.ProtocolError as error:
            raise InvalidRequest(f"the source has sent something that is no command: {error}") from error
        if args is NOTHING_YET:
            return None
        if not isinstance(args, list) or set(map(type, args)) != {bytes}:
            raise InvalidRequest(f"the source has sent something that is no command: {str(args)[:100]}")
        return args

    def _take(self, args: list[bytes], history: str) -> None:
        """Read the next command."""
        name, before = args[0].upper(), self._read
        database = int(args[1]) if name == b"SELECT" else before.database
        offset = before.offset + _command_bytes(args)
        commands: list[list[bytes]] = []
        if name in (b"MULTI", b"EXEC"):
            self.is_in_transaction = name == b"MULTI"
            self._before_transaction = len(self._pending)
        elif name.startswith((b"FT.", b"_FT.")) and b"SUG" not in name:  # suggestions are keys
            self.report.skip(INDEXES, b"")
            if b"DROP" in name and args[-1].upper() == b"DD":
                self.report.skip("FT.DROPINDEX with DD: check that the documents of the index are gone", args[1])
        elif name not in _NOT_FOR_US:
            if name == b"SWAPDB":
                self._prepare_swap(args, before)
            commands = list(self._translated(database, args))
            self._bytes += sum(map(len, args))
        self._read = Position(None, before.source, history, offset, database, far_days=self._sleep.far_days)
        for number, each in enumerate(commands, 1):  # the last one completes the command of the source
            self._pending.append(ImportCommand(database, each, self._read if number == len(commands) else before))

    def _prepare_swap(self, args: list[bytes], before: Position) -> None:
        """SWAPDB would move our own key, too. Raises InvalidRequest if the cluster cannot follow."""
        layout, (first, second) = self._carrier.layout, databases_named(0, args)
        if (home := layout.home_of(first)) != layout.home_of(second):
            raise _cannot_continue(
                f"the source has swapped the databases {first} and {second}, which are or were apart"
            )
        if home in (first, second):
            self._pending.append(ImportCommand(home, [b"DEL", STATE_KEY], before))

    def _translated(self, database: int, args: list[bytes]) -> Iterator[list[bytes]]:
        """Yield what the cluster executes for a command of the source. Note the keys that become wrong."""
        layout, date_ms = self._carrier.layout, int(time.time() * 1000)
        for each in as_known(args):
            kept = spared(self._carrier, database, each)
            if kept.own is not None:
                own = STREAM if kept.own == self._carrier.stream else STATE
                self.report.skip(f"command for a key with the name of {own.title}", kept.own)
            if kept.wrong:
                self._wrong.append(kept.wrong)
            if kept.args and layout.firsts and layout.spans_groups(database, kept.args):
                self._wrong.append(_keys(kept.args))
            elif kept.args:
                yield with_sleeping_deadlines(kept.args, date_ms, self._sleep)

    def _note_wrong(self, again: dict[bytes, None], keys: Sequence[bytes], reason: str) -> None:
        """Add keys with a wrong value to `again`, or report them if it is full."""
        if keys and len(again) + len(keys) <= AGAIN_MAX:
            again |= dict.fromkeys(keys)
        else:
            self.report.skip(reason + self._advice, keys[0] if keys else b"")

    async def leave_out_transaction(self) -> None:
        """Nothing more comes, so the newest transaction may have no end. Execute what came before."""
        if self.is_in_transaction:
            del self._pending[self._before_transaction :]
            await self._execute(self._close_batch())

    async def _execute(self, batch: _CommandBatch) -> None:
        again = dict.fromkeys(self._position.again)
        for wrong in batch.wrong:
            self._note_wrong(again, wrong, _NOT_AGAIN)
        commands, stored = batch.commands, tuple(again)
        if stored:
            commands = [each._replace(position=_with_again(each.position, stored)) for each in commands]
        for command, outcome in zip(commands, await self._carrier.carry(commands), strict=True):
            if isinstance(outcome, CommandError):
                # A script may have missed keys that it does not name, so they cannot be copied again.
                if is_out_of_reach(outcome) and command.args[0].upper() not in (b"MOVE", b"COPY"):
                    raise _cannot_continue(f"the cluster has {_reason(command.args, outcome)}")
                self._note_wrong(again, _keys(command.args), _reason(command.args, outcome))
            elif again and (keys := _keys(command.args, read_from=again)):
                self._note_wrong(again, keys, _NOT_AGAIN)
        self.commands += len(commands)
        self._advance(_with_again(batch.end, tuple(again)))
        if len(again) > len(stored):
            await self._store(self._position)

    def _advance(self, position: Position) -> None:
        self._position = position

    async def _store(self, position: Position) -> None:
        """Store the position in the cluster, without changing other data."""
        await self._carrier.carry([ImportCommand(0, [b"EXISTS", STATE_KEY], position)])

    async def finish(self) -> None:
        """Wake all deadlines, and end the import. Applications may use the cluster meanwhile."""
        for name in self._position.again:
            self.report.skip(_NOT_AGAIN + self._advice, name)
        for loss in self._sleep.losses():
            self.report.skip(loss, b"")
        self._position = msgspec.structs.replace(self._position, is_ending=True)
        await self._store(self._position)
        if self._sleep.has_moved_any or not self._has_cleared:
            await self._wake_all()
        await self._carrier.finish()

    async def _wake_all(self) -> None:
        keyspace = await self._carrier.keyspace()
        for number in key_counts(keyspace):
            if direct := self._carrier.direct:
                passed: int | None = 0
                while passed is not None:
                    passed = await direct(WakeKeys(number, self._sleep.far_days, passed))
            else:
                await self._scan(number, self._wake_keys, "COUNT", _WAKE_KEYS)
        for found in re.findall(r"^db(\d+):.*subexpiry=[1-9]", keyspace, re.MULTILINE):
            for type_name in _EXPIRING:
                wake = partial(self._wake_fields, type_name)
                await self._scan(int(found), wake, "COUNT", _WAKE_HASHES, "TYPE", type_name)

    async def _scan(
        self, database: int, wake: Callable[[int, list[bytes]], Awaitable[None]], *options: str | int
    ) -> None:
        """Call `wake` with all keys of a database, some at a time."""
        cursor, own = b"0", own_keys(self._carrier, database)
        while True:
            [(cursor, keys)] = await ask_in(self._carrier, database, [("SCAN", cursor, *options)])
            await wake(database, [key for key in keys if key not in own])
            if cursor == b"0":
                return

    async def _wake_keys(self, database: int, keys: list[bytes]) -> None:
        deadlines = await ask_in(self._carrier, database, [("PEXPIRETIME", key) for key in keys])
        sleeping = self._sleeping(keys, deadlines)
        step = 1 if self._carrier.layout.firsts else _WAKE_KEYS  # a script across groups would copy the values
        runs = (sleeping[start : start + step] for start in range(0, len(sleeping), step))
        await self._correct(database, [[b"EVAL", WAKE_SCRIPT, b"%d" % len(run), *run] for run in runs])

    async def _wake_fields(self, type_name: str, database: int, keys: list[bytes]) -> None:
        scan, step, question, keyword, script = _EXPIRING[type_name]
        cursors = dict.fromkeys(keys, b"0")
        while cursors:
            scans = [(scan, key, cursor, "COUNT", _WAKE_FIELDS) for key, cursor in cursors.items()]
            pages = dict(zip(cursors, await ask_in(self._carrier, database, scans), strict=True))
            cursors = {key: cursor for key, (cursor, _) in pages.items() if cursor != b"0"}
            named = {key: args[::step] for key, (_, args) in pages.items() if args}
            questions: list[Command] = [(question, key, keyword, len(fields), *fields) for key, fields in named.items()]
            found = zip(
                named,
                map(self._sleeping, named.values(), await ask_in(self._carrier, database, questions), strict=False),
                strict=True,
            )
            scripts = [[b"EVAL", script, b"1", key, *sleeping] for key, sleeping in found if sleeping]
            await self._correct(database, scripts)

    async def _correct(self, database: int, scripts: list[list[bytes]]) -> None:
        for outcome in await self._carrier.carry([ImportCommand(database, args, self._position) for args in scripts]):
            if isinstance(outcome, CommandError):
                raise NotDone(f"the times to live cannot be corrected: {outcome}")

    def _sleeping(self, names: list[bytes], deadlines: list[int]) -> list[bytes]:
        return [name for name, deadline_ms in zip(names, deadlines, strict=True) if self._sleep.is_asleep(deadline_ms)]


def _with_again(position: Position, again: tuple[bytes, ...]) -> Position:
    return msgspec.structs.replace(position, again=again)


def _cannot_continue(problem: str) -> InvalidRequest:
    return InvalidRequest(
        f"{problem}. So the cluster has other data than the source, and the import cannot go on. Delete the data of the"
        " cluster with FLUSHALL. Then import a new copy, or first move each database to one shard"
    )


def _keys(args: list[bytes], read_from: Container[bytes] | None = None) -> list[bytes]:
    """Return the keys of a command. With `read_from`: only if it reads one of these keys."""
    spec = REGISTRY.commands.get(args[0].lower())
    if spec is None:
        return args[1:2]  # almost all commands begin with their key
    keys = keys_of(spec.meant(args), args) or []
    if read_from is not None and not any(key in read_from and "access" in flags for key, flags in keys):
        return []
    return [key for key, _ in keys]


def _reason(args: list[bytes], error: CommandError) -> str:
    """Return the name of a refused command and its error, without its arguments."""
    name, problem = args[0].decode(errors="replace").upper()[:40], str(error).partition(", with args")[0][:100]
    return f"refused command {name}: {problem}"


def _command_bytes(args: list[bytes]) -> int:
    """Return how many bytes a command takes in the stream. Redis always writes it in the same form."""
    headers = b"*%d\r\n" + b"$%d\r\n\r\n" * len(args)
    return len(headers % (len(args), *map(len, args))) + sum(map(len, args))
