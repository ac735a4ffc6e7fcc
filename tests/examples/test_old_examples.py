"""State machines that were written for version 0.1.0 run unchanged.

`tests/data/18050e3/` has two files of that version that users have copied: an example, and the smallest hand-written
state machine.
"""

from __future__ import annotations

from pathlib import Path

import pytest

import raftkv
from raftkv.errors import CommandError
from tests.support.releases import data_of

OLD = data_of("0.1.0")


@pytest.fixture(autouse=True)
def in_their_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(OLD)


async def test_a_refusal_reaches_the_client(tmp_path: Path) -> None:
    async with raftkv.open_server("bank:Bank", data=tmp_path) as server:
        await server.write("DEPOSIT", "alice", 100)
        await server.write("DEPOSIT", "bob", 1)
        with pytest.raises(CommandError, match="NOFUNDS alice has less than 500"):
            await server.write("TRANSFER", "alice", "bob", 500)
        assert await server.read("TOTAL") == 101


async def test_a_hand_written_machine(tmp_path: Path) -> None:
    async with raftkv.open_server("register:RegisterMachine", data=tmp_path) as server:
        assert await server.write("SET", "hello") == b"OK"
        assert await server.read("GET") == b"hello"
