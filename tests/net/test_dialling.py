"""A slow name server delays a connection, and does not prevent it. No test asks a real name server."""

import socket
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import trio

import raftkv
from raftkv.addresses import split_address
from raftkv.client import dialler
from raftkv.net import dialling
from raftkv.net.dialling import open_tcp_stream, time_limit
from raftkv.runtime.joining import joining
from raftkv.server.embed import local_members
from tests.support.cycles import cycles_left_by
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, let_run_until

LIMIT_S = 0.5
NAMES = {"slow.test": ["127.0.0.1"], "two.test": ["127.0.0.2", "127.0.0.1"]}


@pytest.fixture(autouse=True)
def name_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """Knows `NAMES`. The look-up of slow.test takes longer than `LIMIT_S`."""
    real: Callable[..., Any] = socket.getaddrinfo

    def getaddrinfo(host: Any, port: Any, family: int = 0, kind: int = 0, proto: int = 0, flags: int = 0) -> Any:
        name = host.decode() if isinstance(host, bytes) else host
        if flags & socket.AI_NUMERICHOST or name not in NAMES:
            return real(host, port, family, kind, proto, flags | socket.AI_NUMERICHOST)
        if name == "slow.test":
            time.sleep(1.5 * LIMIT_S)
        return [found for each in NAMES[name] for found in real(each, port, family, kind, proto, socket.AI_NUMERICHOST)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)


async def test_no_time_limit_counts_the_look_up_and_all_go_on_after_it(mock_clock, monkeypatch) -> None:
    """Until there is a connection, only the look-up takes time. So a busy machine changes nothing."""
    monkeypatch.setattr(time, "sleep", mock_clock.jump)
    with socket.create_server(("127.0.0.1", 0)) as server:
        connected = []

        async def wait_in_vain() -> None:
            with time_limit(LIMIT_S, "no answer"), time_limit(1.2 * LIMIT_S, "no handshake"):
                async with await open_tcp_stream("slow.test", server.getsockname()[1]) as stream:
                    connected.append(stream)
                    mock_clock.rate = 1
                    await stream.receive_some()

        with trio.fail_after(TIMEOUT_S), pytest.raises(trio.TooSlowError, match=r"^no answer within 0\.5 s$"):
            await wait_in_vain()
        assert connected


async def test_the_next_address_of_a_name_is_tried() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        async with await open_tcp_stream("two.test", server.getsockname()[1]) as stream:
            assert stream.socket.getpeername() == server.getsockname()


async def test_errors_say_which_step_has_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    [port] = free_ports(1)
    with pytest.raises(OSError, match=rf"cannot connect to two\.test:{port}: Connection refused"):
        await open_tcp_stream("two.test", port)
    with pytest.raises(OSError, match=r"cannot look up unknown\.test: "):
        await open_tcp_stream("unknown.test", port)
    monkeypatch.setattr(dialling, "LOOK_UP_S_MAX", 0.01)
    has_timed_out = threading.Event()
    monkeypatch.setattr(time, "sleep", lambda _seconds: has_timed_out.wait(TIMEOUT_S))
    with pytest.raises(OSError, match=r"cannot look up slow\.test: the name server did not answer within 0\.01 s"):
        await open_tcp_stream("slow.test", port)
    has_timed_out.set()


@pytest.mark.long
async def test_members_connect(tmp_path: Path) -> None:
    settings = {"peer.handshake_timeout_ms": int(1000 * LIMIT_S), "peer.trust_network": True}
    with local_members(2) as addresses:
        members = {number: f"slow.test:{split_address(address)[1]}" for number, address in addresses.items()}
        async with (
            raftkv.open_server(data=tmp_path / "1", id=1, members=members, settings=settings) as one,
            raftkv.open_server(data=tmp_path / "2", id=2, members=members, settings=settings),
        ):
            with trio.fail_after(TIMEOUT_S):
                await one.await_leader()
            assert await one.write("INCR", "a") == 1


@pytest.mark.long
async def test_a_client_connects_and_a_member_joins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dialler, "CONNECT_S_MAX", LIMIT_S)
    monkeypatch.setattr(joining, "ANSWER_S_MAX", LIMIT_S)
    ports = free_ports(2)
    async with raftkv.open_server(data=tmp_path / "1", peer_port=ports[0]) as one:
        address = f"slow.test:{one.port}"
        async with (
            raftkv.connect([address]) as client,
            raftkv.open_server(data=tmp_path / "2", id=2, peer_port=ports[1], settings={"cluster.join": address}),
        ):

            async def voters() -> bool:
                return (await client.call("RAFT.STATUS"))[b"voters"] == [1, 2]

            assert await let_run_until("member 2 votes", voters)


async def test_a_failed_look_up_leaves_no_reference_cycle() -> None:
    assert not await cycles_left_by(lambda: open_tcp_stream("unknown.test", 1), OSError)
