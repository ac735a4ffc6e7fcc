"""The disk thread: appends to the log in the given order, with one sync for all waiting writes. Then it sends the
messages that have waited for the disk, and wakes the event loop if that waits, too.

While a sync runs, the next writes gather by themselves. So there is group commit without a timer. The thread makes one
system call for a batch (the store's `append`), and holds the interpreter lock only for a few lines, so it hardly
disturbs the event loop.

Messages wait for the disk if they promise something, such as "I have this entry". The leader and its clients wait for
them. So this thread sends them itself. The event loop would first have to wake up.

A failed write ends the process (`errors.StorageFailed`): the event loop raises the exception in `error`. A full disk
does not. The thread repeats the append until there is space, and nothing is acknowledged meanwhile.
"""

import threading
from collections import deque
from collections.abc import Callable, Sequence
from queue import SimpleQueue
from typing import Protocol

from raftkv.errors import Fatal, StorageFailed, StorageFull
from raftkv.net.event_loop import EventLoop
from raftkv.portable.polling import ARRIVED, WakeupFd
from raftkv.raft.messages import RaftMessage
from raftkv.runtime.clock import now_ns
from raftkv.storage.interface import LogStore, Write

FULL_WAIT_S = 0.1
"""How long to wait for space before the next try."""


Promises = Sequence[tuple[int, RaftMessage]]
"""(member, message that must not leave before certain writes are durable)"""


class PromiseLinks(Protocol):
    """The part of `Links` that the disk thread needs."""

    def send_promises(self, promises: Promises) -> Promises:
        """Send from the disk thread. Returns what only the event loop can send."""

    def send_all(self, sends: Promises) -> None: ...


class DiskThread:
    def __init__(
        self,
        store: LogStore,
        event_loop: EventLoop,
        links: PromiseLinks,
        on_synced: Callable[[int], None],
        on_duration: Callable[[int], None] = lambda _duration_ns: None,
        is_awaited: Callable[[], bool] = lambda: True,
    ) -> None:
        """on_synced: called with the number of the last durable write. on_duration: called with the time that each
        append took, in nanoseconds. is_awaited: whether to wake the event loop when writes are durable."""
        self._store = store
        self._links = links
        self._on_synced = on_synced
        self._on_duration = on_duration
        self.is_full = False
        """Whether an append waits for space."""

        self._durations_ns: deque[int] = deque()
        """How long each append since the last `on_event` took."""

        self._queue: SimpleQueue[tuple[int, Write | None, Promises] | None] = SimpleQueue()
        self._unsent: deque[tuple[int, RaftMessage]] = deque()
        """Promises that the event loop has to send."""

        self._wakeup = WakeupFd()
        self._is_awaited = is_awaited
        self.done = self.told = 0
        """The number of the last durable write, and the last one that `on_synced` was told."""

        self._error: BaseException | None = None
        self._stopping = threading.Event()
        self._event_loop = event_loop
        event_loop.add(self._wakeup.fd, self, ARRIVED)
        self._thread = threading.Thread(target=self._run, name="disk", daemon=True)
        self._thread.start()

    def submit(self, sequence: int, write: Write | None, promises: Promises = ()) -> None:
        """Write `write`, if there is one. Send `promises` as soon as everything submitted until now is durable."""
        self._queue.put((sequence, write, promises))

    def on_event(self, events: int) -> None:  # noqa: ARG002
        self._wakeup.clear()
        if self._error is not None:
            raise self._error if isinstance(self._error, Fatal) else StorageFailed(str(self._error)) from self._error
        if self._unsent:
            unsent = [self._unsent.popleft() for _ in range(len(self._unsent))]
            self._links.send_all(unsent)
        self.tell()

    def tell(self) -> None:
        """Tell the event loop which writes are durable, and how long they took."""
        while self._durations_ns:
            self._on_duration(self._durations_ns.popleft())
        self.told = self.done
        self._on_synced(self.told)

    def _run(self) -> None:
        queue = self._queue
        stopping = False
        while not stopping and self._error is None:
            item = queue.get()
            writes: list[Write] = []
            promises: list[tuple[int, RaftMessage]] = []
            while item is not None:
                sequence, write, promised = item
                if write is not None:
                    writes.append(write)
                promises += promised
                if queue.empty():
                    break
                item = queue.get()
            stopping = item is None
            try:
                if writes:
                    began_ns = now_ns()
                    self._append(writes)
                    self._durations_ns.append(now_ns() - began_ns)
                    self.done = sequence
                if promises:
                    self._unsent += self._links.send_promises(promises)
            except BaseException as error:
                self._error = error
            if (writes and self._is_awaited()) or self._unsent or self._error is not None:
                self._wakeup.set()

    def _append(self, writes: list[Write]) -> None:
        """Append until there is space. Raises StorageFailed, and StorageFull if the thread is stopped before."""
        while True:
            try:
                self._store.append(writes)
            except StorageFull as full:
                self.is_full, writes = True, writes[full.done :]
                if self._stopping.wait(FULL_WAIT_S):
                    raise
            else:
                self.is_full = False
                return

    def stop(self) -> None:
        """Finish the submitted writes, as far as there is space, and end the thread. The store stays open."""
        self._stopping.set()
        self._queue.put(None)
        self._thread.join()
        self._event_loop.remove(self._wakeup.fd)
        self._wakeup.close()
