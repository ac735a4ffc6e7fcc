"""For tests that run under asyncio. pytest gives all other async tests to trio."""

import asyncio
import functools

from tests.support.waiting import TIMEOUT_S, wait_until


def under_asyncio(test):
    @functools.wraps(test)
    def run(**fixtures):
        asyncio.run(asyncio.wait_for(test(**fixtures), 2 * TIMEOUT_S))

    return run


async def until(what, probe):
    return await asyncio.to_thread(wait_until, what, probe)
