"""What a faulty member with the right secret can do, and what a wrong log entry can do."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Self

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftkv.datadir import secret
from raftkv.raft import messages as raft
from raftkv.raft.membership import Membership
from raftkv.raft.messages import Entry, EntryKind
from raftkv.runtime.clock import new_secret
from raftkv.settings import Settings
from raftkv.storage.directory import load_identity, owner_of
from raftkv.storage.files import Files
from raftkv.storage.interface import Write
from raftkv.storage.wal import Wal
from raftkv.wire.peer import PROTOCOL_VERSION, Challenge, FrameParser, HelloReply, Knock, Proof, encode_frame
from tests.integration.caller import Caller, hello, logged
from tests.integration.cluster import Cluster, Member, wait_until
from tests.replica.test_hostile_messages import MESSAGES

pytestmark = [pytest.mark.processes, pytest.mark.long]

# ---- removed, says somebody


class Impostor:
    """Listens in place of a member that is down. It has the secret, and tells every caller: you were removed."""

    def __init__(self, member: Member) -> None:
        self.calls = threading.Semaphore(0)
        self._id = member.id
        self._server = socket.create_server(("127.0.0.1", member.peer_port))
        self._server.settimeout(0.05)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        self._server.close()

    def _run(self) -> None:
        while not self._stop.is_set():
            with contextlib.suppress(OSError), self._server.accept()[0] as sock:
                sock.settimeout(5)
                self._answer(sock)

    def _answer(self, sock: socket.socket) -> None:
        parser = FrameParser()

        def receive(kind: type) -> Any:
            found: list[Any] = []
            while not found:
                data = sock.recv(65536)
                if not data:
                    raise ConnectionError("the caller has left")
                found = parser.feed(data)
            assert isinstance(found[0], kind)
            return found[0]

        knock, challenge = receive(Knock), Challenge(b"c" * 32)
        sock.sendall(encode_frame(challenge))
        receive(Proof)
        known = secret.find(Settings(), new_secret, None)
        assert known is not None
        text = b"listener" + encode_frame(knock) + encode_frame(challenge)
        sock.sendall(encode_frame(Proof(known.prove(text))))
        reply = HelloReply(False, "", self._id, 7, "127.0.0.1:1", removed=True, protocol=PROTOCOL_VERSION)
        sock.sendall(encode_frame(reply))
        self.calls.release()


def test_one_member_that_says_removed_is_not_believed_and_a_quorum_is(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        with cluster.wait_leader().client() as client:
            client("SET", "a", 1)
        cluster.wait_equal()
        first, second, told = cluster
        first.kill()
        second.kill()
        with Impostor(first) as impostor:
            for _ in range(4):
                assert impostor.calls.acquire(timeout=15)
            assert told.status() is not None
            wait_until("it is logged", lambda: logged(told, "peer_unreachable", "says that member 3 was removed"))
            files = {path.name for path in told.data.iterdir()}
            with Impostor(second):
                assert told.wait_exit() == 3
        assert {path.name for path in told.data.iterdir()} == files | {"REMOVED"}
        told.start()
        assert told.wait_exit() == 3
        assert len(logged(told, "stopped", "member 3 was removed from cluster", "REMOVED")) == 2


# ---- what is in the log already


def test_an_address_in_the_log_that_is_none_stops_no_start(tmp_path: Path) -> None:
    """Older versions let clients write wrong addresses into the log. Then the members ended at each start."""
    with Cluster(tmp_path, 1) as cluster:
        member = cluster.wait_leader()
        assert member.terminate() == 0
        identity = load_identity(Files(), str(member.data))
        assert identity is not None
        owner = owner_of(identity)
        wal = Wal.open(
            str(member.data), cluster_id=owner.cluster_id, member_id=1, machine=owner.machine, prepare_ahead=False
        )
        index, term = wal.recovered.last_index + 1, wal.recovered.hard_state.term
        addresses = {1: f"127.0.0.1:{member.peer_port}", 8: "", 9: "a..b:1"}
        membership = Membership((1,), learners=(8, 9), addresses=addresses)
        wal.append([Write(None, [Entry(index, term, int(EntryKind.MEMBERSHIP), membership.encode())])])
        wal.close()
        member.start()
        with cluster.wait_leader().client() as client:
            assert client("SET", "a", 1) == b"OK"
            wait_until("it was dialled", lambda: logged(member, "peer_unreachable", "a..b"))
            assert client("RAFT.NODE", "REMOVE", 9) == b"OK"
            assert client("RAFT.NODE", "ADD", 8, "127.0.0.1:1", "LEARNER") == b"OK"


# ---- a faulty member


@pytest.fixture(scope="module")
def without_first(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("faulty")) as cluster:
        cluster.wait_leader()
        cluster.members[1].kill()
        cluster.wait_leader([cluster.members[2], cluster.members[3]])
        yield cluster


@settings(max_examples=150, suppress_health_check=list(HealthCheck), database=None)
@given(messages=st.lists(st.one_of(*MESSAGES.values()), min_size=1, max_size=5), number=st.integers(2, 3))
def _send(cluster: Cluster, let_in: list[int], messages: list[raft.RaftMessage], number: int) -> None:
    member = cluster.members[number]
    with Caller(member) as caller:
        instance = len(let_in) + 1  # a process that has offered an old data format is not let in again
        reply = caller.say_hello(hello(cluster, 1, instance=instance))
        if reply.ok:  # otherwise the last connection has not ended yet
            let_in.append(number)
            caller.send(b"".join(map(encode_frame, messages)))


def test_a_faulty_member_with_the_secret_ends_nobody(without_first: Cluster) -> None:
    """In Raft, a member with a newer term can become leader, so a faulty one can damage data. But the other members
    survive, and log the reason."""
    let_in: list[int] = []
    _send(without_first, let_in)
    assert len(let_in) > 100
    for member in (without_first.members[2], without_first.members[3]):
        wait_until("it answers", member.status)
        assert member.process is not None
        assert member.process.poll() is None
        assert not logged(member, "member_failed")
        assert len(logged(member, "peer_refused")) < 25
