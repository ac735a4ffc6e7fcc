"""TLS on a non-blocking socket.

A `TlsSocket` has the methods of a socket that the event loop uses, and they mean the same. So connections do not know
whether they are encrypted, and connections without TLS cost nothing extra. OpenSSL never touches the socket: it reads
and writes memory (`ssl.MemoryBIO`), and this file moves the bytes.

    event loop  <-- recv, send: data -->  OpenSSL  <-- encrypted records in memory -->  socket
"""

import contextlib
import socket
import ssl
from typing import Final

from raftkv.portable.polling import ARRIVED, ROOM

HANDSHAKE_BYTE: Final = b"\x16"
"""The first byte that a TLS client sends. No Redis command and no frame between members begins with it."""

_RECORD_ROOM_BYTES: Final = 512
"""What an encrypted record takes up beside its data, and some more."""

_RECEIVE_BYTES_AT_ONCE: Final = 1024 * 1024
_HANDSHAKE_BYTES_AT_ONCE: Final = 16 * 1024
_SEND_BYTES_AT_ONCE: Final = 64 * 1024
"""How much is encrypted before the socket has taken it. A client that does not read has this much waiting twice: as
data, and encrypted."""

_SILENT_BYTES_MAX: Final = 64 * 1024
"""How much may arrive without any data in it. The largest record is 16 KiB. Only a hostile peer sends nothing but
records without data, such as requests for new keys, each of which costs us far more than its sender."""

_REASONS: Final = {
    "CERTIFICATE_VERIFY_FAILED": "no authority in tls.ca_cert_file has signed its certificate",
    "NO_SHARED_CIPHER": "it has no cipher that this member allows (tls.ciphers)",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "it says that this member's certificate has ended",
    "SSLV3_ALERT_BAD_CERTIFICATE": "it refuses this member's certificate, which may not be valid yet",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it has shown no certificate (for clients, see tls.auth_clients)",
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "it wants a certificate",
    "TLSV1_ALERT_UNKNOWN_CA": "it does not know the authority that has signed this certificate",
    "UNSUPPORTED_PROTOCOL": "its version of TLS is too old (tls.protocols)",
    "WRONG_VERSION_NUMBER": "it does not use TLS",
}


_NOT_YET_VALID: Final = 9
_EXPIRED: Final = 10
"""X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED of OpenSSL. They may also concern the certificate of a
CA."""


def why_failed(error: Exception) -> str:
    """What an operator should know about a failure of TLS. "it" is the other end."""
    code = getattr(error, "verify_code", 0)
    if code == _NOT_YET_VALID:
        return "its certificate, or the authority's, is not valid yet. Is this machine's clock right?"
    if code == _EXPIRED:
        return "its certificate, or the authority's, has ended"
    reason = getattr(error, "reason", None) or ""
    return _REASONS.get(reason, reason) or getattr(error, "strerror", None) or repr(error)


class TlsSocket:
    """The encrypted end of a connection. Call `shake_hands` until it returns 0. Then use the other methods.

    server_side: whether the other end has opened the connection.
    received: what was already received from the socket.
    """

    __slots__ = (
        "_encrypted",
        "_has_rest",
        "_incoming",
        "_outgoing",
        "_owed_bytes",
        "_silent_bytes",
        "_sock",
        "_tls",
    )

    def __init__(
        self, sock: socket.socket, context: ssl.SSLContext, *, server_side: bool, received: bytes = b""
    ) -> None:
        self._sock = sock
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=server_side)
        self._incoming.write(received)
        self._has_rest = True
        """Whether OpenSSL may have more data, for which the socket will not report an event."""

        self._silent_bytes = 0
        self._encrypted: bytes | memoryview = b""
        """What the socket did not take yet."""

        self._owed_bytes = 0
        """How many bytes of data are in `_encrypted`. They do not count as sent yet: see `send`."""

    # ---- the handshake

    def shake_hands(self) -> int:
        """Do the next part of the handshake, which may take some milliseconds. Return the event of the socket to wait
        for before the next call (ARRIVED or ROOM), and 0 when the handshake is done.

        Raises OSError, and ssl.SSLError among them. The other end is told why.
        """
        if not self._encrypted:
            try:
                received = self._sock.recv(_HANDSHAKE_BYTES_AT_ONCE)
            except BlockingIOError:
                pass
            else:
                if not received:
                    raise ConnectionResetError("closed during the handshake")
                self._incoming.write(received)
        wanted = 0
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            wanted = ARRIVED
        finally:
            self._send_encrypted()
        return ROOM if self._encrypted else wanted

    @property
    def certificate(self) -> ssl._PeerCertRetDictType | None:
        """The other end's certificate, as `SSLSocket.getpeercert` describes it. None: it has shown none."""
        return self._tls.getpeercert()

    def without_tls(self) -> socket.socket:
        """Return the socket beneath, to be used instead of this one. No record may be in flight in either direction."""
        return self._sock

    # ---- the methods of a socket

    def recv(self, count: int) -> bytes:
        """As `socket.recv`. Less than `count` bytes mean that there is no more, and that the kernel will report the
        next ones."""
        data = self._decrypt(count) if self._has_rest else b""
        taken = 0
        while len(data) < count:
            wanted = count - len(data) + _RECORD_ROOM_BYTES
            try:
                received = self._sock.recv(wanted)
            except BlockingIOError:
                if data:
                    break
                raise
            if not received:
                return data
            self._incoming.write(received)
            more = self._decrypt(count - len(data))
            if more:
                data += more
                self._silent_bytes = 0
            else:
                self._count_silence(len(received))
            if len(received) < wanted and len(data) < count:
                if data:
                    break
                raise BlockingIOError
            taken += len(received)
            if taken > _RECEIVE_BYTES_AT_ONCE and len(data) < count:
                # The records are nearly empty, and arrive as fast as they are read. Others must have their turn. This
                # makes the kernel report once more what is left.
                self._sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, 1)
                break
        self._has_rest = len(data) == count
        return data

    def _decrypt(self, count: int) -> bytes:
        """Up to `count` bytes of what was received. OpenSSL gives one record at a time."""
        pieces = []
        while count:
            try:
                piece = self._tls.read(count)
            except ssl.SSLWantReadError:
                break
            except ssl.SSLError:
                self._has_rest = True  # the next call fails, too: whoever calls first may not look at the reason
                raise
            if not piece:
                # The other end has said that it sends no more, but it may not have closed the connection. This makes
                # the kernel report the end, as for any other connection.
                with contextlib.suppress(OSError):  # the connection may be broken already
                    self._sock.shutdown(socket.SHUT_RD)
                break
            pieces.append(piece)
            count -= len(piece)
            if not self._incoming.pending:
                break  # otherwise, the next call raises SSLWantReadError, which takes longer than reading a command
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def _count_silence(self, received_bytes: int) -> None:
        self._silent_bytes += received_bytes
        if self._silent_bytes > _SILENT_BYTES_MAX:
            raise ConnectionAbortedError(None, "the other end sends records without data")

    def recv_into(self, buffer: bytearray) -> int:
        data = self.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def send(self, data: bytes | bytearray | memoryview) -> int:
        """As `socket.send`, with one difference: the next call must begin with the bytes that were not taken.

        A part of them may be encrypted already, and nothing can be encrypted twice. (`SSL_write` has the same rule.)
        """
        if self._encrypted:
            self._send_encrypted()
            if self._encrypted:
                raise BlockingIOError
        taken, self._owed_bytes = self._owed_bytes, 0
        while taken < len(data):
            count = self._tls.write(data[taken : taken + _SEND_BYTES_AT_ONCE])
            self._send_encrypted()
            if self._encrypted:
                self._owed_bytes = count
                break
            taken += count
        return taken

    def _send_encrypted(self) -> None:
        """Send what OpenSSL has written, as far as the socket takes it."""
        encrypted = self._encrypted or self._outgoing.read()
        try:
            sent = self._sock.send(encrypted) if encrypted else 0
        except BlockingIOError:
            sent = 0
        self._encrypted = memoryview(encrypted)[sent:] if sent < len(encrypted) else b""

    def fileno(self) -> int:
        return self._sock.fileno()

    def setsockopt(self, level: int, option: int, value: int) -> None:
        self._sock.setsockopt(level, option, value)

    def close(self) -> None:
        """Close the connection. If the socket takes it, the other end gets the message that nothing was cut off."""
        if not self._encrypted:
            with contextlib.suppress(OSError):  # the other end has not answered yet, and nobody waits for its answer
                self._tls.unwrap()
            with contextlib.suppress(OSError):
                self._send_encrypted()
        self._sock.close()
