"""What a type checker sees of `invoke`."""

from collections.abc import Generator
from typing import assert_type

import raftkv
import raftkv.testing
from examples.locks import Locks
from examples.stock import reserve


def procedure(client: raftkv.ClientHandle, name: str) -> Generator[None, None, list[str]]:
    yield
    return [name]


async def asynchronous(client: raftkv.Client, server: raftkv.EmbeddedServer) -> None:
    assert_type(await client.invoke(Locks.acquire, "printer", "ann", ttl_ms=1), int)
    assert_type(await server.invoke(reserve, b"shop", b"pen", count=1), int)
    assert_type(await client.invoke(procedure, "a"), list[str])
    assert_type(await server.invoke(procedure, "a"), list[str])
    await client.invoke(Locks.acquire, "printer", "ann")  # type: ignore[call-overload]
    await server.invoke(Locks.release, "printer", "1")  # type: ignore[call-overload]


def synchronous(client: raftkv.SyncClient, harness: raftkv.testing.Harness) -> None:
    assert_type(client.invoke(Locks.holder, "printer"), list[object] | None)
    assert_type(harness.invoke(reserve, b"shop", b"pen", 1), int)
    assert_type(client.invoke(procedure, "a"), list[str])
    assert_type(harness.invoke(procedure, "a"), list[str])
    harness.invoke(reserve, b"shop", b"pen", 1.5)  # type: ignore[call-overload]
    raftkv.testing.Harnes()  # type: ignore[attr-defined]
