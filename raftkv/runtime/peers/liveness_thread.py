"""The liveness thread: tells the other members that this one is alive, even while its event loop is busy.

A command that takes two seconds stops the event loop for two seconds, and heartbeats with it. The other members would
think that this one has failed. So this thread has a second, small connection to each linked member. No large message is
ever in front of a liveness heartbeat there. In every heartbeat interval the member sends a `LivenessHeartbeat` on each
connection, and notes which members have sent one. The event loop reads these notes before it decides that a member is
silent (`Driver`).

CPython lets this thread run between two bytecodes of the event loop. Only a single long call in C stops both. A
leader that expects one announces a pause first (`replica/outcomes/executing.py`).

If the other machine does not even confirm that it has received the liveness heartbeats, the kernel ends the connection
after `KEEPALIVE_S`. Then the event loop closes the link to that member, too. The link cannot tell by itself: the kernel
does not distinguish a dead machine from a busy member that reads nothing.

The thread stops sending when the event loop has not run for `raft.stall_ms_max`: a member that hangs must be replaced.
One that makes progress in a script does not hang. In a blocked file call, the limit is one second, because another
member's disk may work.
"""

import errno
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from queue import Empty, SimpleQueue
from typing import Final

import msgspec

from raftkv.errors import ProtocolError
from raftkv.net.tls import TlsSocket
from raftkv.runtime import clock as clock
from raftkv.runtime.disk.file_call_watch import FileCallWatch
from raftkv.settings import RaftSection
from raftkv.wire.peer import FrameParser, LivenessHeartbeat, encode_frame

FRAME_BYTES_MAX: Final = 64
RECEIVE_BYTES: Final = 64 * 1024

LATE_INTERVALS: Final = 2.2
"""After so many heartbeat intervals without a pass of the event loop, the thread sends the liveness heartbeats. With a
little more than 2, the thread of an idle member wakes up only after every second heartbeat."""

_UNREACHABLE: Final = frozenset({errno.ETIMEDOUT, errno.EHOSTUNREACH, errno.ENETUNREACH})
"""Why the kernel ends a connection to a machine that does not answer."""


class HeardLiveness(msgspec.Struct, frozen=True, gc=False):
    """The newest liveness heartbeat of another member. `instance` is different for each start of its process."""

    peer_id: int
    instance: int
    term: int
    leads: bool
    heard_ms: int
    may_pause: bool = False


class _Connection:
    def __init__(self, peer_id: int, instance: int, sock: socket.socket | TlsSocket) -> None:
        self.peer_id = peer_id
        self.instance = instance
        self.heard: HeardLiveness | None = None
        self.sock = sock
        self._parser = FrameParser(FRAME_BYTES_MAX)

    def receive(self, now_ms: int) -> None:
        """Note the newest liveness heartbeat. Raises OSError or ProtocolError when the connection is broken."""
        try:
            data = self.sock.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return
        if not data:
            raise ConnectionResetError("closed by the other member")
        for message in self._parser.feed(data):
            if type(message) is not LivenessHeartbeat:
                raise ProtocolError("only liveness heartbeats belong here")
            self.heard = HeardLiveness(
                self.peer_id, self.instance, message.term, message.leads, now_ms, message.may_pause
            )

    def send(self, frame: bytes) -> None:
        """Send a liveness heartbeat. It is left out if the other member reads nothing at the moment."""
        try:
            sent = self.sock.send(frame)
        except BlockingIOError:
            return
        if sent < len(frame):
            raise ConnectionResetError("half a liveness heartbeat was sent")


class LivenessThread:
    """Sends and receives liveness heartbeats.

    `make_liveness` returns the next liveness heartbeat, `turned_ms` the time when the event loop last ran.
    `FileCallWatch` explains `on_blocked`.

    The thread starts with the first connection: a member without others needs none. Usually the event loop itself calls
    `beat`, and the thread does so only when the event loop is late. The reason is the interpreter lock: when a second
    thread made all these system calls, the throughput was 7 % lower.
    """

    def __init__(
        self,
        settings: RaftSection,
        make_liveness: Callable[[], LivenessHeartbeat],
        turned_ms: Callable[[], int],
        on_blocked: Callable[[str], None] = lambda _call: None,
    ) -> None:
        self.heard: tuple[HeardLiveness, ...] = ()
        """The newest liveness heartbeat of each connected member. Each change makes a new tuple, because another thread
        reads it."""

        self._interval_ms = settings.heartbeat_interval_ms
        self._stall_ms_max = settings.stall_ms_max
        self._make_liveness = make_liveness
        self._turned_ms = turned_ms
        self._file_calls = FileCallWatch(on_blocked)
        self._due_ms = 0
        self._is_excused = False
        self._progress_ms = 0
        self._connections: dict[int, _Connection] = {}
        self._unreachable: list[tuple[int, int]] = []
        self._guard = threading.Lock()
        """Held while connections are used or changed."""

        self._stopping: SimpleQueue[None] = SimpleQueue()
        self._thread: threading.Thread | None = None

    def has(self, peer_id: int) -> bool:
        """Return whether there is a connection to this member."""
        return peer_id in self._connections

    def add(self, peer_id: int, instance: int, sock: socket.socket | TlsSocket) -> None:
        """Use a connection whose handshake is done. It replaces an older one to the same member."""
        with self._guard:
            self._drop(peer_id)
            self._connections[peer_id] = _Connection(peer_id, instance, sock)
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="liveness", daemon=True)
            self._thread.start()

    def forget(self, peer_id: int) -> None:
        """Close the connection to a member. Its failure must not end a link that takes another route."""
        with self._guard:
            self._drop(peer_id)
            self._unreachable = [each for each in self._unreachable if each[0] != peer_id]

    def stop(self) -> None:
        """End the thread and close its connections."""
        if self._thread is not None:
            self._stopping.put(None)
            self._thread.join()
        for peer_id in list(self._connections):
            self._drop(peer_id)

    @contextmanager
    def excused(self) -> Iterator[None]:
        """Go on sending while the body runs, however long the event loop stands still."""
        self._is_excused = True
        try:
            yield
        finally:
            self._is_excused = False

    def note_progress(self, now_ms: int) -> None:
        self._progress_ms = now_ms

    def beat(self, now_ms: int) -> None:
        """If a heartbeat interval has passed, send a liveness heartbeat to each member and note which ones have sent
        theirs."""
        if now_ms >= self._due_ms:
            self.beat_at_once(now_ms)

    def beat_at_once(self, now_ms: int) -> None:
        self._due_ms = now_ms + self._interval_ms
        is_late = now_ms - max(self._turned_ms(), self._progress_ms) > self._stall_ms_max
        is_stalled = (is_late or self._file_calls.is_blocked) and not self._is_excused
        frame = b"" if is_stalled else encode_frame(self._make_liveness())
        with self._guard:
            for connection in list(self._connections.values()):
                try:
                    connection.receive(now_ms)
                    if frame:
                        connection.send(frame)
                except (OSError, ProtocolError) as error:
                    if isinstance(error, OSError) and error.errno in _UNREACHABLE:
                        self._unreachable.append((connection.peer_id, connection.instance))
                    self._drop(connection.peer_id)
            self.heard = tuple(each.heard for each in self._connections.values() if each.heard is not None)

    def take_unreachable(self) -> list[tuple[int, int]]:
        """The ids and instances of members whose machines have stopped answering since the last call."""
        with self._guard:
            taken, self._unreachable = self._unreachable, []
        return taken

    def _run(self) -> None:
        pause_ms = self._interval_ms
        while True:
            try:
                return self._stopping.get(timeout=pause_ms / 1000)
            except Empty:
                now_ms = clock.now_ms()
                pause_ms = self._turned_ms() + int(LATE_INTERVALS * self._interval_ms) - now_ms
                if pause_ms <= 0:
                    self._file_calls.look(now_ms)
                    self.beat(now_ms)
                    pause_ms = self._interval_ms
                else:
                    self._file_calls.reset()

    def _drop(self, peer_id: int) -> None:
        old = self._connections.pop(peer_id, None)
        if old is not None:
            old.sock.close()
