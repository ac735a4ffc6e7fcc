"""Absurd arguments for the connection's own commands. Each command gets one reply, no handler raises an unexpected
exception, and other clients are still served."""

import random
from collections.abc import Callable, Iterator
from typing import Any

import msgspec
import pytest

from raftkv.commands.command import Command
from raftkv.commands.replies import Reply, Simple
from raftkv.errors import BrokenInvariant
from raftkv.frontend.connection import ClientConnection
from raftkv.frontend.frontend import INTERNAL_ERROR
from raftkv.frontend.handlers.config_names import NAMES
from raftkv.frontend.local_commands import SPECS
from tests.support.cluster import Client, Cluster

WORDS = (
    b"",
    b"*",
    b"*" * 8193,
    b"[" * 5000,
    b"9" * 5000,
    b"-" + b"9" * 5000,
    b"9223372036854775807",
    b"-9223372036854775808",
    b"18446744073709551616",
    b"1e400",
    b"nan",
    b"0",
    b"-1",
    b"2",
    b"3",
    b"\0",
    b"a\0b",
    b"\xff\xfe",
    b"\xed\xa0\x80",
    "٣".encode(),
    b"a b\r\nc",
    b"x" * 100_000,
    b"yes",
    b"on",
    b"off",
    b"id",
    b"type",
    b"normal",
    b"addr",
    b"user",
    b"default",
    b"skipme",
    b"auth",
    b"setname",
    b"nosuch",
    b"maxmemory",
    b"maxmemory-clients",
    b"timeout",
    b"port",
    b"mymaster",
    b"+switch-master",
    b"filterby",
    b"pattern",
    b"127.0.0.1:7001",
    b"a..b:1",
    b"[::1",
    b"get",
    b"set",
    b"sort",
    b"store",
    b"maxlag",
)
ROUNDS = 16


NAMED = {each.name: each for spec in SPECS for each in (spec, *spec.subcommands)}


def absurd_commands(spec: Command, name: str, chance: random.Random) -> Iterator[list[bytes]]:
    """Yield the command `name` with absurd arguments: as many as it needs, and sometimes more if it allows more."""
    begun = [arg.encode() for arg in name.split("|")]
    least = max(abs(spec.arity), len(begun))
    for number in range(ROUNDS):
        more = 0 if spec.arity > 0 else chance.choice((0, 0, 1, 2, 3, 9))
        argv = begun + [chance.choice(WORDS) for _ in range(least + more - len(begun))]
        if number == 0 and spec.arity < 0:
            argv += [b"*"] * 3000
        yield argv


@pytest.mark.long
@pytest.mark.parametrize("name", NAMED)
def test_absurd_arguments(make_cluster: Callable[..., Cluster], name: str) -> None:
    """Every second command is sent inside a transaction."""
    cluster = make_cluster(client_requirepass="secret")
    other = login(cluster)
    for number, argv in enumerate(absurd_commands(NAMED[name], name, random.Random(name))):
        client = login(cluster)
        client.send(*([[b"MULTI"], argv, [b"EXEC"]] if number % 2 else [argv]))
        cluster.advance(600, step_ms=200)
        assert cluster.frontend.log.internal_errors.count == 0, argv
        assert client.connection.closed or client.connection.busy or not client.is_silent or name == "client|reply", (
            argv
        )
        assert other.ask("ping") == Simple("PONG")
        client.connection.close("done")


@pytest.mark.long
@pytest.mark.parametrize("value", WORDS, ids=lambda word: repr(word)[:20])
def test_absurd_values_of_settings(cluster: Cluster, value: bytes) -> None:
    """CONFIG SET maxmemory with 4,301 digits restarted the member: Python refuses to read such a number."""
    client = cluster.connect()
    for name in NAMES:
        assert client.call(b"config", b"set", name.encode(), value) is not None
        assert cluster.frontend.log.internal_errors.count == 0, name
    assert client.ask("ping") == Simple("PONG")


def test_an_unexpected_exception_costs_one_command(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client that sent the command can go on, and so can all others."""
    logged: list[dict[str, Any]] = []
    monkeypatch.setattr(cluster.frontend.log, "error", lambda event, **fields: logged.append(fields))
    for failure in (ValueError("oops"), MemoryError(), RecursionError()):

        def fail(connection: ClientConnection, argv: list[bytes], failure: Exception = failure) -> Reply:
            raise failure

        spec = msgspec.structs.replace(cluster.frontend.commands[b"time"], handler=fail)
        monkeypatch.setitem(cluster.frontend.commands, b"time", spec)
        client = cluster.connect()
        assert client.pipeline("set a 1", "time", "get a") == [Simple("OK"), INTERNAL_ERROR, b"1"]
        assert client.pipeline("multi", "time", "get a", "exec")[-1] == [INTERNAL_ERROR, b"1"]
    assert cluster.frontend.log.internal_errors.count == 6
    [line] = logged
    assert line["command"] == "time"
    assert isinstance(line["exc_info"], ValueError)


def test_exceptions_that_must_stop_a_member_still_stop_it(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(connection: ClientConnection, argv: list[bytes]) -> Reply:
        raise BrokenInvariant("two leaders in one term")

    spec = msgspec.structs.replace(cluster.frontend.commands[b"time"], handler=fail)
    monkeypatch.setitem(cluster.frontend.commands, b"time", spec)
    with pytest.raises(BrokenInvariant):
        cluster.connect().ask("time")


@pytest.mark.parametrize("lines", [["get a"], ["get a", "ping"], ["get a", "time"], ["dirtyget a"]])
@pytest.mark.internal_errors("is not a reply value")
def test_a_reply_that_cannot_be_encoded_costs_one_client(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, lines: list[str]
) -> None:
    clients = [cluster.connect() for _ in range(3)]
    for client in clients:
        assert client.ask("set a 1") == Simple("OK")
    cluster.run()
    monkeypatch.setattr(cluster.frontend.replica.keys, "read_dirty", lambda *_: [object()])
    monkeypatch.setattr(cluster.frontend.replica.machine, "handle_read", lambda _, reads: [object()] * len(reads))
    clients[0].post(*(line.encode().split() for line in lines))
    cluster.run()
    monkeypatch.undo()
    assert clients[0].connection.closed
    assert clients[1].ask("get a") == b"1"


def login(cluster: Cluster) -> Client:
    client = cluster.connect()
    assert client.ask("auth secret") == Simple("OK")
    return client
