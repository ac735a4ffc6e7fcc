"""Connections of the event loop over socket pairs: partial sends, edge-triggered reading, ends. The loop's passes. And
wakers, which the event loop's own thread and the job thread may wake at any moment."""

import contextlib
import os
import select
import socket
from collections.abc import Iterator
from itertools import count

import pytest
import trio

from raftkv.net.event_loop import EVENTS, HOLD_MS, EventLoop, Traffic, Transport, Waker
from raftkv.portable import polling


class Collecting(Transport):
    """Reads a few bytes per call, as often as the kernel tells it to."""

    def __init__(self, event_loop: EventLoop, sock: socket.socket) -> None:
        super().__init__(event_loop, sock, Traffic())
        self.received = b""
        self.reasons: list[str] = []

    def on_readable(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while data := self.sock.recv(10):
                self.received += data
            self.close("closed by the other end")

    def on_closed(self, reason: str) -> None:
        self.reasons.append(reason)


@pytest.fixture
def event_loop() -> Iterator[EventLoop]:
    event_loop = EventLoop()
    yield event_loop
    event_loop.close()


@pytest.fixture
def pair(event_loop: EventLoop) -> Iterator[tuple[Collecting, socket.socket]]:
    ours, theirs = socket.socketpair()
    theirs.setblocking(False)
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    connection = Collecting(event_loop, theirs)
    event_loop.add(connection.fd, connection, EVENTS)
    yield connection, ours
    connection.close("test is over")
    ours.close()


def passes(event_loop: EventLoop) -> None:
    while event_loop._pass(0.0):
        pass


def test_bytes_that_the_socket_does_not_take_are_sent_later(
    event_loop: EventLoop, pair: tuple[Collecting, socket.socket]
) -> None:
    connection, other = pair
    data = b"".join(os.urandom(1000) * 50 for _ in range(20))
    for start in range(0, len(data), 100_000):
        connection.send(data[start : start + 100_000])
    assert 0 < connection.out_bytes < len(data)
    received = b""
    while len(received) < len(data):
        received += other.recv(50_000)
        kept = connection.out_bytes
        passes(event_loop)
        assert connection.out_bytes <= kept
    assert received == data
    assert connection.out_bytes == 0


@pytest.mark.slow
def test_many_short_messages_are_sent_together_when_there_is_room(
    event_loop: EventLoop, pair: tuple[Collecting, socket.socket]
) -> None:
    """Once, each was sent alone. When twenty late subscribers began to read, nobody else was served for seconds."""
    connection, other = pair
    messages = [b"%d," % number for number in range(100_000)]
    calls = 0
    send_some = connection.send_some

    def count(data: bytes) -> int:
        nonlocal calls
        calls += 1
        return send_some(data)

    for message in messages:
        connection.send(message)
    connection.send_some = count  # type: ignore[assignment]
    received = b""
    while not received.endswith(messages[-1]):
        received += other.recv(1_000_000)
        passes(event_loop)
    assert received == b"".join(messages)
    assert calls < 1000


def test_closed_when_all_is_sent(event_loop: EventLoop, pair: tuple[Collecting, socket.socket]) -> None:
    connection, other = pair
    connection.close_when_sent = True
    connection.send(b"x" * 200_000)
    assert not connection.closed
    received = 0
    while data := other.recv(65536):
        received += len(data)
        passes(event_loop)
    assert received == 200_000
    assert connection.reasons == ["closed after reply"]


def test_closed_at_once_when_all_fits(pair: tuple[Collecting, socket.socket]) -> None:
    connection, other = pair
    connection.close_when_sent = True
    connection.send(b"bye")
    assert other.recv(10) == b"bye"
    assert other.recv(10) == b""
    assert connection.reasons == ["closed after reply"]


def test_a_reply_that_is_due_leaves_before_the_connection_is_closed(pair: tuple[Collecting, socket.socket]) -> None:
    """A client may send SET and BLPOP, and close its sending side. Once, it sometimes never got the OK."""
    connection, other = pair
    connection.send_soon(b"O")
    connection.send_soon(b"K")
    connection.close("closed by client")
    assert other.recv(10) == b"OK"
    assert other.recv(10) == b""


def test_each_arrival_is_told(event_loop: EventLoop, pair: tuple[Collecting, socket.socket]) -> None:
    connection, other = pair
    for piece in (b"a", b"b" * 25, b"c"):
        other.sendall(piece)
        passes(event_loop)
    assert connection.received == b"a" + b"b" * 25 + b"c"


@pytest.mark.parametrize("data", [b"", b"last words"])
def test_the_other_end_closes(event_loop: EventLoop, pair: tuple[Collecting, socket.socket], data: bytes) -> None:
    connection, other = pair
    other.sendall(data)
    other.close()
    passes(event_loop)
    assert connection.ending
    assert connection.received == data
    assert len(connection.reasons) == 1


def test_sending_to_nobody_closes(event_loop: EventLoop, pair: tuple[Collecting, socket.socket]) -> None:
    connection, other = pair
    connection.send(b"x" * 200_000)
    other.close()
    connection.flush()
    assert connection.closed
    assert connection.out_bytes == 0
    connection.send(b"more")
    connection.close("again")
    assert len(connection.reasons) == 1
    passes(event_loop)


def test_a_handler_closed_in_the_same_pass_is_left_alone(event_loop: EventLoop) -> None:
    """Both have something to read; whichever comes first closes the other."""

    class Closing(Transport):
        other: Transport

        def on_readable(self) -> None:
            self.sock.recv(10)
            self.other.close("by its neighbour")

    with contextlib.ExitStack() as stack:
        made = []
        for _ in range(2):
            ours, theirs = socket.socketpair()
            stack.enter_context(ours)
            theirs.setblocking(False)
            connection = Closing(event_loop, theirs, Traffic())
            event_loop.add(connection.fd, connection, EVENTS)
            made.append(connection)
            ours.sendall(b"x")
        made[0].other, made[1].other = made[1], made[0]
        passes(event_loop)
        assert [connection.closed for connection in made].count(True) == 1
        for connection in made:
            connection.close("test is over")


def test_a_pass_does_only_a_part_of_long_work(event_loop: EventLoop) -> None:
    now_ms = 0
    event_loop._read_clock = lambda: now_ms
    done: list[str] = []

    class Work:
        def __init__(self, name: str, takes_ms: int) -> None:
            self._name, self._takes_ms = name, takes_ms

        def resume(self) -> None:
            nonlocal now_ms
            now_ms += self._takes_ms
            done.append(self._name)

    for name in "abcd":
        event_loop.call_in_turn(Work(name, HOLD_MS // 2))
    for expected in (["short", "a", "b"], ["short", "c", "d"]):
        event_loop.call_soon(Work("short", 0))
        assert event_loop._pass(0.0)
        assert done == expected
        done.clear()
    assert not event_loop.has_more


def test_a_handler_with_more_to_do_continues_in_the_next_pass(event_loop: EventLoop) -> None:
    class Again:
        def __init__(self) -> None:
            self.calls = 0

        def resume(self) -> None:
            self.calls += 1
            if self.calls < 3:
                event_loop.call_soon(self)

    again = Again()
    event_loop.call_soon(again)
    for expected in (1, 2, 3):
        assert event_loop._pass(0.0)
        assert again.calls == expected
    assert not event_loop._pass(0.0)


async def test_run_serves_events_and_turns_until_cancelled(event_loop: EventLoop) -> None:
    """A turn follows each pass with events, and one that has more to do is repeated without any."""
    left = [5]
    done = trio.Event()
    waker = os.eventfd(0, os.EFD_NONBLOCK)

    class WakeHandler:
        rung = False

        def on_event(self, events: int) -> None:
            os.eventfd_read(waker)
            self.rung = True

    handler = WakeHandler()

    class Turns:
        awaits_quiet = False
        pause_ms = 1000

        def read_clock(self) -> int:
            return 0

        def turn(self, quiet: bool) -> bool:
            if not handler.rung:
                return False
            left[0] -= 1
            if left[0] == 0:
                done.set()
            return left[0] > 0

    event_loop.add(waker, handler, select.EPOLLIN)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(event_loop.run, Turns(), trio.current_time)
        os.eventfd_write(waker, 1)
        with trio.fail_after(10):
            await done.wait()
        nursery.cancel_scope.cancel()
    event_loop.remove(waker)
    os.close(waker)


async def test_a_long_turn_is_followed_by_a_quiet_one_without_a_tick(event_loop: EventLoop) -> None:
    clock = count(step=HOLD_MS + 1)
    waker = Waker(event_loop, lambda: None)
    waker.wake()

    class Turns:
        awaits_quiet = True
        pause_ms = 60_000
        read_clock = clock.__next__
        turns = 0

        def turn(self, quiet: bool) -> bool:
            self.turns += 1
            if self.turns == 1:
                waker.wake()
            if quiet:
                done.cancel()
            return False

    with trio.fail_after(10), trio.CancelScope() as done:
        await event_loop.run(Turns(), trio.current_time)
    waker.close()


def is_awake(waker: Waker) -> bool:
    return bool(select.select([waker._wakeup.fd], [], [], 0)[0])


def test_several_wakes_call_the_handler_once() -> None:
    heard: list[int] = []
    event_loop = EventLoop()
    waker = Waker(event_loop, lambda: heard.append(1))
    for _ in range(3):
        waker.wake()
    while event_loop._pass(0.0):
        pass
    assert heard == [1]
    waker.wake()
    assert event_loop._pass(0.0)
    assert heard == [1, 1]
    waker.close()
    event_loop.close()


def test_a_wake_during_the_handler_is_not_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    """Another thread wakes it between two lines of `on_event`. This bug once made a snapshot stop for ever at 4 MB."""
    waiting, done = ["first"], list[str]()
    event_loop = EventLoop()

    def take_all() -> None:
        done.extend(waiting)
        waiting.clear()

    def read_while_another_wakes() -> object:
        waiting.append("second")
        waker.wake()
        return read()

    waker = Waker(event_loop, take_all)
    waker.wake()
    read = waker._wakeup.clear
    monkeypatch.setattr(waker._wakeup, "clear", read_while_another_wakes)
    assert event_loop._pass(0.0)
    monkeypatch.undo()
    assert done == ["first", "second"]
    waiting.append("third")
    waker.wake()
    assert is_awake(waker)
    assert event_loop._pass(0.0)
    assert done == ["first", "second", "third"]
    waker.close()
    event_loop.close()


def test_the_events_have_the_numbers_of_linux() -> None:
    assert (polling.ARRIVED, polling.ENDING, polling.ROOM) == (select.EPOLLIN, select.EPOLLRDHUP, select.EPOLLOUT)
    assert (polling.EDGE_TRIGGERED, polling.BROKEN) == (select.EPOLLET, select.EPOLLERR | select.EPOLLHUP)
