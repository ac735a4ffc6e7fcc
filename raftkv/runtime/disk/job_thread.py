"""The job thread: does the work with snapshot files. The disk thread does not, because syncs of the log would have to
wait for this work.

One job runs after another. Its result, or the OSError or Fatal that it raises, comes back in the event loop. Any other
exception is a bug, and ends the member's incarnation.
"""

import threading
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any

from raftkv.net.event_loop import EventLoop, Waker
from raftkv.replica.snapshots.file_jobs import Job


class JobThread:
    def __init__(self, event_loop: EventLoop, on_done: Callable[[Job, object, Exception | None], None]) -> None:
        self._queue: SimpleQueue[Job | None] = SimpleQueue()
        self._done: deque[tuple[Job, Any, Exception | None]] = deque()
        self._bug: Exception | None = None
        self._waker = Waker(event_loop, self._on_wake)
        self._on_done = on_done
        self._thread: threading.Thread | None = None

    def submit(self, jobs: list[Job]) -> None:
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="snapshots", daemon=True)
            self._thread.start()
        for job in jobs:
            self._queue.put(job)

    def _on_wake(self) -> None:
        while self._done:
            self._on_done(*self._done.popleft())
        if self._bug is not None:
            raise self._bug

    def _run(self) -> None:
        while self._bug is None and (job := self._queue.get()) is not None:
            try:
                self._done.append((job, *job.execute()))
            except Exception as bug:
                self._bug = bug
            self._waker.wake()

    def stop(self) -> None:
        """Finish the submitted jobs, and end the thread. Their results are ignored."""
        if self._thread is not None:
            self._queue.put(None)
            self._thread.join()
        self._waker.close()
