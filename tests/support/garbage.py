"""A pytest plugin that limits each garbage collection to the objects of the running test.

A collection of what other tests have left can take seconds. It would count towards the test's limits of time, and run
their finalizers in the middle of it.
"""

import gc

import pytest

gc.set_threshold(50_000, 20, 100)
"""Collections are rare, as in a real member (`raftkv/server/collector.py`)."""


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """The modules and the thousands of tests live until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol():
    try:
        return (yield)
    finally:
        while gc.collect():  # freeing a struct with `gc=False` can leave more garbage
            pass
        gc.freeze()
