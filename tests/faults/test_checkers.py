"""Each workload finds a bug in real members. They run a copy of raftkv that changes the commands of some entries."""

import shutil

import pytest

from tests.faults.__main__ import parse_workload
from tests.faults.runner import run
from tests.faults.topology import ROOT, Topology
from tests.faults.workloads import journal
from tests.faults.workloads.availability import NoErrors, Stable
from tests.faults.workloads.conveyor import Conveyor
from tests.faults.workloads.lists import Lists
from tests.simulator.failure import SimulationFailed
from tests.support.archives import restored

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.deep]

BUG = """
import sys

def _with_bug(self, context, commands, handle_write=RedisMachine.handle_write):
    if {when}:
        commands = [[word.replace({right!r}, {wrong!r}) for word in argv] for argv in commands]
    return handle_write(self, context, commands)

RedisMachine.handle_write = _with_bug
"""
"""Transactions are encoded, so a replacement inside one must keep the length."""

SOMETIMES = "context.index > 20 and context.time_ms % 3 == 0"


def copy_with_bug(directory, right, wrong, when=SOMETIMES):
    shutil.copytree(ROOT / "raftkv", directory / "raftkv")
    with (directory / "raftkv/redis/machine.py").open("a") as source:
        source.write(BUG.format(right=right, wrong=wrong, when=when))
    return str(directory)


@pytest.mark.parametrize(
    ("workload", "right", "wrong", "finding"),
    [
        ("lists", b"numbers:", b"nowhere:", "acknowledged, but lost"),
        ("lists", b"RPUSH", b"LPUSH", "lost its order"),
        ("counters", b"INCR", b"DECR", "(?i)lineariz"),
        ("transfers", b"DECRBY", b"INCRBY", "half of a transfer"),
        ("transfers", b"receipt:", b"nowhere:", "do not agree with the receipts"),
        ("transfers:scripts=true", b"1]) -- ", b"1]) ---", "half of a transfer.*NOSCRIPT"),
        ("transfers:ttls=true", b"lease:b", b"lease:c", "expired inside|PERSIST of"),
        ("queues", b"{queue}jobs", b"{queue}gone", "acknowledged, but lost"),
        ("queues", b":9", b":8", "delivered twice"),
        ("locks", b"8000", b"8", "granted .* early"),
        ("event-log", b"99", b"98", "delivered as new twice"),
        ("change-stream", b"'SET', KEYS[1]", b"'DEL', KEYS[1]", "entries for"),
        ("dataset:keys=300", b"RPUSH", b"LPUSH", "another value"),
        ("dataset:keys=300", b"86400", b"76400", "ended at"),
        ("documents", b"page:", b"gone:", "acknowledged, but lost"),
        ("bulk:keys=1000", b"load:", b"lost:", "stale read"),
        ("migration:keys=100", b"time:", b"tame:", "only one server has"),
    ],
)
def test_a_workload_finds_the_bug(tmp_path, workload, right, wrong, finding):
    when = "True" if workload.startswith(("locks", "migration")) else SOMETIMES
    topology = Topology(members=1, release=copy_with_bug(tmp_path / "copy", right, wrong, when))
    with pytest.raises((AssertionError, SimulationFailed), match=finding):
        run(tmp_path, [parse_workload(workload)], topology, [], seconds=3, requests=200)


def test_churn_finds_a_leak(tmp_path):
    leak = "sys.__dict__.setdefault('leaked', []).append(b'x' * 200_000)"
    topology = Topology(members=1, release=copy_with_bug(tmp_path / "copy", b"", b"", when=leak))
    with pytest.raises(AssertionError, match="RSS keeps growing"):
        run(tmp_path, [parse_workload("churn:pause_ms=20")], topology, [])


SERVED = "self._end(client, ClientServed(client.ticket, _decoded(reply)))"
EFFECTS = "msgspec.msgpack.encode(effects[group])"


@pytest.mark.parametrize(
    ("file", "right", "wrong", "finding"),
    [
        (
            "cross_shard_waits.py",
            "now_ms + delay_ms",
            "now_ms + 60_000 * (self._replica_context.node.id - 1)",
            "starves",
        ),
        ("cross_shard_waits.py", SERVED, f"_decoded(reply).endswith(b'0') or {SERVED}", "acknowledged, but lost"),
        ("transactions/executor.py", EFFECTS, f"{EFFECTS}.replace(b'0:12', b'0:11')", "delivered twice"),
    ],
    ids=["one member always wins", "a command is repeated", "a job replaces another"],
)
def test_the_conveyor_finds_the_bug(tmp_path, file, right, wrong, finding):
    source = shutil.copytree(ROOT / "raftkv", tmp_path / "copy/raftkv") / "sharding" / file
    assert right in source.read_text()
    source.write_text(source.read_text().replace(right, wrong))
    with pytest.raises(AssertionError, match=finding):
        run(tmp_path, [Conveyor()], Topology(shards=2, members=1, release=str(tmp_path / "copy")), [])


def test_uneven_delays_show_a_read_that_misses_a_write_of_a_follower(tmp_path):
    source = shutil.copytree(ROOT / "raftkv", tmp_path / "copy/raftkv") / "raft/follower_commit.py"
    right = "return announced <= commit or"
    assert right in source.read_text()
    source.write_text(source.read_text().replace(right, "return True or"))
    topology = Topology(trip_ms=2, release=str(tmp_path / "copy"))
    with pytest.raises(AssertionError, match="linearizability"):
        run(tmp_path, [parse_workload("counters:clients_each=8")], topology, ["uneven-delays"], seconds=15)


def test_members_with_different_data_are_found(tmp_path):
    """No workload reads the function that differs."""
    release = copy_with_bug(tmp_path / "copy", b"return 1 end", b"return 2 end", when="'member3' in ' '.join(sys.argv)")
    with pytest.raises(AssertionError, match="different data"):
        run(tmp_path, [parse_workload("dataset:keys=300")], Topology(release=release), [])


def test_a_false_report_of_different_histories_is_found(tmp_path):
    source = shutil.copytree(ROOT / "raftkv", tmp_path / "copy/raftkv") / "runtime/peers/histories.py"
    right = "self._said[link.peer_id] = said"
    source.write_text(source.read_text().replace(right, f"{right}; self._log.error('data_differs')"))
    with pytest.raises(AssertionError, match="different histories"):
        run(tmp_path, [parse_workload("dataset:keys=300")], Topology(release=str(tmp_path / "copy")), [])


def test_a_restore_that_ends_a_millisecond_early_is_found(tmp_path, monkeypatch):
    def early(directory, archive, flag, until):
        return restored(directory, archive, flag, f"@{float(until[1:]) - 0.001:.3f}")

    monkeypatch.setattr(journal, "restored", early)
    with pytest.raises(AssertionError, match="transactions instead of"):
        run(tmp_path, [journal.Journal()], Topology(members=1, archive="directory"), [])


@pytest.mark.parametrize(("check", "finding"), [(NoErrors, "clients got"), (Stable, "unplanned elections")])
def test_a_failover_is_noticed(tmp_path, check, finding):
    timeouts = ("--raft-no-leader-wait-ms", "0", "--raft-request-timeout-ms", "100")
    with pytest.raises(AssertionError, match=finding):
        run(tmp_path, [check(), Lists()], Topology(flags=timeouts), ["failover", "kill-all"])


WORKERS = "queues:command=BRPOP,jobs=100,producers=30,consumers_each=2,pause_ms=5,work_ms=1500"
WRITERS = "lists:writers=12"


def stop_busy_leaders(directory, workloads, release=""):
    """With slow disks and workers out of step, some command is always in flight. Workloads are checked in order."""
    topology = Topology(release=release, sync_ms=120)
    return run(directory, [*map(parse_workload, workloads)], topology, ["restart-leader"] * 2, requests=1)


@pytest.mark.parametrize(
    ("workloads", "finding"),
    [([WORKERS, WRITERS], "acknowledged, but lost"), ([WRITERS, WORKERS], "refused, but executed")],
)
def test_the_replies_that_0_7_0_drops_at_a_stop_are_found(tmp_path, workloads, finding):
    with pytest.raises(AssertionError, match=finding):
        stop_busy_leaders(tmp_path, workloads, release="0.7.0")


def test_the_same_stops_drop_no_reply_today(tmp_path):
    assert stop_busy_leaders(tmp_path, [WORKERS, WRITERS])["clean stops"] == 2


@pytest.mark.parametrize("fault", ["full-disk", "hung-disk"])
def test_the_jobs_that_0_7_0_loses_on_a_bad_disk_are_found(tmp_path, fault):
    queues = parse_workload("queues:command=BRPOP,producers=1,consumers_each=6,pause_ms=20,roams=false")
    with pytest.raises(AssertionError, match="lost during a lasting fault"):
        run(tmp_path, [queues], Topology(release="0.7.0"), [fault], requests=1)
