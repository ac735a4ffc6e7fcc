"""Links: the connections between members after their handshake, one for each pair of members.

A link only carries frames. A slow or dead member never delays anybody. Data that a socket does not take is kept, up to
`queue_bytes_max`. Above that, messages of Raft are dropped, because Raft sends them again; any other message closes the
link, so that no forwarded command is silently lost. A malformed frame closes its link, and nothing else.

The event loop owns the links. Only `send_promises` is called by another thread, the disk thread.

Most messages are for the Raft group. Another part of the member can have messages of its own: see `LinkUser`.
"""

import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Protocol

import trio

from raftkv.errors import ProtocolError
from raftkv.net.event_loop import EVENTS, EventLoop, Traffic, Transport
from raftkv.net.tls import TlsSocket
from raftkv.raft.messages import RaftMessage
from raftkv.runtime.clock import now_ms
from raftkv.runtime.disk.disk_thread import Promises
from raftkv.wire.peer import LONG_BYTES, PROTOCOL_VERSION, FrameParser, PeerMessage, encode_frame, encode_pieces

RECEIVE_BYTES = 256 * 1024
STOPPING = "stopping"
"""Why this member closes its links when it stops. Nobody needs a warning of that."""

_RAFT_MESSAGES = RaftMessage.__args__


class LinkUser(Protocol):
    """A part of the member, beside the Raft group, that has messages of its own."""

    receives: frozenset[type]
    """The types of the messages that `on_message` gets."""

    def on_link_up(self, peer_id: int) -> None: ...

    def on_link_down(self, peer_id: int) -> None: ...

    def on_message(self, peer_id: int, message: Any) -> None:
        """Handle a message from another member.

        Raises ProtocolError for a message that no member of this version sends. That closes the link.
        """


class Link(Transport):
    __slots__ = (
        "_guard",
        "_has_more",
        "_links",
        "_on_message",
        "_parser",
        "foreign_group",
        "gone",
        "heard_ms",
        "instance",
        "is_abandoned",
        "outgoing",
        "peer_id",
        "protocol",
        "relay",
    )

    def __init__(
        self, links: Links, sock: socket.socket | TlsSocket, peer_id: int, instance: int, foreign_group: int = 0
    ) -> None:
        """`foreign_group`: the group of the other member, if it is not this one's."""
        super().__init__(links.event_loop, sock, links.traffic)
        self.peer_id = peer_id
        self.instance = instance
        self.foreign_group = foreign_group
        self.protocol = PROTOCOL_VERSION
        self.relay = 0
        """The member that relays this link (`relay.py`). 0: it is direct."""

        self._on_message = links.on_foreign_message if foreign_group else links.on_message
        self.heard_ms = now_ms()
        self.is_abandoned = False
        """Whether the link has been silent for so long that a new process of its member may connect (`silence.py`)."""

        self.gone = trio.Event()
        self._links = links
        self._guard = threading.RLock()
        """Held while something is sent, so that no frame of the disk thread gets into the middle of another one."""

        self._parser = FrameParser(links.frame_bytes_max)
        self._has_more = False
        """Whether the event loop is about to call `resume`."""

        self.outgoing: list[bytes] = []
        """The frames that `send_outgoing` sends, in pieces (`wire/peer.py`)."""

    def on_readable(self) -> None:
        """Receive what has arrived, but only one buffer of it. Otherwise a member that sends faster than this one can
        read would keep the event loop for ever."""
        try:
            count = self.sock.recv_into(self._links.buffer)
        except BlockingIOError:
            return None
        except OSError as error:
            return self.close(f"receive failed: {error.strerror}")
        if not count:
            return self.close("closed by the other member")
        self.heard_ms = self.event_loop.pass_ms
        self.traffic.received_bytes += count
        try:
            receiver_of, for_group = self._links.receivers.get, self._on_message
            for message in self._parser.feed(bytes(self._links.view[:count])):
                receiver_of(type(message), for_group)(self.peer_id, message)
            if self._parser.failed:
                self._parser.feed(b"")  # raises with the reason, which came after the good messages
        except ProtocolError as error:
            return self.close(f"bad frame: {error}")
        if (count == RECEIVE_BYTES or self.ending) and not self._has_more:
            self._has_more = True
            self.event_loop.call_soon(self)
        return None

    def resume(self) -> None:
        self._has_more = False
        if not self.closed:
            self.on_readable()

    def send_outgoing(self) -> None:
        pieces, self.outgoing = self.outgoing, []
        if len(pieces) == 1:
            self.send(pieces[0])
        elif max(map(len, pieces)) < LONG_BYTES:
            self.send(b"".join(pieces))
        else:
            with self._guard:
                for piece in pieces:
                    self.send(piece)

    def send(self, data: bytes) -> None:
        with self._guard:
            if self._out:
                self.flush()  # the socket may have reported its room before the disk thread kept something
            Transport.send(self, data)  # hot: `super()` creates an object

    def flush(self) -> None:
        with self._guard:
            super().flush()

    def close(self, reason: str) -> None:
        with self._guard:
            super().close(reason)

    def send_promise(self, frame: bytes) -> bool:
        """Send a short frame from the disk thread. Returns False if only the event loop can send it: bytes wait before
        it, the connection is broken, or it is encrypted. OpenSSL must not be used by two threads."""
        return not isinstance(self.sock, TlsSocket) and self.try_send(frame)

    def try_send(self, frame: bytes) -> bool:
        """Send a short frame, unless bytes wait before it or the connection is broken. Never closes the link."""
        with self._guard:
            if self.closed or self.has_kept:
                return False
            try:
                sent = self.send_some(frame)
            except OSError:
                return False
            self.traffic.sent_bytes += sent
            if sent < len(frame):
                self.keep(memoryview(frame)[sent:])
            return True

    def on_closed(self, reason: str) -> None:
        self.gone.set()
        self._links.on_gone(self, reason)


class Links:
    """All links of this member.

    on_up, on_down, on_message: methods of the replica. `on_message` raises ProtocolError for a message that no member
        of this version sends; that closes the link.
    on_foreign_up, on_foreign_message: the same for members of other groups (`Groups`).
    """

    def __init__(
        self,
        event_loop: EventLoop,
        *,
        on_up: Callable[[int, int, int], None],
        on_down: Callable[[int], None],
        on_message: Callable[[int, PeerMessage], None],
        on_foreign_up: Callable[[int, int, int, int], None],
        on_foreign_message: Callable[[int, PeerMessage], None],
        frame_bytes_max: int,
        queue_bytes_max: int,
        log: Any,
    ) -> None:
        self.event_loop = event_loop
        self.on_message, self.on_foreign_message = on_message, on_foreign_message
        self.receivers: dict[type, Callable[[int, Any], None]] = {}
        """Type of a message -> who gets it, if that is not `on_message`."""

        self.frame_bytes_max = frame_bytes_max
        self.queue_bytes_max = queue_bytes_max
        self.buffer = bytearray(RECEIVE_BYTES)
        self.view = memoryview(self.buffer)
        self.client_addresses: dict[int, str] = {}
        """Member id -> where its clients connect, as of its newest handshake."""

        self.lost_heard_ms: dict[int, int] = {}
        """Member id -> `heard_ms` of its last link that has closed."""

        self.traffic = Traffic()
        self._on_up, self._on_foreign_up = on_up, on_foreign_up
        self._on_down = on_down
        self._log = log
        self._links: dict[int, Link] = {}
        self._users: list[LinkUser] = []

    def add_user(self, user: LinkUser) -> None:
        """Call this before there are links."""
        self._users.append(user)
        self.receivers.update(dict.fromkeys(user.receives, user.on_message))

    def get(self, peer_id: int) -> Link | None:
        return self._links.get(peer_id)

    def relay_of(self, peer_id: int) -> int | None:
        """Return the member that relays the link to `peer_id`. None: the link is direct, or there is none."""
        link = self._links.get(peer_id)
        return link.relay if link is not None and link.relay else None

    def __iter__(self) -> Iterator[Link]:
        return iter(self._links.values())

    def add(
        self,
        sock: socket.socket | TlsSocket,
        peer_id: int,
        instance: int,
        client_address: str,
        machine_version: int = 1,
        protocol: int = PROTOCOL_VERSION,
        foreign_group: int = 0,
        relay: int = 0,
    ) -> Link:
        """Take over a connection after its handshake. An older link to the same member is closed first."""
        old = self._links.get(peer_id)
        if old is not None:
            old.close("replaced by a newer connection")
        link = Link(self, sock, peer_id, instance, foreign_group)
        link.protocol, link.relay = protocol, relay
        self._links[peer_id] = link
        self.client_addresses[peer_id] = client_address
        self.event_loop.add(link.fd, link, EVENTS)
        self.event_loop.call_soon(link)  # with TLS, its first messages may have come with the handshake
        self._log.info("peer_connected", peer=peer_id)
        if relay:
            self._log.warning("link_relayed", peer=peer_id, relay=relay)
        if foreign_group:
            self._on_foreign_up(peer_id, foreign_group, machine_version, protocol)
        else:
            self._on_up(peer_id, machine_version, protocol)
        for user in self._users:
            user.on_link_up(peer_id)
        return link

    def on_gone(self, link: Link, reason: str) -> None:
        if self._links.get(link.peer_id) is link:
            del self._links[link.peer_id]
            self.lost_heard_ms[link.peer_id] = link.heard_ms
            say = self._log.info if reason == STOPPING else self._log.warning
            say("peer_disconnected", peer=link.peer_id, reason=reason)
            self._on_down(link.peer_id)
            for user in self._users:
                user.on_link_down(link.peer_id)

    def send_all(self, sends: Sequence[tuple[int, PeerMessage]]) -> None:
        """Send the messages of a turn. Each is encoded once, however many members get it, and each member costs one
        system call."""
        links = self._links
        encoded: PeerMessage | None = None
        pieces: list[bytes] = []
        touched: list[Link] = []
        for peer_id, message in sends:
            link = links.get(peer_id)
            if link is None:
                continue
            if message is not encoded:
                try:
                    encoded, pieces = message, encode_pieces(message)
                except (OverflowError, TypeError, ValueError) as error:
                    link.close(f"a message to it cannot be encoded: {error}")
                    continue
            if link.out_bytes > self.queue_bytes_max:
                if not isinstance(message, _RAFT_MESSAGES):
                    link.close("too much is waiting to be sent")
                continue
            if not link.outgoing:
                touched.append(link)
            link.outgoing += pieces
        for link in touched:
            link.send_outgoing()

    def send_during_entry(self, sends: Sequence[tuple[int, RaftMessage]]) -> None:
        """Send short messages that may be lost. No link is closed, because the replica is applying an entry."""
        for peer_id, message in sends:
            if (link := self._links.get(peer_id)) is not None:
                link.try_send(encode_frame(message))

    def send_promises(self, promises: Promises) -> Promises:
        """Send messages from the disk thread. Returns those that only the event loop can send."""
        unsent = []
        for peer_id, message in promises:
            link = self._links.get(peer_id)
            try:
                is_done = link is None or link.send_promise(encode_frame(message))
            except OverflowError, TypeError, ValueError:  # `send_all` closes the link
                is_done = False
            if not is_done:
                unsent.append((peer_id, message))
        return unsent

    def close(self, reason: str = STOPPING) -> None:
        for link in list(self._links.values()):
            link.close(reason)
