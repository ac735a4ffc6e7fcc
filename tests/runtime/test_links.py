"""Links whose frames come from two threads."""

import socket
import threading
from types import SimpleNamespace
from typing import Any, Final

import pytest

from raftkv.net.event_loop import EventLoop
from raftkv.raft.messages import Append, Entry, HeartbeatReply
from raftkv.runtime.peers.links import RECEIVE_BYTES, Link, Links
from raftkv.wire.peer import LONG_BYTES, FrameParser, PeerMessage, encode_frame

PROMISE: Final = HeartbeatReply(1, 1)
LARGE: Final = Append(1, 0, 0, 0, [Entry(1, 1, 0, bytes(4_000_000))])

SMALLEST_LARGE: Final = Append(1, 0, 0, 0, [Entry(1, 1, 0, bytes(LONG_BYTES))])


class Pair:
    """A link to member 2, and the other end of its connection."""

    def __init__(self) -> None:
        self.warnings: list[str] = []
        log: Any = SimpleNamespace(info=lambda *_, **__: None, warning=lambda event, **__: self.warnings.append(event))
        self.event_loop = EventLoop()
        self.links = Links(
            self.event_loop,
            on_up=lambda *_: None,
            on_down=lambda *_: None,
            on_message=lambda *_: None,
            on_foreign_up=lambda *_: None,
            on_foreign_message=lambda *_: None,
            frame_bytes_max=1 << 24,
            queue_bytes_max=1 << 24,
            log=log,
        )
        ours, self.theirs = socket.socketpair()
        ours.setblocking(False)
        self.theirs.setblocking(False)
        self.link = self.links.add(ours, 2, 1, "")
        self._parser = FrameParser(1 << 24)

    def receive(self) -> list[PeerMessage]:
        """Receive at the other end until there is nothing left."""
        messages = []
        while True:
            try:
                messages += self._parser.feed(self.theirs.recv(1 << 20))
            except BlockingIOError:
                if not self.event_loop._pass(0.0):
                    return messages


@pytest.fixture
def pair() -> Any:
    pair = Pair()
    yield pair
    pair.links.close()
    pair.theirs.close()
    pair.event_loop.close()


def test_only_a_link_that_this_member_does_not_end_itself_is_worth_a_warning(pair: Pair) -> None:
    pair.links.close()
    assert pair.warnings == []
    other = Pair()
    other.theirs.close()
    other.event_loop._pass(1.0)
    assert other.warnings == ["peer_disconnected"]
    other.event_loop.close()


def test_the_time_of_the_last_message_outlives_its_link(pair: Pair) -> None:
    [link] = pair.links
    link.close("gone")
    assert pair.links.lost_heard_ms == {link.peer_id: link.heard_ms}


@pytest.mark.slow
def test_a_member_that_sends_without_a_pause_does_not_keep_the_event_loop(pair: Pair) -> None:
    """Once, a link was read until there was nothing left, and nobody else was served."""
    frames = encode_frame(PROMISE) * (RECEIVE_BYTES // len(encode_frame(PROMISE)) + 1)
    reads = 0

    def recv_into(buffer: bytearray) -> int:
        nonlocal reads, frames
        reads += 1
        assert reads <= 5, "it reads on and on"
        buffer[:] = frames[: len(buffer)]
        frames = frames[len(buffer) :] + frames[: len(buffer)]
        return len(buffer)

    pair.link.sock = SimpleNamespace(recv_into=recv_into, close=pair.link.sock.close)  # type: ignore[assignment]
    for expected in range(1, 6):
        assert pair.event_loop._pass(0.0)
        assert reads == expected


def test_a_promise_leaves_at_once(pair: Pair) -> None:
    assert pair.links.send_promises([(2, PROMISE)]) == []
    assert pair.receive() == [PROMISE]


def test_a_promise_never_gets_into_the_middle_of_another_frame(pair: Pair) -> None:
    pair.links.send_all([(2, LARGE)])
    assert pair.link.has_kept
    assert pair.links.send_promises([(2, PROMISE)]) == [(2, PROMISE)], "the event loop has to send it"
    pair.links.send_all([(2, PROMISE)])
    assert pair.receive() == [LARGE, PROMISE]


def test_a_promise_never_gets_between_the_pieces_of_a_frame(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """The disk thread may get its chance right after the header was sent. Once, it took it, and the link broke."""
    send, threads = Link.send, []

    def send_and_let_others(link: Link, data: bytes) -> None:
        send(link, data)
        threads.append(threading.Thread(target=pair.links.send_promises, args=([(2, PROMISE)],)))
        threads[-1].start()
        threads[-1].join(0.1)

    monkeypatch.setattr(Link, "send", send_and_let_others)
    pair.links.send_all([(2, SMALLEST_LARGE)])
    for thread in threads:
        thread.join()
    assert pair.receive()[0] == SMALLEST_LARGE


def test_a_promise_to_a_member_without_a_link_is_dropped(pair: Pair) -> None:
    pair.theirs.close()
    assert pair.links.send_promises([(2, PROMISE)]) == [(2, PROMISE)], "the event loop finds out what is wrong"
    pair.links.send_all([(2, PROMISE)])
    assert pair.link.closed
    assert pair.links.send_promises([(2, PROMISE)]) == []
