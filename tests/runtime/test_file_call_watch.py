"""Liveness heartbeats end when the event loop is blocked in a file call, and for no other wait."""

import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

from raftkv.runtime import clock
from raftkv.runtime.disk import file_call_watch
from raftkv.runtime.disk.file_call_watch import BLOCKED_MS, FileCallWatch
from raftkv.runtime.peers.liveness_thread import LivenessThread
from raftkv.settings import RaftSection
from raftkv.storage.files import Files
from raftkv.wire.peer import LivenessHeartbeat
from tests.support.waiting import wait_until


def test_no_liveness_heartbeat_leaves_during_a_blocked_file_call(tmp_path, monkeypatch):
    """Opening a named pipe blocks until it has a writer."""
    monkeypatch.setattr(file_call_watch, "BLOCKED_MS", 10)
    os.mkfifo(pipe := tmp_path / "pipe")
    seen = []

    def make_liveness():
        seen.append("heartbeat")
        return LivenessHeartbeat(1, True)

    near, far = socket.socketpair()
    near.setblocking(False)
    with ThreadPoolExecutor(1) as event_loop, far:
        arguments = RaftSection(heartbeat_interval_ms=10), make_liveness, lambda: clock.now_ms() - 1000, seen.append
        liveness = event_loop.submit(LivenessThread, *arguments).result()
        liveness.add(2, 20, near)
        opened = event_loop.submit(Files().open_read, str(pipe))
        try:
            wait_until("the call is reported", lambda: "open_read" in seen)
            liveness.beat(clock.now_ms() + 20)
            assert seen[-1] == "open_read"
        finally:
            pipe.write_bytes(b"")
            os.close(opened.result())
        wait_until("the heartbeats resume", lambda: seen[-1] == "heartbeat")
        liveness.stop()


def test_other_code_may_wait_for_long():
    blocked, done = [], threading.Event()
    with ThreadPoolExecutor(1) as event_loop:
        watch = event_loop.submit(FileCallWatch, blocked.append).result()
        event_loop.submit(done.wait)
        for looks in range(10):
            watch.look(looks * BLOCKED_MS)
        done.set()
    assert not blocked
