"""A real cluster for tests. Each member runs in a thread, so the test may be synchronous or use any event loop."""

import secrets
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, Self

from raftkv.addresses import split_address
from raftkv.client.sync import SyncClient, connect_sync
from raftkv.client.trio_thread import TrioThread, blocking_on
from raftkv.errors import NoLeaderFound, ServerStopped
from raftkv.machine.interface import StateMachine
from raftkv.redis.extensions.extension import Extension
from raftkv.server.embed import THREAD_NAME, local_members, open_server
from raftkv.server.handle import EmbeddedServer, stopped_error

WAIT_S_MAX: Final = 60
POLL_S: Final = 0.01
SETTINGS: Final = {"storage.fsync": "off", "storage.segment_bytes": 1 << 20}


class EmbeddedCluster:
    """Members in this process, with real sockets and logs in a temporary directory. A `with` block starts them, waits
    for a leader, and removes everything at its end. It raises the error of a member that has failed.

    machine, extensions, settings: as for `raftkv.open_server`, but the machine cannot be an instance.
    size: the number of members. Their IDs start at 1.
    """

    addresses: list[str]
    """The members' client addresses, in the order of their IDs. A restarted member keeps its address."""

    client: SyncClient
    """A client with `exactly_once`, so its writes survive a failover."""

    def __init__(
        self,
        machine: str | Callable[[], StateMachine] = "redis",
        *,
        extensions: Sequence[Extension | str] = (),
        size: int = 3,
        settings: Mapping[str, Any] | None = None,
    ) -> None:
        if isinstance(machine, StateMachine):
            raise TypeError("each member needs its own machine: pass the class, or a function that makes an instance")
        if size < 1:
            raise ValueError(f"size must be at least 1, not {size}")
        self._machine = machine
        self._extensions = extensions
        self._size = size
        self._settings = SETTINGS | dict(settings or {})
        self._running: dict[int, tuple[EmbeddedServer, ExitStack]] = {}
        self._peers: dict[int, str] = {}

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self._directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftkv-")))
            self._secret_file = self._directory / "secret"
            self._secret_file.touch(0o600)
            self._secret_file.write_text(secrets.token_hex())
            self.addresses = list(stack.enter_context(local_members(self._size)).values())
            self._peers = stack.enter_context(local_members(self._size))
            stack.callback(self._peers.clear)
            for member in self._peers:
                stack.callback(self.kill, member)
                self.start(member)
            self.leader()
            password = self._settings.get("client.requirepass")
            client = connect_sync(self.addresses, password=password, exactly_once=True, retry_for_ms=WAIT_S_MAX * 1000)
            self.client = stack.enter_context(client)
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def leader(self) -> int:
        """Wait until all running members follow one of them, and return its ID. Raises `NoLeaderFound` after a minute,
        or at once if no majority is running."""
        if 2 * len(self._running) <= self._size:
            raise NoLeaderFound(f"only {len(self._running)} of {self._size} members are running")
        give_up_s = time.monotonic() + WAIT_S_MAX
        while time.monotonic() < give_up_s:
            leader, *rivals = {server.leader() for server, _ in self._running.values()}
            if leader in self._running and not rivals:
                return leader
            time.sleep(POLL_S)
        raise NoLeaderFound(f"the members have not agreed on a leader for {WAIT_S_MAX} s: see the logger 'raftkv'")

    def kill(self, member: int) -> None:
        """Stop a member without a leadership transfer, and drop its connections. Does nothing if it is stopped."""
        self._check(member)
        if member in self._running:
            _, cleanup = self._running.pop(member)
            cleanup.close()

    def start(self, member: int) -> None:
        """Restart a killed member from its data directory. Does nothing if it is running."""
        self._check(member)
        if member in self._running:
            return
        opening = open_server(
            self._machine,
            extensions=self._extensions,
            data=self._directory / f"node{member}",
            id=member,
            port=split_address(self.addresses[member - 1])[1],
            members=self._peers,
            settings={"peer.secret_file": str(self._secret_file)} | self._settings,
        )
        thread = TrioThread(opening, THREAD_NAME, stopped_error)
        cleanup = ExitStack()
        server = cleanup.enter_context(blocking_on(thread))
        cleanup.callback(thread.cancel)
        self._running[member] = server, cleanup

    def _check(self, member: int) -> None:
        if not self._peers:
            raise ServerStopped("the cluster runs only inside its `with` block")
        if member not in self._peers:
            raise ValueError(f"there is no member {member!r}: the IDs are 1 to {self._size}")
