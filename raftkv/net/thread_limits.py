"""Limits of worker threads. trio's default limiter belongs to effects and to the embedding program, whose slow calls
may take all its threads. So raftkv's own work never uses it."""

from typing import Final

import trio

THREADS_MAX: Final = 40


class ThreadLimit:
    """Limits the threads for one kind of work. Each trio run gets a limiter of its own."""

    def __init__(self, threads: int = THREADS_MAX) -> None:
        self._threads = threads
        self._limiter = trio.lowlevel.RunVar[trio.CapacityLimiter | None]("limiter", default=None)

    @property
    def limiter(self) -> trio.CapacityLimiter:
        limiter = self._limiter.get()
        if limiter is None:
            limiter = trio.CapacityLimiter(self._threads)
            self._limiter.set(limiter)
        return limiter


def allow_default_threads(count: int) -> None:
    """Raise trio's default limit to `count`. Call this only in a trio run that raftkv has started."""
    limiter = trio.to_thread.current_default_thread_limiter()
    limiter.total_tokens = max(limiter.total_tokens, count)
