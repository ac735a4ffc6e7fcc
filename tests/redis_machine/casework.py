"""Test cases as readable tables. They run directly on the machine, and on any server that speaks RESP.

A case has a name and steps. A step is a command line and the reply that it must get. Spaces separate words, unless they
are inside "double quotes". Backslash escapes are those of Python. Four special lines have the reply None:

@select 1        changes the database
@advance 1500    moves the log time by 1500 ms. Such a case runs only on the machine
@sorted          sorts the next reply before it is compared
@only valkey     of the real servers, only these kinds get the case (servers.py). Needed where a server has all commands
                 and options of the case, but gives other replies, or where only the text of a script has them
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error, KeyedReplies, stream_id_text
from raftkv.machine.interface import IN_DATABASE_0, Context, ReadContext
from raftkv.machine.undo import UndoNeeded
from raftkv.redis.machine import RedisMachine
from raftkv.testing.memory_log import MemoryLog
from tests.redis_machine.newer_servers import as_in_redis_7
from tests.redis_machine.servers import KINDS, REDIS_7, Server
from tests.support.redis_server import RespConnection, as_resp2, as_resp3

START_MS = 1_700_000_000_000

Steps = list[tuple[str, Any]]


@dataclass(frozen=True)
class Near:
    """A remaining time on a server with a real clock: equal to all numbers from `value - slack` to `value`."""

    value: int
    slack: int = 5000

    def __eq__(self, other: object) -> bool:
        return isinstance(other, int) and self.value - self.slack <= other <= self.value

    __hash__ = None  # type: ignore[assignment]


@dataclass(frozen=True)
class Case:
    name: str
    steps: Steps

    @property
    def needs_own_clock(self) -> bool:
        return any(line.startswith("@advance") for line, _ in self.steps)

    @property
    def commands(self) -> set[str]:
        return {words(line)[0].decode().lower() for line, _ in self.steps if not line.startswith("@")}

    def is_for(self, server: Server) -> bool:
        """Return whether a real server gets this case."""
        for line, _ in self.steps:
            first, *kinds = line.split()
            if first == "@only":
                assert set(kinds) <= set(KINDS), (self.name, line)
                if server.kind not in kinds:
                    return False
        return not self.needs_own_clock and all(server.has(words(line)) for line, _ in self.steps)


def cases(table: dict[str, Steps]) -> list[Case]:
    return [Case(name, steps) for name, steps in table.items()]


def words(line: str) -> list[bytes]:
    found = re.findall(r'"((?:[^"\\]|\\.)*)"|(\S+)', line)
    return [(quoted or bare).encode().decode("unicode_escape").encode("latin-1") for quoted, bare in found]


def context(
    index: int, time_ms: int = START_MS, databases: Mapping[int, int] = IN_DATABASE_0, date_ahead_ms: int = 0
) -> Context:
    """Return the context of an entry. Its random numbers depend on its index."""
    return Context(
        index=index,
        term=1,
        time_ms=time_ms,
        seed=index,
        databases=databases,
        version=RedisMachine.version,
        date_ms=time_ms + date_ahead_ms,
    )


def write_without_undo(machine: RedisMachine, entry: Context, commands: list[list[bytes]]) -> list[Any]:
    """Like `handle_write`, but the writes of a command that needs an undo stay, and its error is the only reply. They
    show how far it has come."""
    try:
        return machine.handle_write(entry, commands)
    except UndoNeeded as needed:
        return [Error(needed.undone.error)] * len(commands)


class MachineClient:
    """Sends each command to a machine as a batch or a read of its own, as a server would. A server turns an
    unexpected exception in a write into an error reply. This client fails, unless `expects_exceptions` is set."""

    def __init__(self, machine: RedisMachine | None = None, time_ms: int = START_MS) -> None:
        self.machine = machine or RedisMachine()
        self.time_ms = time_ms
        self.date_ahead_ms = 0
        self.index = 0
        self.database = 0
        self.expects_exceptions = False

    @property
    def machine(self) -> RedisMachine:
        return self._machine

    @machine.setter
    def machine(self, machine: RedisMachine) -> None:
        """An undo returns to the state of this moment, and repeats the later calls of this client."""
        self._machine, self._log = machine, MemoryLog(machine)

    def call(self, *argv: bytes) -> Any:
        databases = {0: self.database} if self.database else {}
        spec = self.machine.commands.get(argv[0].lower()) if argv else None
        if spec is not None and spec.kind in (Kind.READ, Kind.DIRTY):
            [reply] = self.machine.handle_read(ReadContext(self.time_ms, databases, self.date_ahead_ms), [list(argv)])
        else:
            [reply] = self._write([list(argv)], databases)
        return with_arrays(reply)

    def advance(self, milliseconds: int) -> None:
        """Move the log time with an empty batch."""
        self.time_ms += milliseconds
        self._write([], IN_DATABASE_0)

    def _write(self, commands: list[list[bytes]], databases: Mapping[int, int]) -> list[Any]:
        self.index += 1
        new_context = partial(context, self.index, self.time_ms, databases, self.date_ahead_ms)
        replies, entry = self._log.apply(new_context, commands)
        if entry.exceptions and not self.expects_exceptions:
            name, exception = entry.exceptions[0]
            raise AssertionError(f"{name} has raised {exception!r}") from exception
        return replies


def with_arrays(reply: Any) -> Any:
    """Return a reply in which entries of streams are arrays, as clients see them."""
    if isinstance(reply, tuple):
        return [stream_id_text(reply[0]), reply[1]]
    if isinstance(reply, KeyedReplies):
        return KeyedReplies([(key, with_arrays(item)) for key, item in reply.items])
    if isinstance(reply, dict):
        return {key: with_arrays(item) for key, item in reply.items()}
    return [with_arrays(item) for item in reply] if isinstance(reply, list) else reply


def run_on_machine(case: Case) -> None:
    client = MachineClient()
    ordered = False
    for line, expected in case.steps:
        argv = words(line)
        if argv[0] == b"@advance":
            client.advance(int(argv[1]))
        elif argv[0] == b"@select":
            client.database = int(argv[1])
        elif argv[0] == b"@sorted":
            ordered = True
        elif argv[0] != b"@only":
            _compare(case, line, client.call(*argv), expected, ordered)
            ordered = False


def run_on_connection(case: Case, connection: RespConnection, protocol: int = 2, server: Server = REDIS_7) -> None:
    """Run the case after FLUSHALL and SELECT 0."""
    connection.call(b"FLUSHALL")
    connection.call(b"SELECT", b"0")
    ordered = False
    for line, expected in case.steps:
        argv = words(line)
        if argv[0] == b"@select":
            connection.call(b"SELECT", argv[1])
        elif argv[0] == b"@sorted":
            ordered = True
        elif argv[0] != b"@only":
            seen = as_resp2(expected) if protocol == 2 else as_resp3(expected)
            _compare(case, line, as_in_redis_7(server, argv, seen, connection.call(*argv)), seen, ordered)
            ordered = False


def _compare(case: Case, line: str, reply: Any, expected: Any, ordered: bool) -> None:
    if ordered:
        reply, expected = _sorted(reply), _sorted(expected)
    # `expected` stands on the left side, so that Python calls the `__eq__` of `Near`.
    assert type(expected) is Near or type(reply) is type(expected), (case.name, line, reply, expected)
    assert expected == reply, (case.name, line, reply)


def _sorted(reply: Any) -> Any:
    return sorted(map(_sorted, reply), key=repr) if isinstance(reply, list) else reply


def error(text: str) -> Error:
    """Return an error with the most common code, ERR."""
    return Error(f"ERR {text}")


def arity(name: str) -> Error:
    return error(f"wrong number of arguments for '{name}' command")


SYNTAX = error("syntax error")
NOT_INTEGER = error("value is not an integer or out of range")
