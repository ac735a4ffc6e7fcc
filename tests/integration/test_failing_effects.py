"""Real members cope with receivers that stay dead, hang or are slow, and an operator discards their effects."""

import json
import re
import shlex
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager, suppress
from random import Random

import pytest

from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.support.archives import flags, raftkv, restored, wait_written
from tests.support.couriers import check_endings
from tests.support.effects import call, repeating, wait_empty_outbox
from tests.support.receiver import Receiver

pytestmark = pytest.mark.processes

COURIER = "--machine", "tests.support.couriers:Courier"
BILLING = "--machine", "tests.support.billing:Billing"


@contextmanager
def timing_reads(member, command):
    """Yields the seconds that each read has taken."""
    waits_s = []

    def read():
        began_s = time.monotonic()
        try:
            client(command)
        finally:
            waits_s.append(time.monotonic() - began_s)

    with member.client() as client, repeating(0.01, read):
        yield waits_s
    print(f"the slowest of {len(waits_s)} reads took {max(waits_s):.3f} s")


def outbox(member, *more, code=0):
    return raftkv("outbox", "--at", f":{member.port}", *more, code=code)


def listed(member, *more):
    return json.loads(outbox(member, "--json", *more))


def follower_of(cluster):
    leader = cluster.wait_leader()
    return next(each for each in cluster if each is not leader)


def test_the_command_line_lists_filters_and_discards_on_a_paused_copy(tmp_path):
    with Cluster(tmp_path, 1, *COURIER, "--effects-paused=yes", f"--audit-file={tmp_path / 'audit'}") as cluster:
        member = cluster.wait_leader()
        for url, first, count in [("/hook/10", 0, 2), ("/hook/1", 2, 1200), ("\x1b" + "x" * 300_000, 2000, 1)]:
            call(member, "SEND", url, first, count)
        page = listed(member, "--count", 1)
        assert [(row["name"], row["arguments"]) for row in page["rows"]] == [("deliver", ["/hook/10", 0])]
        assert 'deliver  (0 attempts)  ["/hook/10", 1]' in outbox(member, "--cursor", page["cursor"], "--count", 1)
        assert "no terminal" in outbox(member, "--discard", "--name", "deliver", code=2)
        output = outbox(member, "--discard", "--argument", "/hook/1", "--yes")
        assert all(each in output for each in ("gets no result", "too long to compare", "Discarded 1,200 effects."))
        printed = re.findall(r"^\d+\.\d+$", output, re.MULTILINE)
        assert len(printed) == 1200
        wait_until("the IDs are audited", lambda: printed[-1] in (tmp_path / "audit").read_text())
        page = listed(member, "--argument", 1)
        assert [row["arguments"] for row in page["rows"]] == [["/hook/10", 1]]
        assert "Discarded 1 effect." in outbox(member, "--discard", "--yes", *page["too_long"])
        assert member.status()["outbox"] == 2


@pytest.mark.long
@pytest.mark.timed
@pytest.mark.deep
def test_the_printed_remedy_makes_room_in_a_full_outbox(tmp_path):
    with Cluster(tmp_path, 3, *BILLING, "--machine-options", f"port={Receiver().port}") as cluster:
        leader = cluster.wait_leader()
        with leader.client() as client:
            for _ in range(200):
                client.send_all([("BILL", "/hook/1")] * 495 + [("BILL", "/hook/10")] * 5)
                assert {client.receive() for _ in range(500)} == {b"OK"}
        with pytest.raises(ReplyError, match="BUSY"):
            call(leader, "BILL", "refused")
        [remedy] = re.findall(r"`raftkv\s+outbox(\s+--discard[^`]*)`", raftkv("status", f":{leader.port}"))
        with timing_reads(leader, "BILLED") as waits_s:
            output = outbox(follower_of(cluster), *shlex.split(remedy.replace("VALUE", "/hook/1")), "--yes")
        assert "Discarded 99,000 effects." in output
        assert [row["arguments"][0] for row in listed(leader, "--count", 0)["rows"]] == ["/hook/10"] * 1000
        assert call(leader, "BILL", "accepted") == b"OK"
        assert max(waits_s) < 0.25


@pytest.mark.long
@pytest.mark.timed
@pytest.mark.deep
def test_many_effects_for_a_closed_port_are_given_up_without_an_election(tmp_path):
    with Cluster(tmp_path, 3, *COURIER) as cluster:
        leader, url = cluster.wait_leader(), Receiver().url
        term = leader.status()["term"]
        with timing_reads(leader, "COUNT") as waits_s:
            for first in range(0, 20_000, 200):
                call(leader, "SEND", url, first, 200)
            wait_empty_outbox(leader.status, 600)
        assert check_endings(call(leader, "ENDED"), []) == {"URLError": 20_000}
        status = leader.status()
        assert (status["term"], status["effects_failed"], status["effects_given_up"]) == (term, 100_000, 20_000)
        assert max(waits_s) < 1


@pytest.mark.long
@pytest.mark.timed
@pytest.mark.deep
def test_failing_calls_cause_no_election_beside_busy_processes(tmp_path):
    with Cluster(tmp_path, 3, *COURIER) as cluster, ExitStack() as stack:
        leader, url = cluster.wait_leader(), Receiver().url
        follower, term, end_s = follower_of(cluster), leader.status()["term"], time.monotonic() + 180
        for _ in range(5):
            # Linux may share the CPU between sessions, and each member has its own.
            busy = subprocess.Popen([sys.executable, "-c", "while True: pass"], start_new_session=True)
            stack.callback(stack.enter_context(busy).kill)

        def fill_outbox():
            if leader.status()["outbox"] < 20_000:
                call(leader, "SEND", url, call(leader, "COUNT"), 200)

        with timing_reads(leader, "COUNT"), repeating(0.05, fill_outbox):
            wait_until("the time is over", lambda: time.monotonic() > end_s or follower.status()["term"] > term, 200)
        status = leader.status()
        print(f"{status['effects_failed']} attempts have failed")
        assert follower.status()["term"] == term
        assert status["effects_failed"] > 1000


@pytest.mark.long
@pytest.mark.parametrize("kind", ["WithAsyncio", "Blocking", "InThreadOfAsyncio"])
def test_each_effect_sends_one_request_and_hanging_calls_delay_no_stop(tmp_path, kind):
    machine = "--machine", f"tests.support.shared_clients:{kind}"
    with Receiver() as receiver, Cluster(tmp_path, 1, *machine) as cluster:
        member = cluster.wait_leader()
        for first in range(0, 100, 10):
            call(member, "SEND", receiver.url, first, 10)
            wait_empty_outbox(member.status)
        assert len(receiver.requests) == len(receiver.accepted) == 100
        assert len(receiver.ports) < 50 or kind == "InThreadOfAsyncio"
        receiver.answers.clear()
        receiver.ports.clear()
        call(member, "SEND", receiver.url, 100, 10)
        wait_until("the calls hang", lambda: len(receiver.ports) == 10)
        assert member.terminate() == 0
    assert "effects_interrupted=10" in member.log_text()
    assert not re.search("effect_abandoned|stop_forced", member.log_text())


@pytest.mark.long
@pytest.mark.deep
def test_a_call_that_is_slower_than_the_default_timeout_runs_once(tmp_path):
    with Receiver() as receiver, Cluster(tmp_path, 1, *COURIER) as cluster:
        member = cluster.wait_leader()
        call(member, "SEND_SLOWLY", receiver.url, 40)
        wait_empty_outbox(member.status, 100)
        assert (len(receiver.requests), member.status()["effects_failed"]) == (1, 0)


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("seed", [1, 2])
def test_each_effect_ends_in_exactly_one_way(tmp_path, seed):
    chance, discards, dead = Random(seed), [], Receiver()
    with Receiver() as receiver, Cluster(tmp_path, 3, *COURIER, "--effects-retry-ms-min=2") as cluster:
        for number in range(0, 1500, 10):
            leader = cluster.wait_leader()
            with suppress(OSError, ReplyError), leader.client() as client:
                client("SEND", chance.choice([receiver, dead]).url, number, 10)
                rows = client("RAFT.OUTBOX", "LIST")[1]
                for row in map(json.loads, chance.sample(rows, min(2, len(rows)))):
                    discards.append((row["arguments"][1], None))
                    client.send("RAFT.OUTBOX", "DISCARD", row["id"])
                    if chance.random() < 0.03:
                        chance.choice([leader.kill, leader.terminate])()
                        leader.start()
                    discards[-1] = row["arguments"][1], client.receive()
        cluster.wait_linked()
        leader = cluster.wait_leader()
        wait_empty_outbox(leader.status)
        print(leader.status()["term"], endings := check_endings(call(leader, "ENDED"), discards))
        assert endings.keys() >= {"result", "URLError", "discard"}
        raftkv("member", "verify", "--at", f":{leader.port}")


@pytest.mark.long
@pytest.mark.deep
def test_each_effect_ends_in_exactly_one_way_after_a_restore(tmp_path):
    chance, archive, dead = Random(1), tmp_path / "archive", Receiver()
    serve = *COURIER, "--effects-retry-ms-min=2"
    discards, discards_by_index = [], {}
    with Receiver() as receiver:
        with Cluster(tmp_path, 1, *serve, *flags(archive)) as cluster, cluster.wait_leader().client() as client:
            wait_written(archive, cluster.wait_leader())
            for number in range(0, 500, 10):
                client("SEND", chance.choice([receiver, dead]).url, number, 10)
                rows = map(json.loads, client("RAFT.OUTBOX", "LIST", 1)[1])
                discards += [(row["arguments"][1], client("RAFT.OUTBOX", "DISCARD", row["id"])) for row in rows]
                if (status := client.status())["outbox"]:
                    discards_by_index[status["commit"]] = discards.copy()
            wait_written(archive, cluster.wait_leader())
        for index in sorted(chance.sample([*discards_by_index], 5)):
            with restored(tmp_path / f"at-{index}", archive, "--until", index, *COURIER, serve=serve) as client:
                wait_empty_outbox(client.status)
                endings = check_endings(client("ENDED"), discards_by_index[index])
    assert endings.keys() == {"result", "URLError", "discard"}


@pytest.mark.long
@pytest.mark.timed
@pytest.mark.deep
def test_a_busy_leader_gives_up_no_healthy_effect(tmp_path):
    machine = "--machine", "tests.support.couriers:HurriedCourier", "--effects-concurrent-max=2048"
    with Receiver() as receiver, Cluster(tmp_path, 1, *machine) as cluster:
        member = cluster.wait_leader()
        with repeating(0, *[lambda: call(member, "WORK")] * 5):
            call(member, "SEND", receiver.url, 0, 3000)
            wait_empty_outbox(member.status, 600)
        assert check_endings(call(member, "ENDED"), []) == {"result": 3000}
        assert len(receiver.requests) == 3000
