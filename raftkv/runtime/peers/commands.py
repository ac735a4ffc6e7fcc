"""Commands at the peer port, for a process that can prove that it is a member, but knows no client's password.

The caller knocks for member ANYBODY. After the proofs of both (`handshake.py`), the connection is that of a client that
may ask for the status and change the members (`ClientPort.accept_member`).
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

import trio

from raftkv.addresses import split_address
from raftkv.client.protocol import ClientProtocol, NotSent, hello
from raftkv.datadir.secret import find as find_secret
from raftkv.errors import ProtocolError, RaftkvError
from raftkv.net.dialling import open_tcp_stream, time_limit
from raftkv.runtime import clock
from raftkv.runtime.peers.handshake import Handshake
from raftkv.runtime.peers.streams import PROBE, PROBE_REPLY, ByteStream, take_socket
from raftkv.runtime.security.certificates import make_contexts
from raftkv.settings import Settings
from raftkv.wire.arguments import Argument
from raftkv.wire.peer import ANYBODY

CALL_S_MAX: Final = 10.0
PROBE_S_MAX: Final = 2.0


class PeerClient:
    def __init__(self, stream: ByteStream, address: str) -> None:
        self._stream = stream
        self._protocol = ClientProtocol(address, as_text=False)

    async def call(self, *args: Argument) -> Any:
        """Execute a command, once. Raises what `Client.call` raises."""
        protocol = self._protocol
        pipeline = protocol.send([args])
        try:
            with time_limit(CALL_S_MAX, "no reply"):
                await self._stream.send_all(protocol.take_output())
                while not pipeline.is_done:
                    protocol.receive(bytes(await self._stream.receive_some(64 * 1024)))
        except (ProtocolError, trio.BrokenResourceError, trio.TooSlowError) as error:
            protocol.close(str(error))
        [reply] = pipeline.result()
        if isinstance(reply, RaftkvError):
            raise reply
        return reply


async def is_peer_port(address: str) -> bool:
    """Whether a peer port answers at `address`. Raises NotSent if nobody listens there.

    A member closes the connections that are in the handshake when it gets its cluster. So a connection that ends
    without a reply is tried once more."""
    return (await _probe(address) or await _probe(address)) == PROBE_REPLY


async def _probe(address: str) -> bytes:
    """Return the reply to PROBE. Empty: the connection has ended. Silence counts as another reply."""
    with suppress(trio.TooSlowError), time_limit(PROBE_S_MAX, "no reply"):
        try:
            stream = await open_tcp_stream(*split_address(address))
        except OSError as error:
            raise NotSent(address, str(error)) from error
        with stream.socket, suppress(trio.BrokenResourceError):
            await stream.send_all(PROBE)
            return bytes(await stream.receive_some())
        return b""
    return b"silence"


@asynccontextmanager
async def connect_to_peer(settings: Settings, address: str, log: Any) -> AsyncIterator[PeerClient]:
    """Connect to the peer port at `address`. Raises NotSent, and ConfigError for a wrong secret or certificate."""
    handshake = Handshake(find_secret(settings, clock.new_secret, log), settings)
    contexts = make_contexts(settings.tls)
    try:
        with handshake.time_limit():
            stream = await handshake.connect(address, settings.node.id, ANYBODY, contexts, lambda _error: None)
    except (OSError, ProtocolError, trio.BrokenResourceError, trio.TooSlowError) as error:
        raise NotSent(address, str(error) or "the connection broke") from error
    try:
        client = PeerClient(stream, address)
        await client.call(*hello(None))
        yield client
    finally:
        take_socket(stream).close()
