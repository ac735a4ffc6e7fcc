"""Timers and the results of effects in a group of three, in simulated time."""

from random import Random

import pytest
import trio
from msgspec.structs import replace

from raftkv.commands.replies import OK
from raftkv.errors import ReplayDiffers
from raftkv.frontend.health_watch import own_report
from raftkv.health.problems import assess
from raftkv.replica.state import commands_of
from tests.support.reminders import Reminders

MODULE = "tests.support.reminders"


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(voters=3, machine=f"{MODULE}:Reminders", effects_outbox_max="3", snapshot_idle_bytes_max="0")


def leader_of(cluster):
    return next(each for each in cluster.replicas.values() if each.leads)


def notes(cluster):
    cluster.advance(200)
    assert len({(each.machine.state_hash(), each.system_machine.digest()) for each in cluster.replicas.values()}) == 1
    return leader_of(cluster).machine.notes()


def deploy(cluster, code, members=(3, 2, 1)):
    cluster._flags["machine"] = f"{MODULE}:{code}"
    for member in members:
        cluster.restart(member)
        cluster.advance(2000, step_ms=50)


def request(cluster, count=1):
    cluster.connect().send(*[[b"request", b"a"]] * count)
    return [due.id for due in leader_of(cluster).effects.take_due()]


def record(cluster, effect_ids, *argv):
    """Return the error of each result, or None."""
    outcomes = []
    for effect_id in effect_ids:
        leader_of(cluster).effects.results.add(effect_id, list(argv), outcomes.append)
    cluster.run()
    return [each and each.text for each in outcomes]


def logged_names(cluster, after):
    entries = cluster.stores[1].read(after + 1, cluster.replicas[1].applied, bytes_max=1 << 40)
    return [[argv[0] for argv in commands_of(each).commands] for each in entries]


def timer_problems(cluster):
    report = own_report(cluster.open(leader_of(cluster).node.id)._frontend)
    return [each.text for each in assess([report]).problems if each.kind == "timer_stuck"]


@pytest.mark.parametrize("at", [1, 2])
def test_a_read_at_the_deadline_sees_the_timer(cluster, at):
    client = cluster.connect(at=at)
    assert client.ask("remind a 3") == OK
    cluster.now_ms += 2
    assert client.ask("notes") == []
    cluster.now_ms += 1
    assert client.ask("notes") == [b"a"]


def test_a_timer_never_fires_inside_a_transaction(cluster, client):
    assert client.pipeline("MULTI", "remind a 0", "note b", "notes", "EXEC")[-1] == [OK, OK, [b"b"]]
    assert notes(cluster) == ["b", "a"]


@pytest.mark.parametrize("cause", ["timer", "result"])
def test_timers_and_results_wake_blocked_clients(cluster, client, cause):
    waiting = cluster.connect(at=2)
    waiting.send([b"first"])
    if cause == "timer":
        client.ask("remind a 100")
    else:
        record(cluster, request(cluster), b"note", b"a")
    cluster.advance(300)
    assert waiting.receive() == b"a"


@pytest.mark.slow
def test_a_burst_needs_no_ticks_and_is_not_stuck(cluster, client):
    client.ask("remind_many 5200 100")
    while not cluster.replicas[1].machine.log:
        cluster.advance(10)
    assert len(cluster.replicas[1].machine.log) == len(notes(cluster)) == 5200


@pytest.mark.slow
def test_the_leader_rests_between_the_entries_of_a_slow_burst_and_serves_reads(cluster, client):
    leader = cluster.replicas[1]
    client.ask("remind_many 2000 100")
    leader.state.time.read_clock = lambda: cluster.now_ms + 30  # so each entry seems to take this long
    while not leader.machine.log:
        cluster.advance(10)
    cluster.connect().send([b"note", b"write"])
    cluster.advance(40)
    assert len(client.ask("notes")) == 500
    cluster.advance(30)
    assert leader.machine.notes()[1000:] == ["write"]
    assert len(notes(cluster)) == 2001


@pytest.mark.internal_errors("deadline_ms")
def test_a_stuck_on_time_delays_no_timer(cluster, client, monkeypatch):
    monkeypatch.setattr(Reminders, "deadline_ms", lambda self: 1)
    client.ask("remind a 300")
    cluster.advance(300)
    assert notes(cluster) == ["a"]


def test_a_result_is_recorded_once_at_a_full_outbox_and_full_memory(cluster, client):
    first, *_ = request(cluster, 3)
    assert client.ask("note a").text.startswith("BUSY")
    leader = leader_of(cluster)
    leader.admission.memory_is_full, applied = True, leader.applied
    assert record(cluster, [first, first], b"note", b"a") == [None, None]
    leader.effects.on_ended(first, True)
    assert (notes(cluster), len(leader.system_machine.outbox)) == (["a"], 2)
    assert logged_names(cluster, applied) == [[b"RAFT.THEN"] * 2]


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        ([b"note"], "wrong number"),
        ([b"note", b""], "length"),
        ([b"note", b"forbidden"], "does not take"),
        ([b"note", b"x" * 200_000], "peer.frame_bytes_max"),
        ([b"notes"], "cannot record"),
        ([b"first"], "cannot record"),
        ([b"RAFT.MARK"], "unknown command"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_the_leader_checks_a_result_before_the_log(cluster, argv, error):
    effect_ids, leader = request(cluster), leader_of(cluster)
    leader.replica_context.settings, applied = (
        replace(leader.replica_context.settings, frame_bytes_max=200_000),
        leader.applied,
    )
    assert error in record(cluster, effect_ids, *argv)[0]
    assert leader.applied == applied


def test_a_result_needs_its_version(cluster):
    effect_ids = request(cluster)
    deploy(cluster, "Fixed", [3])
    cluster.replicas[1].node.transfer_leadership(3)
    cluster.advance(500)
    assert "version" in record(cluster, effect_ids, b"newer")[0]


def test_large_results_get_entries_of_their_own(cluster):
    effect_ids, leader = request(cluster, 3), leader_of(cluster)
    applied = leader.applied
    assert (
        record(cluster, effect_ids, b"note", b"x" * (leader.replica_context.settings.entry_bytes_max * 2 // 5))
        == [None] * 3
    )
    assert list(map(len, logged_names(cluster, applied))) == [2, 1]


def test_a_client_cannot_complete_an_effect(cluster, client):
    [effect_id] = request(cluster)
    assert "unknown command" in client.ask(f"RAFT.THEN {effect_id} note a").text


@pytest.mark.slow
@pytest.mark.parametrize("name", ["raises", "refuses"])
@pytest.mark.internal_errors("timer ring|write note")
def test_a_failing_timer_and_result_complete_under_a_new_version_at_a_full_outbox(cluster, client, name):
    client.ask(f"remind {name} 50")
    first, *_ = request(cluster, 3)
    assert record(cluster, [first], b"note", name.encode())[0].startswith("ERR")
    assert notes(cluster) == []
    assert "'ring'" in timer_problems(cluster)[0]
    deploy(cluster, "Fixed")
    cluster.advance(60_000, step_ms=100)
    assert leader_of(cluster).admission.outbox_is_full
    assert (notes(cluster), timer_problems(cluster)) == ([name], [])
    assert record(cluster, [first], b"note", name.encode()) == [None]
    assert notes(cluster) == [name, name]


@pytest.mark.parametrize("code", ["RenamedMethod", "RenamedMap"])
def test_renaming_is_no_change(cluster, client, code):
    client.pipeline("remind a 0", "remind b 1000")
    assert notes(cluster) == ["a"]
    deploy(cluster, code, [3])
    assert notes(cluster) == ["a", "b"]
    assert len({each.state.changes.value for each in cluster.replicas.values()}) == 1


@pytest.mark.parametrize("code", ["EditedTimer", "WithoutTimer"])
@pytest.mark.usefixtures("format_12")
def test_any_other_edit_of_a_timer_is_detected(cluster, client, code):
    client.ask("remind a 0")
    assert notes(cluster) == ["a"]
    with pytest.raises(ReplayDiffers, match="the timer of due"):
        deploy(cluster, code, [3])


@pytest.mark.usefixtures("format_12")
def test_the_outcome_of_a_result_is_in_the_digest_even_if_it_changes_nothing(cluster):
    assert record(cluster, request(cluster), b"remind_many", b"0", b"0") == [None]
    assert notes(cluster) == []
    with pytest.raises(ReplayDiffers, match=r"raftkv\.then"):
        deploy(cluster, "RenamedMap", [3])  # it lacks this command


def test_a_migration_precedes_the_timers_of_its_entry(cluster, client):
    client.ask("remind a 1000000")
    deploy(cluster, "Migrated")
    assert notes(cluster) == ["a in version 2"]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(5))
def test_random_transactions_bursts_and_results_during_a_rolling_upgrade(make_cluster, monkeypatch, seed):
    """Each timer and result leaves one note, and none of them inside a transaction."""
    monkeypatch.setattr("raftkv.machine.declared.timers.PER_ENTRY_MAX", 2)
    cluster, chance = make_cluster(voters=3, machine=f"{MODULE}:Reminders"), Random(seed)
    upgraded_at, expected = dict(zip(chance.sample(range(30), 3), (1, 2, 3), strict=True)), []

    def record_results():
        for due in leader_of(cluster).effects.take_due():
            result = trio.run(Reminders().run_effect, due.effect, due.id)
            record(cluster, [due.id] * chance.randint(1, 2), *result.argv)

    for step in range(30):
        timers = [f"timer{step}.{number}" for number in range(chance.randrange(8))]
        reminders = [f"remind {name} {chance.choice([0, 0, 20, 1000])}" for name in timers]
        lines = ["MULTI", f"note begin{step}", *reminders, f"request result{step}", f"note end{step}", "EXEC"]
        cluster.connect(at=chance.randint(1, 3)).send(*(line.encode().split() for line in lines))
        expected += [f"begin{step}", *timers, f"result{step}", f"end{step}"]
        cluster.advance(chance.choice([10, 30]))
        if chance.random() < 0.4:
            record_results()
        if step in upgraded_at:
            deploy(cluster, "Fixed", [upgraded_at[step]])
    record_results()
    cluster.advance(1000)
    found = notes(cluster)
    assert sorted(found) == sorted(expected)
    assert all(found.index(f"end{step}") == found.index(f"begin{step}") + 1 for step in range(30))
    assert cluster.connect(at=1).ask("newer") == OK
