"""Endless loops, failing timers and failing effects are reported, and the member survives them."""

import logging
import re
import shlex
import subprocess
import sys
import threading

import pytest
import trio

import raftkv
from raftkv.errors import CommandError
from raftkv.frontend.health_watch import own_report
from raftkv.health import problems
from raftkv.runtime.user_code import watchdog
from raftkv.runtime.user_code.read_timeout import InterruptibleReads, ReadTimedOut
from raftkv.web.metrics import metrics_of
from tests.integration.cluster import Cluster
from tests.support.buggy_code import RELEASED, Buggy, buggy
from tests.support.embedding import FAST
from tests.support.waiting import TIMEOUT_S, let_run_until, wait_until

IMPATIENT = FAST | {"machine.read_timeout_ms": 50}


@pytest.fixture(autouse=True)
def quick_watchdog(monkeypatch):
    monkeypatch.setattr(watchdog, "CHECK_MS", 10)
    RELEASED.clear()
    last_resort = threading.Timer(TIMEOUT_S, RELEASED.set)
    last_resort.start()
    yield
    last_resort.cancel()
    last_resort.join()


async def test_an_endless_read_is_interrupted_and_the_rest_of_its_pipeline_is_answered(tmp_path, caplog):
    async with raftkv.open_server(Buggy, data=tmp_path, settings=IMPATIENT) as server:
        await server.write("CHOOSE", "none")
        async with await trio.open_tcp_stream("127.0.0.1", server.port) as stream:
            await stream.send_all(b"ENDLESS_READ\r\nCHOSEN\r\nQUIT\r\n")
            replies = b"".join([chunk async for chunk in stream])
    assert re.match(rb"-ERR .*machine.read_timeout_ms.*\r\n\$4\r\nnone\r\n", replies)
    assert re.search(r"read_interrupted.*buggy_code.py.*in endless_read", caplog.text)


@pytest.mark.long
async def test_an_endless_write_of_a_machine_is_interrupted_and_changes_nothing(tmp_path, caplog):
    async with raftkv.open_server(Buggy, data=tmp_path, settings=FAST | {"raft.stall_ms_max": 1000}) as server:
        await server.write("CHOOSE", "none")
        with pytest.raises(CommandError, match="stall_ms_max"):
            await server.write("ENDLESS_WRITE")
        assert await server.read("CHOSEN") == b"none"
    assert re.search(r"write_interrupted.*buggy_code.py.*in endless_write", caplog.text)


@pytest.mark.long
@pytest.mark.parametrize(
    "command", [("BUGGY.ENDLESS", "key"), ("EVAL_RO", "return redis.call('buggy.endless', KEYS[1])", 1, "key")]
)
async def test_an_endless_read_of_an_extension_is_interrupted(tmp_path, command):
    async with raftkv.open_server(data=tmp_path, extensions=[buggy], settings=IMPATIENT) as server:
        await server.write("SET", "key", "value")
        with pytest.raises(CommandError, match="read_timeout_ms"):
            await server.read(*command)
        assert await server.read("GET", "key") == b"value"


@pytest.mark.long
@pytest.mark.parametrize(
    ("code", "pipeline"),
    [
        ({"machine": Buggy}, b"CHOOSE kept;ENDLESS_READ;CHOSEN"),
        ({"extensions": [buggy]}, b"SET key kept;BUGGY.ENDLESS key;GET key"),
        ({"extensions": [buggy]}, b"MULTI;SET key kept;BUGGY.ENDLESS key;GET key;EXEC"),
    ],
)
async def test_an_endless_read_behind_a_write_is_interrupted_also_after_a_restart(tmp_path, code, pipeline, caplog):
    for _ in range(2):
        async with raftkv.open_server(**code, data=tmp_path, settings=IMPATIENT) as server:
            await server.await_leader()
            async with await trio.open_tcp_stream("127.0.0.1", server.port) as stream:
                await stream.send_all((pipeline + b";QUIT;").replace(b";", b"\r\n"))
                replies = b"".join([chunk async for chunk in stream])
        assert re.search(rb"OK\r\n-ERR .*machine.read_timeout_ms.*\r\n\$4\r\nkept\r\n", replies)
    assert caplog.text.count("read_interrupted") == 2


async def test_a_read_inside_a_log_entry_is_reported_but_never_interrupted(tmp_path, monkeypatch, caplog):
    def release_when_reported(record):
        if "entry_stuck" in record.getMessage() and "in endless" in record.getMessage():
            RELEASED.set()
        return True

    monkeypatch.setattr(watchdog, "STUCK_MS", 200)
    monkeypatch.setattr(logging.getLogger("raftkv"), "filters", [release_when_reported])
    script = "redis.call('SET', KEYS[1], 1) return redis.call('buggy.endless', KEYS[1])"
    async with raftkv.open_server(data=tmp_path, extensions=[buggy], settings=IMPATIENT) as server:
        assert await server.write("EVAL", script, 1, "key") == 1
    assert "entry_stuck" in caplog.text


@pytest.mark.long
def test_an_interruption_never_arrives_after_the_read():
    reader, reads = threading.get_ident(), InterruptibleReads()

    def interrupt_all():
        while not RELEASED.wait(0.0001):
            if running := reads.running:
                running.interrupt(reader)

    thread = threading.Thread(target=interrupt_all)
    thread.start()
    interrupted = 0
    try:
        while interrupted < 30 and thread.is_alive():
            try:
                reads.run(lambda: None)
            except ReadTimedOut:
                interrupted += 1
    finally:
        RELEASED.set()
        thread.join()
    assert interrupted == 30
    assert reads.running is None


@pytest.mark.long
@pytest.mark.parametrize(
    ("bug", "kind", "metric"),
    [
        ("on_time", "timer_stuck", "internal_errors_total"),
        ("deadline_ms", "timer_stuck", "timer_stuck_seconds"),
        ("deadline stays", "timer_stuck", "timer_stuck_seconds"),
        ("effect", "effect_stuck", "effects_failed_total"),
    ],
)
@pytest.mark.internal_errors("on_time", "deadline_ms")
async def test_a_failing_timer_or_effect_is_a_problem_until_it_works(tmp_path, monkeypatch, bug, kind, metric):
    monkeypatch.setattr(problems, "STUCK_CODE_S", 1)
    async with raftkv.open_server(Buggy, data=tmp_path, settings=FAST | {"effects.retry_ms_max": 100}) as server:
        frontend = server._member.frontend

        def has_problem():
            return kind in [each.kind for each in problems.assess([own_report(frontend)]).problems]

        await server.write("CHOOSE", bug)
        await let_run_until("the problem is found", has_problem)
        assert re.search(f"raftkv_{metric} [1-9]", metrics_of(frontend))
        await server.write("CHOOSE", "")
        await let_run_until("the problem is gone", lambda: not has_problem())


@pytest.mark.long
@pytest.mark.parametrize("command", ["ENDLESS_WRITE", pytest.param("ENDLESS_MATCH", marks=pytest.mark.deep)])
def test_a_member_with_an_endless_write_stops_and_its_logged_command_repairs_it(tmp_path, command):
    with Cluster(tmp_path / "with space", 1, "--extension", "tests.support.buggy_code:buggy") as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            client("SET", "key", "none")
            index = client.status()["last"]
            client.send(f"BUGGY.{command}", "key")
            applying = member.data / "APPLYING"
            wait_until("the write runs", lambda: int.from_bytes(applying.read_bytes()[:8], "little") > index)
            assert member.terminate() == 3
        log = member.log_text().partition("stop_forced")[2]
        assert command in log
        assert f"in {command.lower()}\n" in log
        recovery = shlex.split(re.search("`(.*?)`", log)[1])
        subprocess.run([sys.executable, "-m", *recovery, "--yes"], check=True, capture_output=True)
        member.start()
        with cluster.wait_leader().client() as client:
            assert client("GET", "key") == b"none"
