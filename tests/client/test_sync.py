"""The synchronous client: how it is kept and closed, and what a signal does to it."""

import gc
import itertools
import signal
import subprocess
import sys
import threading
from contextlib import ExitStack, suppress
from typing import Any

import pytest
import trio

import raftkv
from raftkv.client import trio_thread
from raftkv.commands.failures import NO_LEADER
from raftkv.errors import NotDone
from tests.client.fake import SILENCE, FakeCluster
from tests.support.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.slow

PROGRAM = """
import os, signal, sys, threading
import raftkv, trio

def left():
    sockets = 0
    for fd in os.listdir("/proc/self/fd"):
        try:
            sockets += os.readlink(f"/proc/self/fd/{fd}").startswith("socket:")
        except FileNotFoundError:
            pass  # that of the listing itself
    return sorted(thread.name for thread in threading.enumerate()), sockets

def interrupted_run(*arguments):
    os.kill(os.getpid(), signal.SIGINT)
    return run(*arguments)

run = trio.run
if sys.argv[2] == "start":
    trio.run = interrupted_run
assert left() == (["MainThread"], 0), left()
patient = dict(silence_ms_max=3_600_000, retry_for_ms=3_600_000)  # nobody else ends the call
try:
    with raftkv.connect_sync([sys.argv[1]], exactly_once=sys.argv[2] == "once", **patient) as client:
        client.call(*sys.argv[3:])
except KeyboardInterrupt:
    print("interrupted", *left())
"""


@pytest.fixture
async def one(nursery: trio.Nursery) -> FakeCluster:
    cluster = FakeCluster()
    await cluster.start(nursery)
    return cluster


@pytest.mark.long
@pytest.mark.parametrize("reply", [SILENCE, NO_LEADER])
@pytest.mark.parametrize("mode", ["plain", "once"])
async def test_an_interrupted_call_leaves_no_thread_and_no_socket(one: FakeCluster, reply: Any, mode: str) -> None:
    """Whether it waits for a reply, or for the next attempt."""
    asked = trio.Event()

    def answer(argv: list[bytes]) -> Any:
        if argv[:2] == [b"RAFT.SESSION", b"OPEN"]:
            return 1
        if b"SET" in argv:
            asked.set()
            return reply
        return b"OK"

    one.members[0].answer = answer
    arguments = [sys.executable, "-c", PROGRAM, one.addresses[0], mode, "SET", "a", "1"]
    with trio.fail_after(60):
        process = await trio.lowlevel.open_process(arguments, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        try:
            await asked.wait()
            process.send_signal(signal.SIGINT)
            assert process.stdout is not None
            said = b"".join([part async for part in process.stdout])
        finally:
            process.kill()
            await process.wait()
    assert said.decode() == "interrupted ['MainThread'] 0\n"


async def test_an_interrupted_start_leaves_no_thread_and_no_socket(one: FakeCluster) -> None:
    arguments = [sys.executable, "-c", PROGRAM, one.addresses[0], "start", "SET", "a", "1"]
    with trio.fail_after(60):
        done = await trio.run_process(arguments, capture_stdout=True, stderr=subprocess.STDOUT)
    assert done.stdout.decode() == "interrupted ['MainThread'] 0\n"
    assert one.members[0].asked == []


def call_with_signal(client, step):
    """Raise at the `step`th place at which a signal handler can run. Returns whether the call has that many."""
    steps = itertools.count()

    def interrupt(frame, event, function):
        if event == "c_return" and function.__name__ == "__enter__":  # no handler runs before the block has begun
            return
        if event in ("call", "c_return") and next(steps) == step:
            raise TimeoutError

    with suppress(TimeoutError):
        sys.setprofile(interrupt)
        client.call("GET", "interrupted")
        sys.setprofile(None)
    return next(steps) > step


def test_a_call_works_after_an_exception_at_any_place_of_the_last_one(member, monkeypatch):
    monkeypatch.setattr(trio_thread, "CANCEL_S_MAX", 0)
    member.answer = lambda argv: argv[1]
    replies = []

    def work():
        with raftkv.connect_sync([member.address]) as client:
            while call_with_signal(client, len(replies)):
                replies.append(client.call("GET", "next"))

    thread = threading.Thread(target=work, daemon=True)
    gc.disable()  # the exception must not hit a finalizer
    thread.start()
    thread.join(TIMEOUT_S)
    gc.enable()
    assert not thread.is_alive()
    assert set(replies) == {b"next"}


@pytest.mark.parametrize("is_used", [False, True])
def test_a_kept_client_starts_at_its_first_call_and_stays_closed(member, is_used):
    threads = set(threading.enumerate())
    client = raftkv.connect_sync([member.address])
    assert (client.addresses, client.leader) == ((member.address,), "")
    assert set(threading.enumerate()) <= threads
    if is_used:
        assert (client.call("GET", "a"), client.leader) == (b"OK", member.address)
    client.close()
    client.close()
    with pytest.raises(NotDone, match="the client is closed"):
        client.call("GET", "a")
    assert set(threading.enumerate()) <= threads


def test_a_client_lives_as_long_as_it_is_referenced(member):
    threads = set(threading.enumerate())
    client = ExitStack().enter_context(raftkv.connect_sync([member.address]))
    assert client.call("GET", "a") == b"OK"
    del client
    wait_until("it is closed", lambda: set(threading.enumerate()) <= threads and not member.open_connections)


def test_it_is_a_decorator_too(member):
    decorated = raftkv.connect_sync([member.address])(abs)
    assert [decorated(-1), decorated(-2)] == [1, 2]


def test_wrong_arguments_are_refused_before_the_first_call(member):
    with pytest.raises(ValueError, match="nonsense"):
        raftkv.connect_sync(["nonsense"])
    with pytest.raises(TypeError, match="exactly_twice"):
        raftkv.connect_sync([member.address], exactly_twice=True)
