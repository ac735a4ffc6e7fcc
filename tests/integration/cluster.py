"""Real members for tests. Each one is a process of its own, on free ports of this machine.

`Cluster` starts, kills, pauses and restarts members, and knows which one leads. `Partitions` can cut the links between
chosen members, without the rights of root. It puts a proxy in front of each peer port. The proxy reads the number of
the calling member from its first frame, and then passes or drops the bytes of this pair of members. It can
also delay them.
"""

import contextlib
import os
import selectors
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Self

import hiredis

from raftkv.wire.peer import FrameParser, Knock
from tests.support import internal_errors
from tests.support.forked import ForkedProcess, can_fork
from tests.support.ports import free_ports as free_ports
from tests.support.waiting import TIMEOUT_S
from tests.support.waiting import wait_until as wait_until

PYTHONS = os.environ.get("TEST_PYTHONS", sys.executable).split(":")
"""The members use these in turn. Each must have what raftkv needs."""

RELEASE_PYTHON = os.environ.get("TEST_RELEASE_PYTHON")
"""If set, members and players with the code of another checkout use this Python. It must have what that code needs."""


class ReplyError(Exception):
    """An error reply."""


class Client:
    """A small RESP client: one socket, one command at a time. An error reply is raised as an exception."""

    def __init__(self, port: int, timeout_s: float = 15.0, host: str = "127.0.0.1") -> None:
        self.sock = socket.create_connection((host, port), timeout=timeout_s)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = hiredis.Reader(replyError=ReplyError)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.sock.close()

    def send(self, *argv: object) -> None:
        self.send_all([argv])

    def send_all(self, commands: Iterable[Sequence[object]]) -> None:
        """Send a pipeline. Call `receive` for each of its replies."""
        packed: list[bytes] = []
        for argv in commands:
            args: tuple[Any, ...] = tuple([str(a) if isinstance(a, int) else a for a in argv])
            packed.append(hiredis.pack_command(args))
        self.sock.sendall(b"".join(packed))

    def receive(self) -> Any:
        while True:
            reply = self.reader.gets()
            if reply is not False:
                if isinstance(reply, ReplyError):
                    raise reply
                return reply
            data = self.sock.recv(65536)
            if not data:
                raise ConnectionError("closed by the server")
            self.reader.feed(data)

    def __call__(self, *argv: object) -> Any:
        self.send(*argv)
        return self.receive()

    def status(self) -> dict[str, Any]:
        flat = self("RAFT.STATUS")
        pairs = zip(flat[::2], flat[1::2], strict=True)
        return {name.decode(): value.decode() if isinstance(value, bytes) else value for name, value in pairs}


class Member:
    def __init__(self, member_id: int, port: int, peer_port: int, directory: Path, argv: list[str]) -> None:
        self.id = member_id
        self.port = port
        self.peer_port = peer_port
        self.directory = directory
        self.log = directory / "log.txt"
        self.data = directory / "data"
        self._argv = [
            *(PYTHONS[member_id % len(PYTHONS)], "-m", "raftkv", "serve", "--id", str(member_id), "--port", str(port)),
            *("--peer-port", str(peer_port), "--data", str(self.data), "--log-format", "plain", *argv),
        ]
        self.process: subprocess.Popen[bytes] | ForkedProcess | None = None
        self.env: dict[str, str] = {}
        """Additional environment variables of the process."""

        self.checkout: Path | None = None
        """A directory with another version of raftkv, which the next start uses."""

    def start(self, *more: str) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        with self.log.open("ab") as log:
            if self.checkout is None:
                internal_errors.watch(self.log)
            else:
                internal_errors.unwatch(self.log)  # the bugs of an old release cannot be fixed
            # The members must not see settings of the person who runs the tests.
            env = {name: value for name, value in os.environ.items() if not name.startswith("RAFTKV_")}
            # Each member reserves the space of whole segments. With the default size, the tests would take 25 GB.
            env |= {"RAFTKV_STORAGE_SEGMENT_BYTES": "4194304"} | self.env
            argv = [*self._argv, *more]
            if self.checkout is not None and RELEASE_PYTHON:
                argv[0] = RELEASE_PYTHON
                env["PYTHONPATH"] = str(Path(__file__).parents[2])  # for the extensions in tests/
            if argv[:2] == [sys.executable, "-m"] and can_fork(env):
                self.process = ForkedProcess(argv[2:], log, env, self.id, self.checkout)
            else:
                self.process = subprocess.Popen(
                    argv, stdout=log, stderr=log, env=env, cwd=self.checkout, start_new_session=True
                )

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    def kill(self) -> None:
        """Kill the process without a warning, as a power cut would."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            internal_errors.unwatch(self.log)

    def pause(self) -> None:
        os.kill(self.pid, signal.SIGSTOP)

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)

    def terminate(self) -> int:
        """Ask the member to stop. Returns its exit code."""
        assert self.process is not None
        self.process.terminate()
        return self.process.wait(timeout=60)

    def wait_exit(self, timeout_s: float = 15) -> int:
        assert self.process is not None
        return self.process.wait(timeout=timeout_s)

    def client(self, timeout_s: float = 15.0) -> Client:
        return Client(self.port, timeout_s)

    def status(self) -> dict[str, Any] | None:
        """Return the reply to RAFT.STATUS, or None if the member does not answer."""
        try:
            with self.client() as client:
                return client.status()
        except OSError, ReplyError:
            return None

    def has_begun(self) -> bool:
        """Return whether clients can connect. Also true if the process has ended."""
        with contextlib.suppress(OSError), self.client():
            return True
        return self.process is None or self.process.poll() is not None

    def is_ready(self) -> bool:
        """Ask the health check. `env` must have RAFTKV_HTTP_PORT."""
        connection = HTTPConnection("127.0.0.1", int(self.env["RAFTKV_HTTP_PORT"]), timeout=TIMEOUT_S)
        with contextlib.suppress(OSError), contextlib.closing(connection):
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
        return False

    def log_text(self) -> str:
        return self.log.read_text("utf-8", "replace") if self.log.exists() else ""


class Cluster:
    """A cluster of `count` members with their data in `directory`. With `partitions`, the links between members can be
    cut."""

    def __init__(self, directory: Path, count: int = 3, *argv: str, partitions: bool = False) -> None:
        ports = free_ports(3 * count)
        clients, peers, proxies = ports[:count], ports[count : 2 * count], ports[2 * count :]
        seen = proxies if partitions else peers
        ids = range(1, count + 1)
        table = ",".join(f"{i}=127.0.0.1:{port}" for i, port in zip(ids, seen, strict=True))
        self.members: dict[int, Member] = {}
        for i, port, peer_port, seen_port in zip(ids, clients, peers, seen, strict=True):
            more = ["--members", table, *argv]
            if partitions:
                more += ["--peer-advertise", f"127.0.0.1:{seen_port}"]
            self.members[i] = Member(i, port, peer_port, directory / f"member{i}", more)
        self.partitions = (
            Partitions(dict(zip(ids, zip(proxies, peers, strict=True), strict=True))) if partitions else None
        )

    def __enter__(self) -> Self:
        """Start all members, and wait until clients can connect to each. (A majority can elect a leader before the last
        member is ready, and tests talk to any member.)"""
        with contextlib.ExitStack() as stack:
            stack.push(self.__exit__)
            for member in self:
                member.start()
            for member in self:
                wait_until(f"member {member.id} begins", member.has_begun)
            stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        for member in self.members.values():
            if member.process is not None and member.process.poll() is None:
                with contextlib.suppress(ProcessLookupError):
                    member.resume()
                member.kill()
        if self.partitions is not None:
            self.partitions.close()

    def __iter__(self) -> Iterator[Member]:
        return iter(self.members.values())

    def find_leader(self, among: list[Member] | None = None) -> Member | None:
        """Return the member that leads now, if all others that answer follow it and they are a majority. If all members
        answer, they must also have agreed on the newest version of the machine: until then, some commands are refused.

        among: whom to ask. By default, all members."""
        asked = among or list(self.members.values())
        views = [status for member in asked if (status := member.status()) is not None]
        leaders = [view for view in views if view["role"] == "leader"]
        if not leaders:
            return None
        newest = max(leaders, key=lambda view: view["term"])
        all_follow = all((view["leader"], view["term"]) == (newest["id"], newest["term"]) for view in views)
        is_old = newest["machine_version_effective"] < min(view["machine_version"] for view in views)
        if "groups" in newest or any(view.get("holds_upgrade") for view in views):  # an upgrade may stay pending
            is_old = is_old and newest["machine_version_effective"] == 1
        if not all_follow or len(views) <= len(asked) // 2 or (is_old and len(views) == len(self.members)):
            return None
        return self.members[newest["id"]]

    def wait_leader(self, among: list[Member] | None = None) -> Member:
        return wait_until("there is a leader", lambda: self.find_leader(among))

    def wait_linked(self, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until all members answer, and each one is connected to all others. A member that has just started may
        need a moment."""

        def linked() -> bool:
            views = [member.status() for member in self]
            return all(view is not None and all(_is_connected(peer) for peer in view["peers"]) for view in views)

        wait_until("all members are connected to each other", linked, timeout_s)

    def wait_equal(self) -> None:
        """Wait until all members have applied all entries. The newest entry of each log counts, too: right after an
        election, a member may have acknowledged entries that it does not know to be committed."""

        def equal() -> bool:
            views = [member.status() for member in self]
            indexes = {view[name] for view in views if view for name in ("applied", "last")}
            return None not in views and len(indexes) == 1

        wait_until("all members have applied all entries", equal)


def _is_connected(peer: list[Any]) -> bool:
    """`peer` describes one other member, as RAFT.STATUS does: names and values in turns."""
    return bool(peer[peer.index(b"connected") + 1])


class Partitions:
    """Proxies in front of the peer ports. `ports`: member -> (port that others connect to, port on which the member
    listens)."""

    def __init__(self, ports: dict[int, tuple[int, int]]) -> None:
        self.trip_ms = 0.0
        """How much longer a round trip between members takes, at least."""

        self.late_ms: dict[tuple[int, int], float] = {}
        """(sender, receiver) -> how much longer this direction takes than that."""

        self.observe: Callable[[int, int, Any], None] | None = None
        """Gets sender, receiver and each frame, just before it is passed on. Set it before the members start."""

        self._ports = ports
        self._cut: set[tuple[int, int]] = set()
        self._lock = threading.Lock()
        self._flows: list[tuple[int, int, socket.socket, socket.socket]] = []
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._listen, args=(i,), daemon=True) for i in ports]
        for thread in self._threads:
            thread.start()

    def split(self, *groups: list[int]) -> None:
        """Cut all links between different groups. Members of the same group can still reach each other."""
        side = {member: number for number, group in enumerate(groups) for member in group}
        with self._lock:
            self._cut = {(a, b) for a in side for b in side if side[a] != side[b]}
            for dialler, listener, *sockets in self._flows:
                if (dialler, listener) in self._cut:
                    for sock in sockets:
                        with contextlib.suppress(OSError):
                            sock.shutdown(socket.SHUT_RDWR)

    def heal(self) -> None:
        with self._lock:
            self._cut = set()

    def close(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join(timeout=5)

    def _listen(self, member_id: int) -> None:
        proxy_port, _ = self._ports[member_id]
        with socket.create_server(("127.0.0.1", proxy_port)) as server:
            server.settimeout(0.05)
            while not self._stop.is_set():
                with contextlib.suppress(TimeoutError):
                    incoming, _ = server.accept()
                    threading.Thread(target=self._serve, args=(member_id, incoming), daemon=True).start()

    def _serve(self, listener: int, incoming: socket.socket) -> None:
        with incoming, contextlib.suppress(OSError):
            parser = FrameParser()
            first = b""
            frames: list[Any] = []
            while not frames:
                data = incoming.recv(65536)
                if not data:
                    return
                first += data
                frames = list(parser.feed(data))
            assert isinstance(frames[0], Knock)
            dialler = frames[0].member_id
            with self._lock:
                if (dialler, listener) in self._cut:
                    return
                outgoing = socket.create_connection(("127.0.0.1", self._ports[listener][1]))
                self._flows.append((dialler, listener, incoming, outgoing))
            for sock in (incoming, outgoing):  # otherwise, the kernel holds short messages back for 40 ms
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with outgoing:
                self._pump({incoming: dialler, outgoing: listener}, first)

    def _pump(self, members: dict[socket.socket, int], first: bytes) -> None:
        """`members`: the incoming and the outgoing socket -> the member at its end. `first` has come in already."""
        incoming, outgoing = members
        parsers = {incoming: FrameParser(), outgoing: FrameParser()}
        delayed = {incoming: deque([(0.0, outgoing, first)]), outgoing: deque()}
        with selectors.DefaultSelector() as selector:
            selector.register(incoming, selectors.EVENT_READ, outgoing)
            selector.register(outgoing, selectors.EVENT_READ, incoming)
            while not self._stop.is_set():
                for source, queue in delayed.items():
                    while queue and queue[0][0] <= time.monotonic():
                        _, target, data = queue.popleft()
                        if not data:
                            return
                        for frame in parsers[source].feed(data) if self.observe else ():
                            self.observe(members[source], members[target], frame)
                        target.sendall(data)
                waits_s = (queue[0][0] - time.monotonic() for queue in delayed.values() if queue)
                for key, _ in selector.select(timeout=min(waits_s, default=0.1)):
                    data = key.fileobj.recv(262144)  # type: ignore[union-attr]
                    delay_ms = self.trip_ms / 2 + self.late_ms.get((members[key.fileobj], members[key.data]), 0)
                    delayed[key.fileobj].append((time.monotonic() + delay_ms / 1000, key.data, data))
                    if not data:
                        selector.unregister(key.fileobj)
