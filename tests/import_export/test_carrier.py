"""The carrier with a member that loses replies, or executes transactions late. Each INCR counts once."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import hiredis
import pytest
import trio

from raftkv.client.connection import background_tasks
from raftkv.errors import CommandError, InvalidRequest, NotDone
from raftkv.import_export import target
from raftkv.import_export.carrier import STATE_KEY, UNANSWERED, Carrier, ImportCommand, Position
from tests.cli.fake_member import encode

POSITION = Position(offset=1)


class Member:
    """Knows a few commands. `faults` has one item for each EXEC that is to go wrong:

    "lost"    the transaction is executed, but the connection ends before the reply
    "late"    the connection ends, and the transaction is executed later, before the next one
    "never"   the connection ends, and nothing is executed
    """

    def __init__(self, *faults: str) -> None:
        self.data: dict[bytes, Any] = {}
        self.faults = list(faults)
        self.late: list[Callable[[], object]] = []
        self.executed = 0

    async def serve(self, stream: trio.SocketStream) -> None:
        reader = hiredis.Reader(notEnoughData=...)
        watched: Any = ...
        queue: list[list[bytes]] | None = None
        while data := await stream.receive_some():
            reader.feed(data)
            while (command := reader.gets()) is not ...:
                name = command[0].upper()
                reply: Any = "OK"
                if name == b"WATCH":
                    watched = self.data.get(STATE_KEY)
                elif name == b"MULTI":
                    queue = []
                elif name == b"EXEC":
                    assert queue is not None
                    fault = self.faults.pop(0) if self.faults else ""
                    late, self.late = self.late, []
                    for each in late:
                        each()
                    execute = partial(self.execute, watched, queue)
                    if fault == "late":
                        self.late.append(execute)
                    if fault in ("late", "never"):
                        return
                    reply, queue = execute(), None
                    if fault == "lost":
                        return
                elif queue is not None:
                    reply = self.refusal(command) or "QUEUED"
                    queue.append(command)
                else:
                    reply = self.execute_one(command)
                await stream.send_all(encode(reply))

    def refusal(self, command: list[bytes]) -> Exception | None:
        return Exception("ERR unknown command 'BAD'") if command[0] == b"BAD" else None

    def execute(self, watched: Any, queue: list[list[bytes]]) -> Any:
        if self.data.get(STATE_KEY) != watched:
            return None
        if any(self.refusal(command) for command in queue):
            return Exception("EXECABORT Transaction discarded because of previous errors.")
        if len(queue) > 8:
            return Exception("EXECABORT Transaction discarded because of: the transaction is too much work")
        self.executed += 1
        return [self.execute_one(command) for command in queue]

    def execute_one(self, command: list[bytes]) -> Any:
        match command:
            case [b"RAFT.STATUS"]:
                return {"leader_address": "", "peers": []}
            case [b"CONFIG", *_]:
                return {}
            case [b"GET", key]:
                return self.data.get(key)
            case [b"SET", key, value]:
                self.data[key] = value
            case [b"DEL", key]:
                return int(self.data.pop(key, None) is not None)
            case [b"INCR", key]:
                self.data[key] = self.data.get(key, 0) + 1
                return self.data[key]
            case [b"SELECT", number] if int(number) > 3:
                return Exception("ERR DB index is out of range")
        return "OK"


@asynccontextmanager
async def carrier_to(member: Member) -> AsyncIterator[Carrier]:
    async with background_tasks() as nursery:
        [listener] = await nursery.start(partial(trio.serve_tcp, member.serve, 0, host="127.0.0.1"))
        port = listener.socket.getsockname()[1]
        yield Carrier([f"127.0.0.1:{port}"], "", nursery)


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(target, "PAUSE_S", 0.001)


def steps(*lines: str, database: int = 0) -> list[ImportCommand]:
    return [ImportCommand(database, line.encode().split(), POSITION) for line in lines]


@pytest.mark.parametrize("faults", ["lost", "late", "never", "late lost", "never late late never"])
async def test_each_command_is_executed_once(faults: str) -> None:
    member = Member(*faults.split())
    async with carrier_to(member) as carrier:
        assert await carrier.open() is None
        first = await carrier.carry(steps("INCR a", "INCR b"))
        assert first in ([1, 1], [UNANSWERED, UNANSWERED])
        assert await carrier.carry(steps("INCR a")) == [2]
        assert (member.data[b"a"], member.data[b"b"]) == (2, 1)
        await carrier.finish()
        assert STATE_KEY not in member.data
        assert member.executed == 3


async def test_the_next_import_learns_the_position() -> None:
    member = Member()
    async with carrier_to(member) as first, carrier_to(member) as second:
        await first.open()
        await first.carry(steps("INCR a"))
        state = await second.open()
        assert state is not None
        assert state.position == POSITION
        await second.carry(steps("INCR a"))
        with pytest.raises(InvalidRequest, match="another import"):
            await first.carry(steps("INCR a"))
        assert member.data[b"a"] == 2


async def test_bad_commands_do_not_stop_the_others() -> None:
    member = Member()
    async with carrier_to(member) as carrier:
        await carrier.open()
        first, error, second = await carrier.carry(steps("INCR a", "BAD", "INCR a"))
        assert (first, second) == (1, 2)
        assert isinstance(error, CommandError)
        assert await carrier.carry(steps("BAD")) != [UNANSWERED]


async def test_a_transaction_that_is_too_much_work_is_cut() -> None:
    member = Member()
    async with carrier_to(member) as carrier:
        await carrier.open()
        assert await carrier.carry(steps(*["INCR a"] * 20)) == list(range(1, 21))
        assert member.executed == 4


async def test_a_database_that_the_cluster_lacks() -> None:
    async with carrier_to(Member()) as carrier:
        await carrier.open()
        assert await carrier.carry(steps("INCR a", database=3)) == [1]
        with pytest.raises(InvalidRequest, match="database 4"):
            await carrier.carry(steps("INCR a", database=4))


async def test_nobody_listens(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(target, "FIRST_PATIENCE_S", 0)
    async with background_tasks() as nursery:
        with pytest.raises(NotDone, match="takes no commands"):
            await Carrier(["127.0.0.1:1"], "", nursery).open()
