"""A write has no reply until a majority has synced it. Killing members cannot show this: the page cache survives."""

import os
import threading
from contextlib import AsyncExitStack

import pytest
import trio

import raftkv
from raftkv.server.embed import local_members
from tests.support.waiting import TIMEOUT_S, let_run_until


class HeldSyncs:
    """Holds back each member's syncs of its log, at the calls of the kernel."""

    def __init__(self, monkeypatch):
        self.gates = {member: threading.Event() for member in (1, 2, 3)}
        self.waiting = set()
        self._members = {}
        monkeypatch.setattr(os, "fdatasync", self._held(os.fdatasync, lambda: True))
        monkeypatch.setattr(os, "pwritev", self._held(os.pwritev, lambda buffers, offset, flags=0: flags))

    def begin(self, directory):
        self._members = {path.stat().st_ino: int(path.parent.name) for path in directory.glob("*/*.wal")}

    def _held(self, call, is_sync):
        def held(fd, *arguments):
            if is_sync(*arguments) and (member := self._members.get(os.fstat(fd).st_ino)):
                self.waiting.add(member)
                self.gates[member].wait(TIMEOUT_S)
            return call(fd, *arguments)

        return held


@pytest.mark.slow
@pytest.mark.parametrize("first", [pytest.param("leader", marks=pytest.mark.long), "follower"])
async def test_a_write_is_answered_only_when_a_majority_has_synced_it(tmp_path, monkeypatch, nursery, first):
    syncs, answered = HeldSyncs(monkeypatch), trio.Event()
    async with AsyncExitStack() as stack:
        members = stack.enter_context(local_members(3))
        servers = {
            each: await stack.enter_async_context(
                raftkv.open_server(data=tmp_path / str(each), id=each, members=members)
            )
            for each in members
        }
        leader = await servers[1].await_leader()
        await servers[leader].write("SET", "k", "before")
        one, other = members.keys() - {leader}
        syncs.begin(tmp_path)
        for gate in syncs.gates.values():
            stack.callback(gate.set)

        async def write():
            await servers[leader].write("SET", "k", "after")
            answered.set()

        nursery.start_soon(write)
        await let_run_until("all members sync", lambda: len(syncs.waiting) == 3)
        syncs.gates[leader if first == "leader" else one].set()
        with trio.move_on_after(0.3):
            await answered.wait()
        assert not answered.is_set()
        syncs.gates[other].set()
        await let_run_until("the write is answered", answered.is_set)
