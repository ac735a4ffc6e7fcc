"""Unauthenticated clients at the peer port. They know the protocol but not the secret, so they learn nothing and change
nothing.

The messages are written here byte by byte, so that these tests can also run with an older member.
"""

import contextlib
import socket
import threading
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftkv.datadir.origin import cluster_id
from tests.integration.cluster import Cluster, Member, ReplyError, wait_until
from tests.support.frames import frame_header

pytestmark = [pytest.mark.processes, pytest.mark.long]

VOTE_REQUEST, FORWARD, HELLO, HELLO_REPLY, KNOCK, CHALLENGE, PROOF = 1, 18, 16, 17, 24, 25, 26
WRITE, READ, ADMIN = 0, 1, 4
"""Kinds of forwarded commands."""

NONCE = b"n" * 32
TAG_PLACE = 13
"""The tag comes after the frame header and the length of the array."""

CHALLENGE_BYTES = 12 + 4 + 32
"""The frame header, the array with its tag, the length of the nonce, and the nonce."""


def message(tag: int, *fields: Any) -> bytes:
    payload = msgspec.msgpack.encode([tag, *fields])
    return frame_header(len(payload), zlib.crc32(payload)) + payload


def hello(cluster: Cluster, own_id: int, protocol: int = 3) -> bytes:
    members = {member.id: f"127.0.0.1:{member.peer_port}" for member in cluster}
    address = "127.0.0.1:1"
    return message(HELLO, protocol, cluster_id("raftkv", members), own_id, own_id, address, address, members, 1)


def knock(own_id: int, member: Member) -> bytes:
    return message(KNOCK, own_id, member.id, NONCE)


def say(member: Member, *messages: bytes) -> bytes:
    """Connect and send these messages. Returns everything that the member sends back."""
    heard = b""
    with socket.create_connection(("127.0.0.1", member.peer_port), timeout=15) as sock:
        try:
            for each in messages:
                sock.sendall(each)
            sock.shutdown(socket.SHUT_WR)
            while data := sock.recv(65536):
                heard += data
        except TimeoutError:
            raise
        except OSError:
            pass  # closed while we were speaking
    return heard


def picture(cluster: Cluster) -> dict[str, object]:
    """Return what an unauthenticated client must not change: the leader, the term, the members, and the end of the
    log."""
    status = cluster.wait_leader().status()
    assert status is not None
    return {name: status[name] for name in ("id", "term", "voters", "learners", "last")}


def test_read_and_write_all_data_and_change_the_members(cluster: Cluster) -> None:
    """Once, an unauthenticated client with an unused member number was accepted, and could send commands to the
    leader."""
    with cluster.wait_leader().client() as client:
        client("SET", "private", "treasure")
    before = picture(cluster)
    for member in cluster:
        for number, (kind, command) in enumerate(
            [
                (READ, [b"GET", b"private"]),
                (WRITE, [b"SET", b"private", b"stolen"]),
                (ADMIN, [b"RAFT.NODE", b"ADD", b"66", b"127.0.0.1:1", b"LEARNER"]),
                (ADMIN, [b"RAFT.TRANSFER_LEADER"]),
            ]
        ):
            forward = message(FORWARD, 1, kind, False, [command], {})
            assert say(member, hello(cluster, 77 + number), forward) == b""
    assert picture(cluster) == before


def test_depose_the_leader_and_use_up_the_terms_with_three_forged_votes(cluster: Cluster) -> None:
    """Once, this stopped the cluster for ever: after term 2**64-1 there can be no election."""
    before = picture(cluster)
    for term in (2, 2**62, 2**64 - 1):
        for member in cluster:
            say(member, hello(cluster, 87), message(VOTE_REQUEST, term, 2**40, term - 1, False, True))
    assert picture(cluster) == before


@pytest.fixture
def new_cluster(tmp_path: Path) -> Iterator[Cluster]:
    """The log's limit counts minutes from the start. In the shared cluster, a new minute could begin during a test."""
    with Cluster(tmp_path) as cluster:
        cluster.wait_linked()
        with cluster.wait_leader().client() as client:
            client("SET", "a", 1)
        cluster.wait_equal()
        yield cluster


def test_a_thousand_times_every_message_type(new_cluster: Cluster) -> None:
    """The only answer is a challenge, which looks the same for everybody. The log gets only a few lines."""
    cluster = new_cluster
    before = picture(cluster)
    lines = {member.id: len(member.log_text().splitlines()) for member in cluster}
    tags = [*range(1, 11), *range(16, 27), 99]
    fields = [2**40, True, 1, 1, 1, 1, b"x"]
    heard = []
    for number in range(1000):
        member = cluster.members[number % 3 + 1]
        said = message(tags[number % len(tags)], *fields[: number % 7 + 1])
        proof = message(PROOF, NONCE[: number % 2 * 32])
        ways = [
            [said],
            [hello(cluster, 1, protocol=number), said],
            [knock(1, member), said],
            [knock(number, member), proof, hello(cluster, 1, 4), said],
        ]
        heard.append(say(member, *ways[number % 4]))
        assert not heard[-1] or number % 4 > 1
    # If a member closes the connection while the unauthenticated client still sends, the challenge is lost.
    challenges = [each for each in heard if each]
    assert len(challenges) > 100
    assert {len(each) for each in challenges} == {CHALLENGE_BYTES}
    assert len({each[-32:] for each in challenges}) == len(challenges), "each nonce is used once"
    assert picture(cluster) == before
    for member in cluster:
        assert len(member.log_text().splitlines()) - lines[member.id] < 40


def test_connections_that_say_nothing_do_not_keep_members_out(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster, contextlib.ExitStack() as stack:
        cluster.wait_leader()
        listener = cluster.members[3]
        cluster.members[1].kill()
        for _ in range(300):
            stack.enter_context(socket.create_connection(("127.0.0.1", listener.peer_port), timeout=15))
        cluster.members[1].start()
        cluster.wait_equal()


def test_an_answer_that_says_removed_makes_nobody_leave(tmp_path: Path) -> None:
    """Once, the members believed it and renamed their data directories. After a restart, each was an empty cluster of
    its own."""
    with Cluster(tmp_path) as cluster:
        cluster.wait_leader()
        gone, others = cluster.members[1], [cluster.members[2], cluster.members[3]]
        with cluster.wait_leader().client() as client:
            client("SET", "a", 1)
        gone.kill()
        called = threading.Semaphore(0)
        with socket.create_server(("127.0.0.1", gone.peer_port)) as server:
            stop = threading.Event()
            server.settimeout(0.05)

            def answer() -> None:
                while not stop.is_set():
                    with contextlib.suppress(OSError, IndexError):  # a caller may leave before it says anything
                        caller, _ = server.accept()
                        with caller:
                            caller.settimeout(1)
                            said = caller.recv(65536)
                            if said[TAG_PLACE] == KNOCK:
                                caller.sendall(message(CHALLENGE, NONCE) + message(PROOF, NONCE))
                            caller.sendall(message(HELLO_REPLY, False, "", 1, 7, "127.0.0.1:1", 1, True))
                            called.release()

            thread = threading.Thread(target=answer)
            thread.start()
            try:
                for _ in range(6):
                    assert called.acquire(timeout=15)
            finally:
                stop.set()
                thread.join()
        cluster.wait_leader(others)
        for member in others:
            assert member.process is not None
            assert member.process.poll() is None
            assert member.data.exists()


@pytest.mark.parametrize("command", ["RAFT.NODE ADD 9 a..b:1 LEARNER", "RAFT.CLUSTER JOIN a..b:1"])
def test_an_address_that_is_none(cluster: Cluster, command: str) -> None:
    """Once, the first command ended all members, and again at each start. The second one restarted the member that got
    it."""
    before = picture(cluster)
    for member in cluster:
        with member.client() as client:
            with pytest.raises(ReplyError, match="invalid address"):
                client(*command.split())
            assert client("PING") in (b"PONG", "PONG")
    wait_until("all answer", lambda: all(member.status() for member in cluster))
    assert picture(cluster) == before
