"""A cluster of members that say what a test has written down, on loopback, in the test's own trio run."""

import contextlib
from collections.abc import Callable
from typing import Any

import hiredis
import trio

from raftkv.commands.replies import Error, Reply, Simple
from raftkv.wire.resp_encode import encode

CLOSE = object()
"""As an answer: close the connection without one."""
SILENCE = object()
"""As an answer: none, and the connection stays."""

Answer = Callable[[list[bytes]], Any]
COMMANDS: Reply = [
    [b"ping", -1, [Simple("fast")]],
    [b"get", 2, [Simple("readonly"), Simple("fast")]],
    [b"set", -3, [Simple("write")]],
    [b"incr", 2, [Simple("write")]],
    [b"blpop", -3, [Simple("write"), Simple("noscript"), Simple("blocking")]],
    [b"xread", -4, [Simple("readonly"), Simple("blocking"), Simple("movablekeys")]],
    [b"client", -2, []],
    [b"multi", 1, []],
    [b"raft.node", -2, []],
    [b"select", 2, []],
]


class FakeMember:
    """`answer(argv)` is asked for everything but what a client says when it connects."""

    def __init__(self, cluster: FakeCluster, listener: trio.SocketListener) -> None:
        self.cluster = cluster
        self.listener = listener
        self.port = listener.socket.getsockname()[1]
        self.address = f"127.0.0.1:{self.port}"
        self.asked: list[list[bytes]] = []
        self.answer: Answer = lambda argv: b"OK"
        self.connections = self.open_connections = 0
        self.login_delay_s = 0.0
        self.refusal: Error | None = None
        """Said to each new client before the connection is closed."""

        self.closes_after_raw = False
        self.listening = trio.CancelScope()
        self.password = b""
        self.wrong_passwords = 0
        self.packets = 0
        self.status: dict[bytes, Reply] = {}
        """The fields of RAFT.STATUS in which it differs from its cluster."""

        self.thawed = trio.Event()
        self.thawed.set()
        self.target = self
        """The member that gets new connections. With another one, this is a proxy."""

    def freeze(self) -> None:
        """Answer nothing until `thawed` is set."""
        self.thawed = trio.Event()

    async def listen(self) -> None:
        with self.listening:
            await trio.serve_listeners(self.serve, [self.listener])
        await self.listener.aclose()

    async def serve(self, stream: trio.SocketStream) -> None:
        self.connections += 1
        self.open_connections += 1
        try:
            async with stream:
                if self.refusal is not None:
                    await stream.send_all(encode(self.refusal, False))
                else:
                    await self.target._serve(stream)
        finally:
            self.open_connections -= 1

    async def _serve(self, stream: trio.SocketStream) -> None:
        reader = hiredis.Reader()
        while data := await self._received(stream):
            self.packets += 1
            if not self.thawed.is_set():
                await self.thawed.wait()
            reader.feed(data)
            while (argv := reader.gets()) is not False:
                if argv[0] == b"HELLO":
                    await trio.sleep(self.login_delay_s)
                reply = self._reply(argv)
                if reply is CLOSE:
                    return
                if isinstance(reply, bytes) and reply.startswith(b"raw:"):
                    await stream.send_all(reply[4:])
                    if self.closes_after_raw:
                        return
                elif reply is not SILENCE:
                    await self._send(stream, encode(reply, True))

    async def _send(self, stream: trio.SocketStream, data: bytes) -> None:
        with contextlib.suppress(trio.BrokenResourceError):
            await stream.send_all(data)

    async def _received(self, stream: trio.SocketStream) -> bytes:
        try:
            return bytes(await stream.receive_some(65536))
        except trio.BrokenResourceError, trio.ClosedResourceError:
            return b""

    def _reply(self, argv: list[bytes]) -> Any:
        match argv[0]:
            case b"HELLO":
                if self.password and argv[4:5] != [self.password]:
                    self.wrong_passwords += 1
                    return Error("WRONGPASS invalid username-password pair or user is disabled.")
                return {b"proto": 3}
            case b"COMMAND":
                return COMMANDS
            case b"RAFT.STATUS":
                return self.cluster.status(self)
        self.asked.append(argv)
        return self.answer(argv)


class FakeCluster:
    def __init__(self) -> None:
        self.members: list[FakeMember] = []
        self.leader: FakeMember | None = None
        self.term = 1
        self.history = b"ours"

    def elect(self, member: FakeMember) -> None:
        self.leader = member
        self.term += 1

    @property
    def addresses(self) -> list[str]:
        return [member.address for member in self.members]

    def status(self, member: FakeMember) -> Reply:
        leader = self.leader.address.encode() if self.leader else None
        peers: list[Reply] = [
            {b"id": n, b"client_address": m.address.encode()} for n, m in enumerate(self.members, 1) if m is not member
        ]
        ids = {each: number for number, each in enumerate(self.members, 1)}
        raft = {b"id": ids[member], b"term": self.term, b"leader": ids.get(self.leader)}
        identity = {b"cluster_id": b"same", b"history": self.history}
        return {b"peers": peers, b"leader_address": leader} | identity | raft | member.status

    async def start(self, nursery: trio.Nursery, count: int = 1) -> None:
        for _ in range(count):
            [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
            member = FakeMember(self, listener)
            self.members.append(member)
            nursery.start_soon(member.listen)
        self.leader = self.members[0]


def in_turn(*answers: Any) -> Answer:
    """The answers one after another; the last one for ever."""
    left = list(answers)
    return lambda argv: left.pop(0) if len(left) > 1 else left[0]
