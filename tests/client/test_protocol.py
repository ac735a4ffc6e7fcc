"""What is certain after each kind of reply, and after none. Also the blocking connection of the command line."""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from raftkv.client.protocol import ClientProtocol, Lost, Moved, NotSent, reply_error
from raftkv.client.sync_connection import SyncConnection
from raftkv.commands.failures import NO_LEADER, NO_QUORUM, OUTBOX_FULL, OUTCOME_UNKNOWN
from raftkv.errors import CommandError, NoAnswer, NoLeaderFound, NotDone, OutcomeUnknown, Overloaded


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("ERR bad", CommandError),
        ("NOANSWER none", NoAnswer),
        ("", CommandError),
        (NO_LEADER.text, NoLeaderFound),
        (NO_QUORUM.text, NotDone),
        (OUTBOX_FULL.text, Overloaded),
        ("ERR max number of clients reached", Overloaded),
        (OUTCOME_UNKNOWN.text, OutcomeUnknown),
        ("MOVED 0 host:1", Moved),
        ("MOVED 0 ", CommandError),
    ],
)
def test_the_class_of_an_error_says_what_is_certain(text: str, kind: type[Exception]) -> None:
    assert type(reply_error(text)) is kind


@pytest.mark.parametrize(
    ("address", "leader"),
    [("10.0.0.1:7001", "10.0.0.1:7001"), ("::1:7001", "[::1]:7001"), ("[::1]:7001", "[::1]:7001")],
)
def test_a_redirection_names_the_leader(address: str, leader: str) -> None:
    moved = reply_error(f"MOVED 0 {address}")
    assert isinstance(moved, Moved)
    assert moved.leader == leader


def test_what_was_not_taken_for_sending_is_not_sent() -> None:
    protocol = ClientProtocol("m:1", as_text=False)
    sent = protocol.send([("SET", "a", 1), ("SET", "b", 1)])
    assert protocol.take_output().startswith(b"*3\r\n$3\r\nSET")
    unsent = protocol.send([("SET", "c", 1)])
    protocol.receive(b"+OK\r\n+O")
    protocol.receive(b"")
    with pytest.raises(Lost, match="m:1: closed the connection") as lost:
        sent.result()
    assert lost.value.replies == [b"OK"]
    for request in (unsent.result, lambda: protocol.send([("PING",)])):
        with pytest.raises(NotSent):
            request()


@pytest.mark.parametrize("data", [b"HTTP/1.1 400 Bad Request\r\n", b"%1\r\n*1\r\n:1\r\n:2\r\n", b"$-5\r\n"])
def test_replies_that_cannot_be_read_end_the_connection(data: bytes) -> None:
    protocol = ClientProtocol("m:1", as_text=False)
    request = protocol.send([("GET", "a")])
    protocol.take_output()
    protocol.receive(data)
    with pytest.raises(Lost, match="cannot be read"):
        request.result()


@contextmanager
def serving(answer: Callable[[socket.socket], None]) -> Iterator[str]:
    """A member that lets a client in, and answers its next command by `answer`."""

    def serve() -> None:
        client, _ = listener.accept()
        with client:
            client.recv(1000)
            client.sendall(b"%0\r\n")
            client.recv(1000)
            answer(client)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        thread.join()


class SlowLine:
    """A socket on which 0.9 s pass before each piece of data, in simulated time."""

    def __init__(self, *pieces: bytes) -> None:
        self.now_s = self._timeout_s = 0.0
        self._pieces = list(pieces)

    def settimeout(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s

    def sendall(self, data: bytes) -> None:
        pass

    def recv(self, size: int) -> bytes:
        self.now_s += min(0.9, self._timeout_s)
        if self._timeout_s < 0.9:
            raise TimeoutError
        return self._pieces.pop(0)

    def close(self) -> None:
        pass


def test_a_slow_reply_is_waited_for_as_long_as_bytes_come(monkeypatch: pytest.MonkeyPatch) -> None:
    """Once, the time limit held for the whole reply: no backup could be made over a slow line."""
    line = SlowLine(b"%0\r\n", b"$6\r\n", b"ab", b"cd", b"ef", b"\r\n")
    monkeypatch.setattr(socket, "create_connection", lambda *_: line)
    monkeypatch.setattr(time, "monotonic", lambda: line.now_s)
    with SyncConnection("slow:1", timeout_s=1) as connection:
        assert connection.call("GET", "a") == "abcdef"


def test_a_member_that_is_killed_in_the_middle_of_its_reply_leaves_the_outcome_unknown() -> None:
    """Once, that was an error which says "certainly not done"."""
    with (
        serving(lambda client: client.sendall(b"$6\r\nab")) as address,
        SyncConnection(address, 5) as connection,
        pytest.raises(OutcomeUnknown, match="closed the connection"),
    ):
        connection.call("SET", "a", "1")


def test_a_write_that_has_moved_is_not_also_sent_to_the_old_leader():
    protocol = ClientProtocol("old:1", as_text=False)
    write = protocol.send([("INCR", "a")], is_repeatable=False)
    protocol.abandon("is replaced")
    assert isinstance(write.failure, NotSent)
    assert protocol.take_output() == b""
