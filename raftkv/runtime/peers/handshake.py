"""Two members prove to each other that they have the secret, before either of them tells anything about itself.

    dialler                          listener
    Knock(ids, nonce)       ->
                            <-       Challenge(nonce)              the same for everybody
    Proof(HMAC)             ->                                     wrong: closed without an answer
                            <-       Proof(HMAC)                   wrong: closed
    Hello                   ->                                     `connector.py` takes over here
                            <-       HelloReply

A proof is an HMAC over the sender's role, the ids and both nonces. So it cannot be used again, sent back to its sender,
or shown to another member than the dialler has meant. Frames after the handshake have no proof. The secret keeps
unauthenticated callers out; it does not protect against somebody who can change the data between two members.

With TLS (`tls.members`), the certificate of each member is the proof. In a trusted network (`peer.trust_network`), no
proof is needed. Both ends send the same messages all the same.
"""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import Final

import trio

from raftkv.addresses import split_address
from raftkv.datadir.secret import Secret
from raftkv.errors import ProtocolError
from raftkv.net.dialling import open_tcp_stream, time_limit
from raftkv.runtime import clock
from raftkv.runtime.peers.streams import ByteStream, TlsStream, encrypted, take_socket
from raftkv.runtime.security.certificates import Contexts, check_names
from raftkv.settings import Settings
from raftkv.wire.peer import (
    HEADER_BYTES,
    NONCE_BYTES,
    Challenge,
    FrameParser,
    Hello,
    HelloReply,
    Knock,
    PeerMessage,
    Proof,
    encode_frame,
    payload_bytes_of,
)

UNAUTHENTICATED_BYTES_MAX: Final = 1024
"""The longest frame that is taken from somebody who has not proven anything yet."""

HELLO_BYTES_MAX: Final = 64 * 1024


class Handshake:
    """Performs the handshake on a new connection between members. `secret`: None if this member has none."""

    def __init__(self, secret: Secret | None, settings: Settings) -> None:
        self._secret = secret
        self._settings = settings

    def time_limit(self, factor: float = 1) -> AbstractContextManager[None]:
        limit_s = factor * self._settings.peer.handshake_timeout_ms / 1000
        return time_limit(limit_s, "no handshake (peer.handshake_timeout_ms)")

    async def connect(
        self,
        address: str,
        own_id: int,
        peer_id: int,
        contexts: Contexts | None,
        on_no_tls: Callable[[Exception], None],
        open_relayed: Callable[[], Awaitable[trio.SocketStream]] | None = None,
    ) -> ByteStream:
        """Return a connection on which both ends have proven themselves. `on_no_tls` is told why an optional TLS has
        failed. `open_relayed`: reaches `address` through a relay. Raises ProtocolError, OSError, and the exceptions of
        trio."""
        open_stream = open_relayed or partial(open_tcp_stream, *split_address(address))
        tls = self._settings.tls.members
        if tls != "off" and contexts is not None:
            plain = await open_stream()
            try:
                return await self._proven(await encrypted(plain, contexts.dialling, server_side=False), own_id, peer_id)
            except (OSError, ProtocolError, trio.BrokenResourceError) as error:
                if tls == "required":
                    raise
                on_no_tls(error)
        return await self._proven(await open_stream(), own_id, peer_id)

    async def _proven(self, stream: ByteStream, own_id: int, peer_id: int) -> ByteStream:
        try:
            await self.as_dialler(stream, own_id, peer_id)
        except BaseException:
            take_socket(stream).close()
            raise
        return stream

    async def as_dialler(self, stream: ByteStream, own_id: int, peer_id: int) -> None:
        """Return when the other end has proven itself. Raises ProtocolError, and the exceptions of trio."""
        knock = Knock(own_id, peer_id, clock.new_salt(NONCE_BYTES))
        await send(stream, knock)
        challenge = await receive(stream, Challenge, closed="closed at once; compare tls.members and the versions")
        text = encode_frame(knock) + encode_frame(challenge)
        await send(stream, self._prove(b"dialler", text))
        credential = "certificate (tls.member_names)" if isinstance(stream, TlsStream) else "secret (peer.secret_file)"
        proof = await receive(stream, Proof, closed=f"did not accept this member's {credential}")
        self._check(stream, peer_id, proof, b"listener" + text)

    async def as_listener(self, stream: ByteStream) -> Knock:
        """Return when the caller has proven itself. Raises ProtocolError, and the exceptions of trio."""
        knock = await receive(stream, Knock)
        challenge = Challenge(clock.new_salt(NONCE_BYTES))
        await send(stream, challenge)
        text = encode_frame(knock) + encode_frame(challenge)
        self._check(stream, knock.member_id, await receive(stream, Proof), b"dialler" + text)
        await send(stream, self._prove(b"listener", text))
        return knock

    def _prove(self, role: bytes, text: bytes) -> Proof:
        return Proof(b"" if self._secret is None else self._secret.prove(role + text))

    def _check(self, stream: ByteStream, peer_id: int, proof: Proof, text: bytes) -> None:
        if isinstance(stream, TlsStream):
            check_names(stream.sock.certificate, peer_id, self._settings)
        elif not self._settings.peer.trust_network and not (self._secret and self._secret.is_proof(proof.proof, text)):
            what = "another secret" if proof.proof else "no secret"
            raise ProtocolError(f"has {what} (peer.secret_file)")


async def send(stream: ByteStream, message: PeerMessage) -> None:
    await stream.send_all(encode_frame(message))


async def receive[T: PeerMessage](
    stream: ByteStream, kind: type[T], *, closed: str = "closed before the handshake was complete"
) -> T:
    """Receive exactly one message, and no byte of the next, which belongs to the link. Raises ProtocolError for any
    other message; with the text `closed`, when the connection ends."""
    parser = FrameParser(HELLO_BYTES_MAX if kind in (Hello, HelloReply) else UNAUTHENTICATED_BYTES_MAX)
    header = await _receive_exactly(stream, HEADER_BYTES, closed)
    parser.feed(header)  # refuses a length above the limit
    [message] = parser.feed(await _receive_exactly(stream, payload_bytes_of(header), closed))
    if isinstance(message, kind):
        return message
    if isinstance(message, Hello):
        raise ProtocolError(
            f"speaks version {message.protocol} of the protocol, without a proof: stop all members once before"
            " this version starts"
        )
    raise ProtocolError(f"sent {type(message).__name__} where the handshake needs {kind.__name__}")


async def _receive_exactly(stream: ByteStream, count: int, closed: str) -> bytes:
    data = b""
    while len(data) < count:
        try:
            piece = await stream.receive_some(count - len(data))
        except trio.BrokenResourceError:
            piece = b""
        if not piece:
            raise ProtocolError(closed)
        data += piece
    return data
