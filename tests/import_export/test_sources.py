"""Follow real redis-servers. A stand-in for the cluster executes each command at once."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, cast

import pytest

from raftkv.client.connection import background_tasks
from raftkv.errors import CommandError
from raftkv.import_export.carrier import Carrier, Position
from raftkv.import_export.deadlines import SLEEP_MS
from raftkv.import_export.following import Follower
from raftkv.import_export.loading import Report
from raftkv.import_export.source import ReplicaLink, SourceAddress, newest_offset
from tests.support.carrier import MachineCarrier
from tests.support.redis_server import RespConnection, start_redis_sentinel, start_redis_server
from tests.support.waiting import let_run_until

pytestmark = pytest.mark.redis


def address(port: int) -> SourceAddress:
    return SourceAddress.parse(f"redis://127.0.0.1:{port}")


@contextmanager
def chain(length: int) -> Iterator[list[int]]:
    """Start a redis-server, a replica of it, a replica of this one and so on. Yield their ports."""
    quick = ("--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "1")
    with ExitStack() as stack:
        ports = [stack.enter_context(start_redis_server(*quick))]
        while len(ports) < length:
            ports.append(stack.enter_context(start_redis_server("--replicaof", f"127.0.0.1 {ports[-1]}", *quick)))
        yield ports


@pytest.mark.long
async def test_a_server_with_another_history_tells_no_offset() -> None:
    with chain(1) as [port]:
        assert await newest_offset(address(port)) == 0
        assert await newest_offset(address(port), "a" * 40) is None


async def same_offset(*ports: int) -> int:
    """Wait until these servers have the same commands, and return their offset. It is 0 before they are connected."""

    async def common_offset() -> int:
        offsets = {await newest_offset(address(port)) for port in ports}
        return offsets.pop() if len(offsets) == 1 else 0

    offset: int = await let_run_until("the servers have the same offset", common_offset)
    return offset


def write(port: int, *lines: str) -> None:
    with RespConnection(port) as client:
        replies = client.pipeline([line.encode().split() for line in lines])
    assert not [reply for reply in replies if isinstance(reply, Exception)], replies


async def follow(carrier: MachineCarrier, source: int, directory: Path, *others: int) -> Report:
    """Import until the stand-in has everything that these servers have. An earlier import goes on."""
    position = carrier.steps[-1].position if carrier.steps else Position(source="x")
    link = ReplicaLink(address(source), str(directory), position.history, position.offset)
    follower = Follower(link, cast(Carrier, carrier), position)
    async with background_tasks() as nursery:
        nursery.start_soon(link.run)
        follower.end_at(await same_offset(source, *others))
        await follower.run()
    return follower.report


def databases_of(carrier: MachineCarrier, key: str) -> list[int]:
    return [number for number in range(16) if carrier.call(number, "EXISTS", key)]


@pytest.mark.long
@pytest.mark.parametrize("length", [2, 3])
async def test_writes_behind_the_copy_come_into_the_right_database(tmp_path: Path, length: int) -> None:
    """A replica passes on the commands of its master as they are. If they are for database 5, no SELECT comes before
    them. Everybody writes there, and the import begins anew, goes on, and meets a source that is promoted."""
    carrier = MachineCarrier()
    with chain(length) as ports:
        await same_offset(*ports)
        write(ports[0], "SELECT 5", "SET first 1")
        await follow(carrier, ports[-1], tmp_path, *ports)
        write(ports[0], "SELECT 5", "SET second 1", "MULTI", "SET third 1", "SELECT 6", "SET fourth 1", "EXEC")
        await follow(carrier, ports[-1], tmp_path, *ports)
        write(ports[0], "SELECT 6", "SET fifth 1")
        await follow(carrier, ports[-1], tmp_path, *ports)
        write(ports[-1], "REPLICAOF NO ONE", "SELECT 7", "SET sixth 1")
        await follow(carrier, ports[-1], tmp_path)
    names = ("first", "second", "third", "fourth", "fifth", "sixth")
    assert [databases_of(carrier, name) for name in names] == [[5], [5], [5], [6], [6], [7]]


@pytest.mark.long
async def test_keys_are_copied_again_if_a_command_was_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """At the end, the cluster has them as the source does."""
    carrier = MachineCarrier()
    execute = carrier.call

    def refuse_some(database: int, *args: Any) -> Any:
        return CommandError("ERR unknown command") if args[0] == b"LPUSH" else execute(database, *args)

    monkeypatch.setattr(carrier, "call", refuse_some)
    names = ("list", "copied", "moved", "gone", "lasting")
    with chain(1) as [port]:
        write(port, "SELECT 3", *(f"RPUSH {name} 1" for name in names), "PEXPIREAT list 9999999999999")
        await follow(carrier, port, tmp_path)
        write(port, "SELECT 3", "LPUSH list 0", "LPUSH gone 0", "COPY list copied REPLACE", "MOVE list 4", "DEL gone")
        report = await follow(carrier, port, tmp_path)
        with RespConnection(port) as redis:
            for database in (3, 4):
                redis.call(b"SELECT", b"%d" % database)
                for name in names:
                    assert carrier.call(database, "LRANGE", name, "0", "-1") == redis.call(
                        b"LRANGE", name.encode(), b"0", b"-1"
                    )
    assert carrier.call(4, "LRANGE", "list", "0", "-1") == [b"0", b"1"]
    assert carrier.call(4, "PEXPIRETIME", "list") > SLEEP_MS
    assert carrier.steps[-1].position.again == ()
    assert report.is_complete


async def test_sentinel_does_not_list_the_import_as_a_replica(tmp_path: Path) -> None:
    """It would keep it for ever, as 127.0.0.1:0. Replicas that are listed can take the place of a master."""
    with chain(2) as [master, replica], RespConnection(master) as client:
        async with background_tasks() as nursery:
            nursery.start_soon(ReplicaLink(address(master), str(tmp_path), "", 0).run)
            await let_run_until("the master has two replicas", lambda: len(client.call(b"ROLE")[2]) == 2)
            with start_redis_sentinel(master) as port, RespConnection(port) as sentinel:
                question = (b"SENTINEL", b"REPLICAS", b"mymaster")
                await let_run_until("Sentinel lists replicas", lambda: sentinel.call(*question))
                listed = sentinel.call(*question)
    assert [fields[1] for fields in listed] == [b"127.0.0.1:%d" % replica]
