"""A machine whose effects make blocking calls, and a `StateMachine` with a large state."""

import hashlib
import threading
import time

import raftkv
from tests.support.visits import Visits

POOL = threading.BoundedSemaphore(100)
POOL_TIMEOUT_S = 5
"""The size and the timeout of httpx's default pool."""


def call_through_pool():
    if not POOL.acquire(timeout=POOL_TIMEOUT_S):
        raise TimeoutError("the pool has no free connection")
    threading.Event().wait(1)
    POOL.release()


def compute_and_wait():
    """Like a call with `requests`, which holds the interpreter lock for some milliseconds."""
    for _ in range(2):
        until_s = time.thread_time() + 0.001
        while time.thread_time() < until_s:
            pass
        threading.Event().wait(0.1)


class SlowCalls(raftkv.Machine):
    @raftkv.write
    def request(self, kind: str, count: int) -> None:
        for _ in range(count):
            self.call(kind)

    @raftkv.effect(durable=True)
    async def call(self, kind: str) -> None:
        await raftkv.offload(call_through_pool if kind == "pooled" else compute_and_wait)


class LargeVisits(Visits):
    """Each visited page takes a MiB."""

    def snapshot(self):
        for page in self.counts:
            yield page.ljust(1 << 20)

    def restore(self, slices):
        self.counts = {each.rstrip(): 1 for each in slices}

    def state_hash(self):
        digest = hashlib.sha256()
        for each in self.snapshot():
            digest.update(each)
        return digest.digest()
