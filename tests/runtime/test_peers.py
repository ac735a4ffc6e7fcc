"""Members that must not stay connected, or must stop, because of what the others tell them."""

import shutil
import socket
from pathlib import Path
from typing import Any

import pytest

import raftkv
from raftkv.errors import StateDiffers
from raftkv.portable.sockets import TCP_USER_TIMEOUT
from raftkv.runtime.peers import second_processes
from raftkv.runtime.peers.links import Links
from raftkv.runtime.peers.liveness_thread import LivenessThread
from raftkv.server.embed import local_members
from tests.support.waiting import let_run_until


@pytest.mark.long
async def test_a_copy_of_a_member_that_runs_stops(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A machine was cloned. Once, both processes went on for ever, and each took the place of the other one at some of
    the members. So member 2 could vote twice."""
    monkeypatch.setattr(second_processes, "DUPLICATE_S", 0)
    with local_members(3) as addresses:
        members = {1: addresses[1], 2: addresses[2]}
        async with raftkv.open_server(data=tmp_path / "1", id=1, members=members) as one:
            async with raftkv.open_server(data=tmp_path / "2", id=2, members=members):
                await one.write("SET", "a", "1")
            shutil.copytree(tmp_path / "2", tmp_path / "copy")
            async with raftkv.open_server(data=tmp_path / "2", id=2, members=members):
                await one.write("SET", "a", "2")
                elsewhere = {"peer.port": int(addresses[3].rpartition(":")[2]), "peer.advertise": addresses[2]}
                with pytest.raises(StateDiffers, match="another process runs as member 2"):
                    async with raftkv.open_server(
                        data=tmp_path / "copy", id=2, members=members, settings=elsewhere
                    ) as copy:
                        await copy.await_leader()
                await one.write("SET", "a", "3")


async def test_links_outlive_a_busy_member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It reads nothing for up to `raft.stall_ms_max`. The connection for liveness heartbeats shows sooner that a
    machine is dead."""
    patience_ms: dict[type, set[int]] = {Links: set(), LivenessThread: set()}
    for kind, seen in patience_ms.items():

        def add(self: Any, *args: Any, add: Any = kind.add, seen: set[int] = seen) -> Any:
            [sock] = (arg for arg in args if isinstance(arg, socket.socket))
            seen.add(sock.getsockopt(socket.IPPROTO_TCP, TCP_USER_TIMEOUT))
            return add(self, *args)

        monkeypatch.setattr(kind, "add", add)
    settings = {"raft.stall_ms_max": 20_000}
    with local_members(2) as members:
        async with (
            raftkv.open_server(data=tmp_path / "1", id=1, members=members, settings=settings),
            raftkv.open_server(data=tmp_path / "2", id=2, members=members, settings=settings),
        ):
            await let_run_until("both connections are there", lambda: all(patience_ms.values()))
    assert patience_ms == {Links: {20_000}, LivenessThread: {6000}}
