"""Effects of an embedded member, which shares trio's threads with its program."""

import json
import re
import threading
from pathlib import Path

import pytest
import trio

import raftkv
from raftkv.frontend.health_watch import own_report
from raftkv.health import problems
from raftkv.net.dialling import open_tcp_stream
from raftkv.testing import check_code
from tests.support.billing import Billing
from tests.support.embedding import FAST
from tests.support.receiver import Receiver
from tests.support.reminders import EditedTimer, Fixed, Reminders
from tests.support.waiting import TIMEOUT_S, let_run_until

pytestmark = pytest.mark.slow


async def test_the_example_of_the_guide_sends_its_idempotency_key_after_an_outage(tmp_path):
    page, names, receiver = Path(__file__).parents[2] / "docs/guides/effects.md", {"__name__": __name__}, Receiver()
    exec(re.search(r"(?s)```python\n(.*?)```", page.read_text("utf-8"))[1], names)
    machine = names["Orders"](mail_url=f"http://127.0.0.1:{receiver.port}/mails")
    async with raftkv.open_server(machine, data=tmp_path, settings=FAST) as server:
        assert await server.write("ORDER.ADD", "ann", "tea") == 1
        outbox = server._member.replica.system_machine.outbox
        [effect_id] = outbox.waiting
        await let_run_until("it has failed", lambda: server._member.frontend.effects.failed)
        with receiver:
            await let_run_until("it is done", lambda: not outbox)
    assert json.loads(receiver.accepted[effect_id]) == {"to": "ann", "text": "order 1: tea"}


async def test_a_stop_finishes_the_running_effects_and_records_them(tmp_path):
    with Receiver() as receiver:
        async with raftkv.open_server(Billing(receiver.port), data=tmp_path, settings=FAST) as server:
            await server.write("BILL_AND_MAIL", "ann", "0.2")
            await let_run_until("they run", lambda: receiver.requests)
            outbox = server._member.replica.system_machine.outbox
    assert (sorted(receiver.bodies), len(outbox)) == (["bill ann", "mail ann"], 0)


@pytest.mark.long
@pytest.mark.internal_errors("MemoryError")
async def test_a_member_restarts_and_resolves_names_while_effects_hold_all_threads(tmp_path):
    released, threads = threading.Event(), trio.to_thread.current_default_thread_limiter()

    class Stuck(Billing):
        async def in_thread(self, seconds):
            await trio.to_thread.run_sync(released.wait, 2 * TIMEOUT_S)

        def is_command(self, argv):
            if argv[0] == b"BILL":
                raise MemoryError
            return True

    async with raftkv.open_server(Stuck, data=tmp_path, settings=FAST) as server:
        try:
            await server.write_many([("MISBEHAVE", "in_thread", 0)] * 45)
            await let_run_until("all threads are taken", lambda: not threads.available_tokens)
            first = server._supervisor.member
            async with await open_tcp_stream("localhost", server.port) as stream:
                await stream.send_all(b"BILL x\r\n")
                await let_run_until("it has restarted", lambda: server._supervisor.member not in (first, None))
            assert await server.read("BILLED") == 0
            assert threads.borrowed_tokens == 40
        finally:
            released.set()


async def test_a_delayed_reply_also_waits_for_the_result(tmp_path):
    async with raftkv.open_server(Reminders, data=tmp_path, settings=FAST) as server:
        await server.invoke(Reminders.request, "a")
        assert await server.read_dirty("NOTES") == [b"a"]


@pytest.mark.long
async def test_a_failing_result_is_reported_and_completes_under_a_new_version(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(problems, "STUCK_CODE_S", 1)
    settings = FAST | {"effects.outbox_max": 1, "snapshot.idle_bytes_max": 0, "snapshot.stop_timeout_ms": 0}
    async with raftkv.open_server(Reminders, data=tmp_path, settings=settings) as server:
        await server.invoke(Reminders.remind, "a", 0)
        await server.invoke(Reminders.request, "refuses")
        frontend = server._member.frontend

        def reported():
            return [each.text for each in problems.assess([own_report(frontend)]).problems if "'fetch'" in each.text]

        assert "backlog is 1, and it last raised ResultNotRecorded" in (await let_run_until("it shows", reported))[0]
        assert "its write has failed: ERR not today" in caplog.text
        assert frontend.replica.admission.outbox_is_full
    assert check_code(tmp_path, Fixed) == []
    assert check_code(tmp_path, EditedTimer) == []  # the log has the timer's outcome
    async with raftkv.open_server(Fixed, data=tmp_path, settings=settings) as server:
        await let_run_until("it succeeds", lambda: server._member.frontend.effects.run)
        assert await server.invoke(Reminders.notes) == ["a", "refuses"]
