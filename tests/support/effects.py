"""Drives real members that run effects."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from tests.integration.cluster import ReplyError, wait_until


def call(member, *argv):
    with member.client() as client:
        return client(*argv)


def wait_empty_outbox(status, timeout_s=60):
    wait_until("the outbox is empty", lambda: status()["outbox"] == 0, timeout_s)


@contextmanager
def repeating(interval_s, *steps):
    """Call each step at this interval, in a thread of its own."""
    is_over = threading.Event()

    def repeat(step):
        while not is_over.wait(interval_s):
            with suppress(OSError, ReplyError):
                step()

    with ThreadPoolExecutor(len(steps)) as pool:
        futures = [pool.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            is_over.set()
    for future in futures:
        future.result()
