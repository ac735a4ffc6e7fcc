"""Effects of real members reach an HTTP receiver through stops, outages, restores and upgrades."""

import itertools
import re
import time
from collections import Counter
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.support.archives import flags, raftkv, restored, wait_written
from tests.support.effects import call, repeating, wait_empty_outbox
from tests.support.receiver import Receiver
from tests.support.releases import restart_all_with, use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]

BILLING = "tests.support.billing:Billing"


def billing(receiver, unanswered=None):
    options = f"port={receiver.port}" + (f",unanswered={unanswered}" if unanswered else "")
    return "--machine", BILLING, "--machine-options", options


def drained(cluster, field):
    return sum(int(each) for member in cluster for each in re.findall(rf"{field}=(\d+)", member.log_text()))


@pytest.mark.timed
@pytest.mark.parametrize("stops", [1, pytest.param(10, marks=pytest.mark.deep)])
def test_clean_stops_of_the_leader_repeat_and_lose_no_effect(tmp_path, stops):
    numbers = itertools.count()
    with Receiver() as receiver, Cluster(tmp_path, 3, *billing(receiver)) as cluster:
        cluster.wait_leader()
        writers = [lambda member=member: call(member, "BILL_AND_MAIL", next(numbers), 1) for member in cluster]
        with repeating(0.14, *writers):
            for _ in range(stops):
                goal = len(receiver.requests) + 80
                wait_until("effects are running", lambda goal=goal: len(receiver.requests) >= goal)
                leader = cluster.wait_leader()
                assert leader.terminate() == 0
                leader.start()
                cluster.wait_linked()
        leader = cluster.wait_leader()
        billed = call(leader, "BILLED")
        wait_empty_outbox(leader.status)
        assert leader.terminate() == 0
    print(f"{billed} writes; the stops took {drained(cluster, 'replies_given_up=0 took_ms')} ms in all")
    assert drained(cluster, "effects_given_up") == drained(cluster, "effects_interrupted") == 0
    assert Counter(body.split()[0] for body in receiver.bodies) == {"bill": billed, "mail": billed}
    assert len(receiver.accepted) == 2 * billed


def test_a_stop_counts_what_it_gives_up_and_waits_for_no_thread(tmp_path):
    """The effects have more slow calls than trio has threads, which must not stop the archive either."""
    with Cluster(tmp_path, 1, *billing(Receiver()), *flags(tmp_path / "archive")) as cluster:
        member = cluster.wait_leader()
        call(member, "BILL_AND_MAIL", "slow", 1000)
        for _ in range(45):
            call(member, "MISBEHAVE", "in_thread", 1000)
        wait_written(tmp_path / "archive", member)
        assert member.terminate() == 0
    assert drained(cluster, "effects_given_up") == 1
    assert drained(cluster, "effects_interrupted") == 45
    assert "effect_abandoned" in member.log_text()
    assert "stop_snapshot_skipped" not in member.log_text()


def test_clients_are_served_and_completions_committed_between_blocking_effects(tmp_path):
    with Cluster(tmp_path, 1, "--machine", BILLING) as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            client.send_all([("MISBEHAVE", "on_event_loop", "0.3")] * 100)
            assert [client.receive() for _ in range(100)] == [b"OK"] * 100
            wait_until("some have finished", lambda: client.status()["outbox"] < 97)
            assert client("BILLED") == 0
            assert client.status()["outbox"] > 60
    assert member.log_text().count("effect_blocks") == 1


def cpu_s(member):
    return sum(map(float, re.findall(rb"used_cpu_(?:sys|user):([\d.]+)", call(member, "INFO", "cpu"))))


@pytest.mark.timed
@pytest.mark.deep
def test_a_long_outage_of_the_receiver_costs_little_and_loses_nothing(tmp_path):
    count, receiver, waits_s = 100_000, Receiver(), []

    def read(client):
        began_s = time.monotonic()
        try:
            client("BILLED")
        finally:
            waits_s.append(time.monotonic() - began_s)

    @contextmanager
    def reading_at(members):
        with ExitStack() as stack:
            reads = [partial(read, stack.enter_context(each.client())) for each in members]
            with repeating(0.2, *reads):
                yield

    def wait_log_lines(member, more):
        goal = member.log_text().count("effect_failed") + more
        wait_until("the failures are logged", lambda: member.log_text().count("effect_failed") >= goal)

    def wait_failures(member):
        wait_until("all have failed", lambda: member.status()["effects_failed"] >= count, 600)

    with Cluster(tmp_path, 3, *billing(receiver)) as cluster:
        first = cluster.wait_leader()
        survivors, term = [each for each in cluster if each is not first], first.status()["term"]
        with reading_at(cluster), first.client() as client:
            for start in range(0, count, 500):
                client.send_all(("BILL", number) for number in range(start, start + 500))
                assert [client.receive() for _ in range(500)] == [b"OK"] * 500
            wait_failures(first)
        assert first.status()["term"] == term
        first.kill()
        leader = cluster.wait_leader(survivors)
        term = leader.status()["term"]
        with reading_at(survivors):
            wait_failures(leader)
            wait_log_lines(leader, 1)  # the count has included some retries
            before = time.monotonic(), cpu_s(leader), len(leader.log_text())
            wait_log_lines(leader, 2)
            after = time.monotonic(), cpu_s(leader), len(leader.log_text())
            status = raftkv("status", "--at", f":{leader.port}")
            with receiver:
                wait_empty_outbox(leader.status, 600)
        took_s, used_s, logged = (end - start for start, end in zip(before, after, strict=True))
        print(f"{used_s / took_s:.1%} of a core, {60 * logged / took_s:.0f} bytes a minute, read {max(waits_s):.2f} s")
        assert used_s / took_s < 0.1
        assert 60 * logged / took_s < 100_000
        assert max(waits_s) < 1
        assert leader.status()["term"] == term
        assert re.search(r"(?s)'charge'.*100,?000.*ConnectionRefusedError", status)
    assert sorted(map(int, receiver.bodies)) == list(range(count))


@pytest.mark.parametrize("source", ["backup", "archive"])
def test_after_a_restore_pending_effects_keep_their_ids_and_new_ones_get_new_ids(tmp_path, source):
    unanswered, archive = tmp_path / "unanswered", tmp_path / "archive"

    def bill(client, word):
        texts = [f"{word}-{number}" for number in range(30)]
        for text in texts:
            client("BILL", text)
        wait_until("all have arrived", lambda: set(texts) <= set(receiver.bodies))
        return texts

    with Receiver() as receiver:
        serve = billing(receiver, unanswered)
        with Cluster(tmp_path, 1, *serve, *flags(archive)) as cluster, cluster.wait_leader().client() as client:
            [member] = cluster
            wait_written(archive, member)
            unanswered.touch()
            pending = bill(client, "pending")
            words = [archive, "--until", client.status()["commit"], "--machine", BILLING]
            if source == "backup":
                words = [tmp_path / "backup.snap"]
                raftkv("backup", *words, "--at", f":{member.port}")
            undone = bill(client, "undone")
            wait_written(archive, member)
            assert member.terminate() == 0
        unanswered.unlink()
        pause = re.search(r"add (--effects-paused) (\w+)", raftkv("restore", *words, "--data", tmp_path / "x")).groups()

        receiver.requests.clear()
        with restored(tmp_path / "drill", *words, serve=(*serve, *pause)) as client:
            client("BILL_AND_MAIL", "drill", 0)
            assert "effects.paused" in raftkv("status", "--at", f":{client.sock.getpeername()[1]}")
            assert (client.status()["outbox"], client.status()["effects_dropped"]) == (len(pending) + 1, 1)
        assert receiver.requests == []

        with restored(tmp_path / "new", *words, serve=serve) as client:
            new = bill(client, "new")
            wait_empty_outbox(client.status)
    assert sorted(receiver.bodies) == sorted(pending + new)
    assert sorted(receiver.accepted.values()) == sorted(pending + undone + new)


@pytest.mark.internal_errors("unexpected keyword argument 'seconds'")
def test_each_effect_of_release_0_9_0_keeps_its_id(tmp_path):
    release, unanswered, texts = check_out("0.9.0"), tmp_path / "unanswered", []
    unanswered.touch()

    def bill_and_verify():
        cluster.wait_linked()
        leader, seen = cluster.wait_leader(), len(receiver.requests)
        texts.append(str(len(texts)))
        call(leader, "BILL", texts[-1])
        wait_until("all are sent again", lambda: set(texts) <= set(receiver.bodies[seen:]))
        cluster.wait_equal()
        raftkv("member", "verify", "--at", f":{leader.port}")
        return leader

    with Receiver() as receiver:
        settings = "--effects-retry-ms-max=200", "--snapshot-idle-bytes-max=0"  # each start replays the whole log
        cluster = Cluster(tmp_path, 3, *billing(receiver, unanswered), *settings)
        for member in cluster:
            use_release(member, release)
        with cluster:
            for text in ("first", "second"):
                texts.append(text)
                call(cluster.wait_leader(), "BILL", text)
                with pytest.raises(ReplyError, match="internal error in 'bill_by_keyword': TypeError; nothing was"):
                    call(cluster.wait_leader(), "BILL_BY_KEYWORD", "refused")
            wait_until("the release has sent them", lambda: set(texts) <= set(receiver.bodies))
            restart_all_with(cluster, None)
            leader = bill_and_verify()
            call(bill_and_verify(), "BILL_BY_KEYWORD", "keyword")
            leader.kill()
            leader.start()
            leader = bill_and_verify()
            unanswered.unlink()
            wait_empty_outbox(leader.status)
    assert sorted(receiver.accepted.values()) == sorted([*texts, "keyword"])
    assert sum(key.endswith(".0") for key in receiver.accepted) == 2
    assert not any("results_differ" in member.log_text() for member in cluster)


@pytest.mark.parametrize("source", ["backup", "archive"])
def test_a_restore_has_the_recorded_results_and_the_pending_timers(tmp_path, source):
    serve, archive = ("--machine", "tests.support.reminders:Reminders"), tmp_path / "archive"
    with Cluster(tmp_path, 1, *serve, *flags(archive)) as cluster:
        member = cluster.wait_leader()
        wait_written(archive, member)
        for line in ("REMIND fired 0", "REQUEST recorded", "REMIND pending 3000"):
            call(member, *line.split())
        raftkv("backup", tmp_path / "backup", "--at", f":{member.port}")
        wait_written(archive, member)
    with restored(tmp_path / "new", tmp_path / source, *serve, serve=serve) as client:
        wait_until("the timer fires", lambda: b"pending" in client("NOTES"))
        assert (client("NOTES"), client.status()["effects_run"]) == ([b"fired", b"recorded", b"pending"], 0)
