"""The byte streams on which two members do their handshake: trio's own, or one with TLS.

After the handshake, the socket leaves trio, and belongs to the event loop or to the liveness thread. (trio's own TLS
stream cannot give its socket away.) Bytes that the other member has sent after its handshake stay in the `TlsSocket`.
"""

import socket
import ssl
from typing import Final, Protocol

import trio

from raftkv.errors import ProtocolError
from raftkv.net.threads import in_thread
from raftkv.net.tls import TlsSocket, why_failed
from raftkv.portable.polling import ARRIVED
from raftkv.portable.sockets import set_keepalive, set_no_delay, set_user_timeout

KEEPALIVE_S: Final = 6
"""The time after which the kernel ends a connection if the other machine does not answer. It does the same if the other
member reads nothing for so long. But a busy member reads nothing, too. So `wait_for_busy` gives links more time."""

PROBE: Final = b"PING which-port\r\n"
PROBE_REPLY: Final = b"+PEER\r\n"
"""`cluster.join` takes both kinds of addresses. A client port answers this probe as a command, and a peer port so."""


class ByteStream(Protocol):
    async def send_all(self, data: bytes, /) -> None: ...
    async def receive_some(self, max_bytes: int, /) -> bytes | bytearray: ...


class TlsStream:
    """Made by `encrypted`. Its methods raise ProtocolError if TLS fails, and trio.BrokenResourceError."""

    def __init__(self, sock: TlsSocket) -> None:
        self.sock = sock

    async def send_all(self, data: bytes) -> None:
        await trio.lowlevel.checkpoint()
        try:
            while data:
                try:
                    data = data[self.sock.send(data) :]
                except BlockingIOError:
                    await trio.lowlevel.wait_writable(self.sock.fileno())
        except OSError as error:
            raise _broken(error) from error

    async def receive_some(self, max_bytes: int) -> bytes:
        await trio.lowlevel.checkpoint()
        while True:
            try:
                return self.sock.recv(max_bytes)
            except BlockingIOError:
                await trio.lowlevel.wait_readable(self.sock.fileno())
            except OSError as error:
                raise _broken(error) from error


def _broken(error: OSError) -> Exception:
    return ProtocolError(why_failed(error)) if isinstance(error, ssl.SSLError) else trio.BrokenResourceError(str(error))


async def encrypted(
    stream: trio.SocketStream,
    context: ssl.SSLContext,
    *,
    server_side: bool,
    limiter: trio.CapacityLimiter | None = None,
) -> TlsStream:
    """Do the TLS handshake, and return the stream to use instead of `stream`. Raises ProtocolError, and OSError if the
    connection breaks.

    A thread computes, because that takes milliseconds. `limiter`: how many may do so at the same time.
    """
    plain = take_socket(stream)
    assert isinstance(plain, socket.socket)
    try:
        sock = TlsSocket(plain, context, server_side=server_side)
        while event := await in_thread(sock.shake_hands, limiter=limiter):
            wait = trio.lowlevel.wait_readable if event == ARRIVED else trio.lowlevel.wait_writable
            await wait(plain)
    except BaseException as error:
        plain.close()
        if isinstance(error, ssl.SSLError):
            raise ProtocolError(why_failed(error)) from error
        raise
    return TlsStream(sock)


async def first_bytes(stream: trio.SocketStream) -> bytes:
    """Wait for the first bytes, and leave them there."""
    return await stream.socket.recv(len(PROBE), socket.MSG_PEEK)


def wait_for_busy(sock: socket.socket | TlsSocket, busy_ms_max: int) -> None:
    """Keep this connection while the other member is busy for up to `busy_ms_max`, and reads nothing."""
    set_user_timeout(sock, max(busy_ms_max, KEEPALIVE_S * 1000))


def take_socket(stream: ByteStream) -> socket.socket | TlsSocket:
    """Take the non-blocking socket out of trio's hands."""
    if isinstance(stream, TlsStream):
        return stream.sock
    assert isinstance(stream, trio.SocketStream)
    sock = socket.socket(fileno=stream.socket.detach())
    sock.setblocking(False)
    set_no_delay(sock)
    # A member whose machine loses power does not close its connections.
    set_keepalive(sock, KEEPALIVE_S - 3, 1)
    set_user_timeout(sock, KEEPALIVE_S * 1000)
    return sock


def take_plain_socket(stream: ByteStream) -> socket.socket:
    """Like `take_socket`, for a connection that goes on without its TLS."""
    sock = take_socket(stream)
    return sock.without_tls() if isinstance(sock, TlsSocket) else sock
