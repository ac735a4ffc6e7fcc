"""The disk thread with stores that wait or fail when the test says so."""

import threading
from collections.abc import Iterator, Sequence

import pytest

from raftkv.errors import StorageCorrupt, StorageFailed, StorageFull
from raftkv.net.event_loop import EventLoop
from raftkv.raft.messages import HardState, HeartbeatReply, RaftMessage
from raftkv.runtime.disk.disk_thread import DiskThread, Promises
from raftkv.storage.interface import Write
from raftkv.storage.memory import MemoryLogStore

WAIT_S = 10.0


class HeldStore(MemoryLogStore):
    """Each append waits for `let_one`; what has been appended, call by call, is in `groups`."""

    def __init__(self) -> None:
        super().__init__()
        self.groups: list[list[int]] = []
        self.fails_with: BaseException | None = None
        self.begun = threading.Semaphore(0)
        self._let = threading.Semaphore(0)

    def append(self, writes: Sequence[Write]) -> None:
        self.begun.release()
        assert self._let.acquire(timeout=WAIT_S)
        if self.fails_with is not None:
            raise self.fails_with
        self.groups.append([write.hard_state.term for write in writes if write.hard_state is not None])

    def let(self, count: int) -> None:
        self._let.release(count)


class NotedLinks:
    """Notes what is sent. `is_free`: whether the disk thread can send."""

    def __init__(self) -> None:
        self.is_free = True
        self.by_thread: list[tuple[int, RaftMessage]] = []
        self.by_event_loop: list[tuple[int, RaftMessage]] = []

    def send_promises(self, promises: Promises) -> Promises:
        if not self.is_free:
            return promises
        self.by_thread += promises
        return []

    def send_all(self, sends: Promises) -> None:
        self.by_event_loop += sends


class Bench:
    def __init__(self) -> None:
        self.links = NotedLinks()
        self.event_loop = EventLoop()
        self.store = HeldStore()
        self.synced: list[int] = []
        self.disk = DiskThread(self.store, self.event_loop, self.links, self.synced.append)

    def submit(self, *sequences: int) -> None:
        for sequence in sequences:
            self.disk.submit(sequence, Write(HardState(sequence), []))

    def wait_begun(self) -> None:
        assert self.store.begun.acquire(timeout=WAIT_S)

    def wait_for_waker(self) -> None:
        """Run one pass of the event loop, which waits until the waker wakes it."""
        assert self.event_loop._pass(WAIT_S)


@pytest.fixture
def bench() -> Iterator[Bench]:
    bench = Bench()
    yield bench
    bench.store.let(1000)
    bench.disk.stop()
    bench.event_loop.close()


def test_writes_submitted_during_a_sync_form_one_group(bench: Bench) -> None:
    bench.submit(1)
    bench.wait_begun()
    bench.submit(2, 3, 4)
    bench.store.let(1)
    bench.wait_for_waker()
    assert bench.synced == [1]
    bench.wait_begun()
    bench.store.let(1)
    bench.wait_for_waker()
    assert bench.synced == [1, 4]
    assert bench.store.groups == [[1], [2, 3, 4]]


def test_nothing_is_said_to_be_synced_before_it_is(bench: Bench) -> None:
    bench.submit(1, 2)
    bench.wait_begun()
    assert not bench.event_loop._pass(0.0)
    assert bench.synced == []
    bench.store.let(2)


@pytest.mark.parametrize("is_free", [True, False])
def test_promises_leave_when_their_writes_are_durable(bench: Bench, is_free: bool) -> None:
    """The second one belongs to a write that is in flight already."""
    first, second = (2, HeartbeatReply(1, 1)), (3, HeartbeatReply(1, 2))
    bench.links.is_free = is_free
    bench.disk.submit(1, Write(HardState(1), []), [first])
    bench.wait_begun()
    bench.disk.submit(1, None, [second])
    assert not bench.event_loop._pass(0.0)
    assert not bench.links.by_thread
    bench.store.let(1)
    while len(bench.links.by_thread + bench.links.by_event_loop) < 2:
        bench.event_loop._pass(0.001)
    assert (bench.links.by_thread if is_free else bench.links.by_event_loop) == [first, second]


@pytest.mark.parametrize(
    ("error", "raised", "text"),
    [
        (StorageFailed("no space left"), StorageFailed, "no space left"),
        (StorageCorrupt("damaged"), StorageCorrupt, "damaged"),
        (OSError(28, "No space left on device"), StorageFailed, "No space left on device"),
        (MemoryError("out of memory"), StorageFailed, "out of memory"),
    ],
)
def test_a_failure_is_raised_in_the_event_loop_and_ends_the_thread(
    bench: Bench, error: BaseException, raised: type[Exception], text: str
) -> None:
    bench.store.fails_with = error
    bench.submit(1)
    bench.wait_begun()
    bench.submit(2)
    bench.store.let(1)
    with pytest.raises(raised, match=text):
        bench.wait_for_waker()
    assert bench.synced == []
    bench.disk._thread.join(timeout=WAIT_S)
    assert not bench.disk._thread.is_alive()
    assert bench.store.groups == []  # what waited behind it was not written


def test_a_full_disk_is_waited_for(bench: Bench) -> None:
    bench.store.fails_with = StorageFull("no space left")
    bench.submit(1)
    for _ in range(3):
        bench.wait_begun()
        bench.store.let(1)
    assert bench.synced == []
    bench.wait_begun()
    assert bench.disk.is_full
    bench.store.fails_with = None
    bench.store.let(1)
    bench.wait_for_waker()
    assert bench.synced == [1]
    assert not bench.disk.is_full


def test_writes_before_a_full_disk_are_not_repeated(bench: Bench) -> None:
    full = StorageFull("no space left")
    full.done = 1
    bench.submit(1)
    bench.wait_begun()
    bench.submit(2, 3)
    bench.store.let(1)
    bench.wait_begun()
    bench.store.fails_with = full
    bench.store.let(1)
    bench.wait_begun()
    bench.store.fails_with = None
    bench.store.let(1)
    while bench.synced[-1:] != [3]:
        bench.wait_for_waker()
    assert bench.store.groups == [[1], [3]]


def test_stop_finishes_what_was_submitted() -> None:
    bench = Bench()
    bench.submit(1)
    bench.wait_begun()
    bench.submit(2, 3)
    bench.store.let(10)
    bench.disk.stop()
    assert [term for group in bench.store.groups for term in group] == [1, 2, 3]
    assert not bench.disk._thread.is_alive()
    bench.event_loop.close()
