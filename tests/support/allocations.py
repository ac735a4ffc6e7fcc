"""Measures the memory that a piece of a test allocates."""

import sys
import tracemalloc
from contextlib import contextmanager

from tests.support.waiting import TIMEOUT_S


@contextmanager
def traced_memory():
    """Yield a function that returns the bytes that the body has allocated and not freed, and their peak.

    tracemalloc counts all threads, and pytest-xdist's thread builds a new queue whenever tests move between workers.
    So other threads get the GIL only if the body releases it."""
    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(TIMEOUT_S)
    tracemalloc.start()
    try:
        yield tracemalloc.get_traced_memory
    finally:
        tracemalloc.stop()
        sys.setswitchinterval(interval_s)
