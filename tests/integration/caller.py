"""A caller at a member's peer port. It is either unauthenticated, or it has the secret and behaves badly."""

import contextlib
import socket
from typing import Any, Self

import msgspec

from raftkv.datadir import secret
from raftkv.datadir.origin import cluster_id
from raftkv.runtime.clock import new_secret
from raftkv.settings import Settings
from raftkv.wire.peer import (
    PROTOCOL_VERSION,
    Challenge,
    FrameParser,
    Hello,
    HelloReply,
    Knock,
    PeerMessage,
    Proof,
    encode_frame,
)
from tests.integration.cluster import Cluster, Member

INSTANCE = 4711


class Caller:
    def __init__(self, member: Member, sock: socket.socket | None = None) -> None:
        """`sock`: a connection that the member has opened. By default, open one."""
        self.member = member
        self.sock = sock or socket.create_connection(("127.0.0.1", member.peer_port), timeout=15)
        self.sock.settimeout(15)
        self.parser = FrameParser()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.sock.close()

    def send(self, data: bytes) -> None:
        # The member may refuse a caller and close the connection while the caller still sends.
        with contextlib.suppress(ConnectionError):
            self.sock.sendall(data)

    def receive(self) -> PeerMessage | None:
        """Return the next message, or None when the connection is closed."""
        while True:
            try:
                data = self.sock.recv(65536)
            except ConnectionError:
                return None
            if not data:
                return None
            for message in self.parser.feed(data):
                return message

    def prove(self, own_id: int, peer_id: int | None = None, known: secret.Secret | None = None) -> PeerMessage | None:
        """Shake hands with the secret `known`. The default is the secret that all members of these tests share. Returns
        the member's answer."""
        known = known or secret.find(Settings(), new_secret, None)
        assert known is not None
        knock = encode_frame(Knock(own_id, peer_id or self.member.id, b"n" * 32))
        self.send(knock)
        challenge = self.receive()
        assert isinstance(challenge, Challenge)
        self.send(encode_frame(Proof(known.prove(b"dialler" + knock + encode_frame(challenge)))))
        return self.receive()

    def answer(self) -> Hello:
        """Shake hands with a member that has opened this connection, and return its hello."""
        known = secret.find(Settings(), new_secret, None)
        knock, challenge = self.receive(), Challenge(b"c" * 32)
        assert known is not None
        assert isinstance(knock, Knock)
        self.send(encode_frame(challenge))
        assert isinstance(self.receive(), Proof)
        self.send(encode_frame(Proof(known.prove(b"listener" + encode_frame(knock) + encode_frame(challenge)))))
        hello = self.receive()
        assert isinstance(hello, Hello)
        return hello

    def say_hello(self, hello: Hello) -> HelloReply:
        """Connect as a member that has the secret, and return the answer to this hello."""
        assert isinstance(self.prove(hello.member_id), Proof)
        self.send(encode_frame(hello))
        reply = self.receive()
        assert isinstance(reply, HelloReply)
        return reply

    def wait_closed(self) -> None:
        """Wait until the member closes the connection. A member that keeps it makes the test fail by a timeout."""
        with contextlib.suppress(ConnectionError):
            while self.sock.recv(65536):
                pass


def hello(cluster: Cluster, member_id: int, **changes: Any) -> Hello:
    """Return the hello that this member of the cluster would send."""
    members = {member.id: f"127.0.0.1:{member.peer_port}" for member in cluster}
    sound = Hello(
        protocol=PROTOCOL_VERSION,
        cluster_id=cluster_id("raftkv", members),
        member_id=member_id,
        instance=INSTANCE,
        peer_address=members.get(member_id, "127.0.0.1:1"),
        client_address="127.0.0.1:1",
        members=members,
        protocol_oldest=PROTOCOL_VERSION,
    )
    return msgspec.structs.replace(sound, **changes)


def logged(member: Member, *words: str) -> list[str]:
    return [line for line in member.log_text().splitlines() if all(word in line for word in words)]
