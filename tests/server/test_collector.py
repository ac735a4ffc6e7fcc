"""Garbage collection visits no data, and what it has frozen is still freed (`raftkv/server/collector.py`).

The tests count objects. Members run in this process, which collects and freezes whenever a client has an answer.
"""

import contextlib
import gc
import json
import socket
import weakref
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
import trio

import raftkv
from raftkv.cli.main import defer_garbage_collection
from raftkv.commands.replies import Push
from raftkv.net.event_loop import EventLoop
from raftkv.net.threads import in_thread
from raftkv.net.tls import TlsSocket
from raftkv.redis.machine import RedisMachine
from raftkv.runtime.backups import BackupWriter
from raftkv.server import collector
from raftkv.server.collector import Collector
from raftkv.web.console import TOKEN_HEADER
from raftkv.web.http_port import _send
from tests.integration.cluster import Client, ReplyError
from tests.redis_machine.casework import MachineClient
from tests.support.certificates import CertificateAuthority
from tests.support.cycles import cyclic_garbage
from tests.support.ports import free_ports
from tests.support.waiting import wait_until


@pytest.fixture(autouse=True)
def own_collector() -> Iterator[None]:
    thresholds = gc.get_threshold()
    yield
    gc.set_threshold(*thresholds)
    gc.freeze()


def freeze() -> None:
    gc.collect()
    gc.freeze()


def frozen_garbage() -> Counter[str]:
    """Free the frozen objects that nothing refers to but cycles, and return their types."""
    gc.collect()
    gc.unfreeze()
    found = cyclic_garbage()
    freeze()
    return found


class Cycle:
    def __init__(self) -> None:
        self.me = self


# ---- what is visited


def with_lists(count: int) -> MachineClient:
    client = MachineClient()
    for number in range(count):
        client.call(b"RPUSH", b"%d" % number, b"x" * 10_000)
    return client


def test_a_start_visits_nothing_and_sets_the_threshold_of_a_running_member() -> None:
    gc.collect(0)
    gc.set_threshold(700)  # Python's default, which tests/support/garbage.py has raised
    defer_garbage_collection()
    before = gc.get_stats()
    imported = [[] for _ in range(20_000)]
    Collector(freezes=True)
    assert gc.get_stats() == before
    assert not any(each is imported for each in gc.get_objects())
    assert gc.get_threshold()[0] == collector.YOUNG_OBJECTS_MAX


def test_a_snapshot_is_loaded_without_a_visit() -> None:
    slices = list(with_lists(500).machine.snapshot())
    machine = Collector(freezes=True).begin(RedisMachine())
    gc.set_threshold(100)
    visited = []

    def count(phase: str, _info: object) -> None:
        if phase == "start":
            visited.append(len(gc.get_objects()))

    gc.callbacks.append(count)
    try:
        machine.restore(iter(slices))
        gc.collect()
    finally:
        gc.callbacks.remove(count)
    assert len(visited) <= 3
    assert visited[-1] < 100


def test_survivors_are_frozen_and_garbage_is_not(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(collector, "INTERVAL_MS", 1)
    monkeypatch.setattr(collector, "FREEZE_MS", 0)
    event_loop = EventLoop(between_turns=Collector(freezes=True).collect_if_due)
    idle = SimpleNamespace(read_clock=lambda: 0, turn=lambda quiet: False, pause_ms=1, awaits_quiet=False)

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(event_loop.run, idle, trio.current_time)
            for _ in range(2):
                data, garbage = [b"element"], weakref.ref(Cycle())
                while any(each is data for each in gc.get_objects()):
                    await trio.lowlevel.checkpoint()
                assert garbage() is None
            nursery.cancel_scope.cancel()

    with contextlib.closing(event_loop):
        trio.run(main)


@pytest.mark.long
def test_the_cycles_of_an_incarnation_end_before_the_next_one() -> None:
    collecting = Collector(freezes=True)
    machine = collecting.begin(RedisMachine())
    holder = Cycle()
    holder.untracked = Push([machine])
    freeze()
    old = weakref.ref(machine)
    del machine, holder
    collecting.begin(RedisMachine())
    assert old() is None


def test_nothing_is_frozen_for_the_machine_of_a_user() -> None:
    slices = list(RedisMachine().snapshot())
    collecting = Collector(freezes=False)
    state = Cycle()
    collecting.begin(RedisMachine()).restore(iter(slices))
    collecting.collect_if_due()
    assert any(each is state for each in gc.get_objects())


# ---- what is freed

CYCLES = "local t = {} t.t = t local function f() return f, t end "
SCRIPTS = (
    "return 1",
    "return _G.KEYS",
    "return loadstring('return 1')()",
    "return coroutine.wrap(function() coroutine.yield(1) f() end)()",
    "for k, v in pairs(t) do error(t) end",
    "return redis.call('nothing', t)",
    "return cjson.encode(t)",
    "local function g() return f() end return select('#', g())",
    "wrong(",
)


@pytest.mark.long
def test_scripts_and_libraries_leave_no_cycles(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftkv.redis.scripting.host.SCRIPTS_MAX", 2)
    monkeypatch.setattr("raftkv.redis.scripting.libraries.LIBRARIES_MAX", 2)
    client = MachineClient()
    frozen_garbage()
    for script in SCRIPTS * 2:
        library = f"#!lua name=a\n{CYCLES} redis.register_function('f', function() f() {script} end)"
        for argv in (("EVAL", CYCLES + script, "0"), ("FUNCTION", "LOAD", "REPLACE", library), ("FCALL", "f", "0")):
            client.call(*map(str.encode, argv))
            freeze()
    assert not frozen_garbage()


@pytest.mark.long
def test_data_leaves_no_cycles() -> None:
    client = MachineClient()
    many = " ".join(map(str, range(10_000)))
    writes = [f"{name} {name} {many}" for name in ("RPUSH", "SADD", "ZADD", "HSET")]
    writes += ["HEXPIRE HSET 100 FIELDS 1 0", "XADD x * a b", "XGROUP CREATE x g 0", "XREADGROUP GROUP g c STREAMS x >"]
    writes += ["SCAN 0", "HSCAN HSET 0", "SMEMBERS SADD", "KEYS *", "SETBIT bits 99999999 1", "EXPIRE bits 100"]
    frozen_garbage()
    for end in (lambda: client.call(b"FLUSHALL"), lambda: client.machine.restore(iter([*client.machine.snapshot()]))):
        for line in writes:
            client.call(*line.encode().split())
            freeze()
        end()
        while client.machine.free_memory():
            pass
        assert not frozen_garbage()


class Members:
    """Three members, for a client in another thread."""

    def __init__(self, servers: list[Any], http_port: int, authority: CertificateAuthority) -> None:
        self.servers, self.http_port, self.tls = servers, http_port, authority.client_context()

    def freeze(self) -> None:
        trio.from_thread.run_sync(freeze)

    @contextlib.contextmanager
    def client(self, *lines: str, at: int = 0, tls: bool = False) -> Iterator[Client]:
        with Client(self.servers[at].port) as client:
            self.freeze()
            if tls:
                client.sock = self.tls.wrap_socket(client.sock, server_hostname="localhost")
            for line in lines:
                with contextlib.suppress(ReplyError):
                    client(*line.split())
                self.freeze()
            yield client

    def wait_for_clients(self, field: str, count: int, at: int = 0) -> None:
        with self.client(at=at) as client:
            wait_until(field, lambda: f"\n{field}:{count}\r" in client("INFO", "clients").decode())
        self.freeze()


SESSIONS = (
    ["PING"],
    ["SET a 1", "GET a", "GET a", "NOTHING", "INFO", "CLIENT LIST", "CONFIG SET maxmemory 0", "WAIT 1 0", "QUIT"],
    ["AUTH nobody wrong"],
    ["ACL SETUSER u on >p +@all ~a", "AUTH u p", "GET a", "GET a", "SORT a", "ACL DELUSER u"],
    ["SUBSCRIBE a", "PSUBSCRIBE a*"],
    ["PUBLISH a b", "MONITOR"],
    ["HELLO 3", "CLIENT TRACKING ON", "GET a"],
    ["HELLO 3", "CLIENT TRACKING ON BCAST PREFIX b"],
    ["WATCH a", "MULTI", "INCR a", "EXEC", "WATCH a", "MULTI", "INCR a"],
    ["BLPOP q 0.001", "XREAD BLOCK 1 STREAMS s $", "CLUSTER COUNTKEYSINSLOT 1", "RAFT.VERIFY"],
    ["RAFT.SESSION OPEN", "SET b 1", "SAVE", "SET b 2", "SAVE"],
    ["SETRANGE long 3000000 x", "GET long"],
)


def connections(members: Members) -> None:
    for lines in SESSIONS:
        for at, tls in ((0, False), (1, True)):
            with members.client(*lines, at=at, tls=tls):
                pass
    for line in ("BLPOP q r 0", "XREAD BLOCK 0 STREAMS s $"):
        with members.client() as client:
            client.send(*line.split())
            members.wait_for_clients("blocked_clients", 1)
        members.wait_for_clients("blocked_clients", 0)
    for said in (b"\x16", b"\x16\3\1\0\1x", b"*x\r\n", b"*2\r\n", b"GET long\r\n" * 5):
        with members.client() as client:
            client.sock.sendall(said)
            members.wait_for_clients("blocked_clients", 0)


def http(members: Members) -> None:
    def ask(method: str, path: str, token: str = "", **body: str) -> bytes:
        with contextlib.closing(HTTPConnection("127.0.0.1", members.http_port)) as connection:
            connection.connect()
            members.freeze()
            headers = {"Content-Type": "application/json", TOKEN_HEADER: token}
            connection.request(method, path, json.dumps(body), headers)
            answer = connection.getresponse().read()
            members.freeze()
            return answer

    token = json.loads(ask("POST", "/api/login"))["token"]
    for path in ("/", "/metrics", "/nothing", "/api/state"):
        ask("GET", path, token)
    ask("POST", "/api/login", user="nobody", password="wrong")
    ask("POST", "/api/logout", token)

    async def frozen_send(*args: Any) -> None:
        freeze()
        await _send(*args)

    with (
        mock.patch("raftkv.web.http_port._send", frozen_send),
        socket.create_connection(("127.0.0.1", members.http_port)) as sock,
    ):
        sock.sendall(b"\0\r\n\r\n")
        assert sock.recv(100).startswith(b"HTTP/1.1 400")
        members.freeze()


def reconnecting_members(members: Members) -> None:
    links = members.servers[0]._supervisor.member._links
    with members.client() as waiting:
        waiting.send("BLPOP", "q", 0)
        members.wait_for_clients("blocked_clients", 1)
        for peer in (2, 3, 2):
            old = wait_until("there is a link", partial(links.get, peer))
            members.freeze()
            trio.from_thread.run_sync(old.close, "test")
            wait_until("there is a new link", partial(links.get, peer))
        for number in (2, 1, 3):
            members.freeze()
            with members.client(f"RAFT.TRANSFER_LEADER {number}"):
                pass


def failing_archive(members: Members) -> None:
    fail, failed = BackupWriter._fail, []

    def frozen_fail(writer: BackupWriter, *args: Any, **options: Any) -> None:
        freeze()
        failed.append(writer)
        fail(writer, *args, **options)

    def lose_backup(writer: BackupWriter) -> None:
        raise FileNotFoundError

    with mock.patch.multiple(BackupWriter, _fail=frozen_fail, _look_for_backup=lose_backup):
        wait_until("archiving fails", lambda: failed)


def failing_peer_handshake(members: Members) -> None:
    shake_hands = TlsSocket.shake_hands

    def frozen_handshake(sock: TlsSocket) -> int:
        try:
            return shake_hands(sock)
        finally:
            members.freeze()

    with (
        mock.patch.object(TlsSocket, "shake_hands", frozen_handshake),
        socket.create_connection(("127.0.0.1", members.servers[0].peer_port)) as sock,
    ):
        sock.sendall(b"\x16\3\1\0\4none")
        while sock.recv(100):
            pass


@pytest.mark.long
@pytest.mark.parametrize("act", [connections, http, reconnecting_members, failing_archive, failing_peer_handshake])
def test_members_leave_no_cycles(tmp_path: Path, act: Callable[[Members], None]) -> None:
    authority, [http_port] = CertificateAuthority(tmp_path), free_ports(1)
    settings = {"tls.clients": "optional", "tls.cert_file": authority.member_file, "storage.fsync": "off"}
    settings |= {"tls.ca_cert_file": authority.ca_file, "storage.segment_bytes": 1 << 22, "tls.members": "required"}
    settings |= {"tls.member_names": "localhost"}
    settings |= {"tls.auth_clients": "no", "backup.directory": str(tmp_path / "b")}
    settings |= {"peer.secret_file": str(tmp_path / "secret")}
    if act is failing_archive:
        settings["backup.log_every"] = "100ms"
    (tmp_path / "secret").write_text("0123456789abcdef" * 4)
    (tmp_path / "secret").chmod(0o600)

    def count(members: Members) -> Counter[str]:
        with members.client("INFO"):  # the first one leaves a cache of importlib
            trio.from_thread.run_sync(frozen_garbage)
        act(members)
        for at in range(3):
            members.wait_for_clients("connected_clients", 1, at)
        return trio.from_thread.run_sync(frozen_garbage)

    async def main() -> Counter[str]:
        with raftkv.local_members(3) as addresses:
            async with contextlib.AsyncExitStack() as stack:
                servers = []
                for number in addresses:
                    own = settings | {"http.port": http_port if number == 1 else 0}
                    opened = raftkv.open_server(data=tmp_path / str(number), id=number, members=addresses, settings=own)
                    servers.append(await stack.enter_async_context(opened))
                await servers[0].await_leader()
                return await trio.to_thread.run_sync(count, Members(servers, http_port, authority))

    assert not trio.run(main)


@pytest.mark.slow
def test_a_thread_that_notices_its_cancellation_leaves_no_cycle() -> None:
    async def main() -> Counter[str]:
        limiter, scope = trio.CapacityLimiter(1), trio.CancelScope()

        def work() -> None:
            trio.from_thread.run_sync(scope.cancel)
            trio.from_thread.check_cancelled()

        cyclic_garbage()
        with scope:
            await in_thread(work, limiter=limiter, abandon_on_cancel=True)
        async with limiter:
            return cyclic_garbage()

    assert not trio.run(main)
