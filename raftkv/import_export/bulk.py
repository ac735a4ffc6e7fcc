"""Create a batch of keys with one command.

In a transaction, a member spends more time on queueing and admitting a small command than on executing it. It even
executes each RESTORE twice, the first time as a dry run. So the commands of `values.whole` are combined into *bulk
commands*: MSET or MSETNX for strings without a TTL, and a script for other keys.

A bulk command is only an optimization. Each key that it has not certainly created is sent again with its own command,
whose reply says what is wrong. This covers existing keys, damaged values, missing permissions
and lost replies.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from itertools import chain
from operator import itemgetter
from typing import Final

from raftkv.errors import CommandError
from raftkv.import_export.carrier import UNANSWERED, Carrier, ImportCommand, Outcome, Position, SpansShards
from raftkv.redis.rdb.importing import Arguments

BATCH_COMMANDS_MAX: Final = 500
BATCH_BYTES_MAX: Final = 512 * 1024
MSET_KEYS_MAX: Final = 4000
"""A batch takes each member some milliseconds. Other clients wait meanwhile."""

_KEYS_MIN: Final = 10
"""Fewer keys are not worth a bulk command."""

_BULK_BYTES_MAX: Final = 2 * BATCH_BYTES_MAX
_QUERY_BUFFER, _SCRIPT_STEPS = b"client-query-buffer-limit", b"script-steps-max"

_EXISTS: Final = re.compile("BUSYKEY |ERR Library '.*' already exists")
"""The errors for keys and function libraries that exist."""

_SCRIPT: Final = b"""
local failed = {}
for i = 1, #KEYS do
    local reply = redis.pcall(%b)
    if not (reply and reply.ok) then failed[#failed + 1] = i - 1 end
end
return failed
"""


class KeyBatch:
    """Commands with the same name and options, each of which creates a key, a script or a function library."""

    def __init__(self, database: int, type_name: str, example: Arguments) -> None:
        self.database, self.type_name = database, type_name
        self.commands: list[Arguments] = []
        self.names: list[bytes] = []
        self.fits_mset = example[0] == b"SET" and b"PXAT" not in example[3:]
        self._commands_max = MSET_KEYS_MAX if self.fits_mset else BATCH_COMMANDS_MAX
        self._value_index = 3 if example[0] == b"RESTORE" else 2 if example[0] == b"SET" else -1
        self._bytes = 0

    def add(self, name: bytes, args: Arguments) -> bool:
        """Add a key's command. Return whether the batch is full."""
        self.names.append(name)
        self.commands.append(args)
        self._bytes += len(name) + len(args[self._value_index])
        return self._is_full()

    def add_strings(self, names: list[bytes], texts: list[bytes]) -> bool:
        """Like `add` for each of these strings. The batch `fits_mset`, and is not empty."""
        options = self.commands[0][3:]
        self.names += names
        self.commands += [[b"SET", name, text, *options] for name, text in zip(names, texts, strict=True)]
        self._bytes += sum(map(len, names)) + sum(map(len, texts))
        return self._is_full()

    def _is_full(self) -> bool:
        return self._bytes >= BATCH_BYTES_MAX or len(self.names) >= self._commands_max

    def bulk_command(self) -> Arguments | None:
        """Return one command that creates all keys of the batch.

        None: there are few keys, or a huge value could bring a script to its limits.
        """
        commands = self.commands
        if len(commands) < _KEYS_MIN or self._bytes > _BULK_BYTES_MAX:
            return None
        name, _, _, *options = commands[0]
        if self.fits_mset:
            return [b"MSETNX" if b"NX" in options else b"MSET", *_arguments_at(commands, 1, 2)]
        if name == b"SET":
            return _as_script(commands, 2, 4)
        return _as_script(commands, 2, 3) if name == b"RESTORE" else None


class BatchSender:
    """Sends batches, as bulk commands where the cluster takes them. `replace`: whether they overwrite keys."""

    def __init__(self, carrier: Carrier, position: Position, *, replace: bool) -> None:
        self._carrier, self._position, self._replace = carrier, position, replace
        self._usable: set[bytes] | None = None
        """The bulk commands that the cluster's settings allow. None: they are not known yet."""

        self._refused: set[bytes] = set()

    async def send(self, batch: KeyBatch) -> list[tuple[bytes, CommandError | None]]:
        """Return the name and the error of each key that was not created. None: it exists. Raises as `carry`."""
        bulk_outcome = await self._send_bulk(batch)
        left, failures = _unconfirmed(bulk_outcome, len(batch.commands)), list[tuple[bytes, CommandError | None]]()
        for start in range(0, len(left), BATCH_COMMANDS_MAX):
            indexes = left[start : start + BATCH_COMMANDS_MAX]
            commands = [ImportCommand(batch.database, batch.commands[index], self._position) for index in indexes]
            for index, outcome in zip(indexes, await self._carrier.carry(commands), strict=True):
                if _says_exists(outcome):
                    if bulk_outcome is not UNANSWERED:  # otherwise the bulk command has probably created the key
                        failures.append((batch.names[index], None))
                elif isinstance(outcome, CommandError):
                    failures.append((batch.names[index], outcome))
        return failures

    async def _send_bulk(self, batch: KeyBatch) -> Outcome:
        """Try to create the batch's keys with one command. None: no bulk command was executed."""
        args = batch.bulk_command()
        if args is None or not await self._may_use(args[0], batch.database):
            return None
        outcome = None
        with suppress(SpansShards):  # the database was sharded after the import began
            [outcome] = await self._carrier.carry([ImportCommand(batch.database, args, self._position)])
        if outcome is None or isinstance(outcome, CommandError):
            self._refused.add(args[0])
        return outcome

    async def _may_use(self, name: bytes, database: int) -> bool:
        if self._replace and self._carrier.stream != b"":
            return False  # after a lost reply, the change stream would get the keys twice
        if name != b"MSET" and database in self._carrier.layout.sharded:
            return False  # across shards, the command would run on copies of its keys
        if self._usable is None:
            self._usable = await self._ask_usable()
        return name in self._usable - self._refused

    async def _ask_usable(self) -> set[bytes]:
        settings: dict[bytes, bytes] = {}
        with suppress(CommandError):
            [settings] = await self._carrier.ask(("CONFIG", "GET", _QUERY_BUFFER, _SCRIPT_STEPS))
        if _QUERY_BUFFER in settings and int(settings[_QUERY_BUFFER]) < 2 * _BULK_BYTES_MAX:
            return set()  # the member would close the connection instead of refusing the command
        # A fixed limit of steps could stop a script halfway, which alerts the operator.
        return {b"MSET", b"MSETNX", b"EVAL"} if settings.get(_SCRIPT_STEPS) == b"0" else {b"MSET", b"MSETNX"}


def _unconfirmed(outcome: Outcome, count: int) -> Sequence[int]:
    """Return the indexes of the keys that a bulk command for `count` keys has not certainly created."""
    if isinstance(outcome, list):
        return outcome
    return () if outcome in (b"OK", 1) else range(count)


def _says_exists(outcome: Outcome) -> bool:
    return outcome is None or (isinstance(outcome, CommandError) and _EXISTS.match(str(outcome)) is not None)


def _as_script(commands: list[Arguments], first: int, second: int) -> Arguments:
    """The commands differ only in their keys, and in the arguments with these two indexes."""
    variables = {1: b"KEYS[i]", first: b"ARGV[2 * i - 1]", second: b"ARGV[2 * i]"}
    call = b", ".join(variables.get(index) or b"'%b'" % word for index, word in enumerate(commands[0]))
    keys = [args[1] for args in commands]
    return [b"EVAL", _SCRIPT % call, b"%d" % len(keys), *keys, *_arguments_at(commands, first, second)]


def _arguments_at(commands: list[Arguments], first: int, second: int) -> Arguments:
    return list(chain.from_iterable(map(itemgetter(first, second), commands)))
