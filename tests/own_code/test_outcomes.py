"""The leader executes each write of a `Machine` once, and the log holds its outcome."""

import pytest

from raftkv.commands.failures import ENTRY_FULL, WRITE_TOO_SLOW
from raftkv.commands.replies import OK
from raftkv.replica.state import commands_of
from raftkv.wire.peer import ForwardReply
from tests.own_code import ordinary
from tests.own_code.ordinary import executions
from tests.replica.test_schemas import assert_equal_states, save
from tests.support.previous_format import previous_format

at_any_member = pytest.mark.parametrize("member", [1, 2])
SMALL_ENTRIES = {"raft_append_bytes_max": "4096"}


@pytest.fixture
def start(make_cluster):
    def start(name="Shop", **flags):
        executions.clear()
        return make_cluster(voters=3, machine_class=f"{ordinary.__name__}:{name}", **flags)

    return start


def batches_of(cluster, member=1):
    entries = cluster.stores[member].read(1, cluster.replicas[member].node.log.last_index, 1 << 40)
    return [batch for batch in map(commands_of, entries) if batch is not None]


def restart_all(cluster):
    for member in cluster.replicas:
        cluster.restart(member)
    cluster.advance(3000, 50)


def with_entries_in_flight(start, **flags):
    """Return a cluster whose leader commits nothing, and a session."""
    cluster = start(raft_proposals_inflight_max="8", **flags)
    session = cluster.connect().ask("RAFT.SESSION OPEN")
    cluster.cut_off_only({2, 3})
    return cluster, session


def replies_after_commit(cluster, *lines):
    clients = [cluster.connect() for _ in lines]
    for client, line in zip(clients, lines, strict=True):
        client.send(line.encode().split())
    assert all(client.is_silent for client in clients)
    cluster.cut_off_only(set())
    return [client.wait() for client in clients]


@at_any_member
def test_a_write_is_executed_once_and_its_reply_equals_its_row(start, member):
    cluster = start()
    reply = cluster.connect(at=member).ask("order a")
    assert_equal_states(cluster)
    restart_all(cluster)
    assert [cluster.connect(at=each).ask("get a") for each in cluster.replicas] == [reply] * 3
    assert executions == ["a"]
    assert_equal_states(cluster)


@at_any_member
def test_reads_run_between_the_writes_of_a_pipeline_and_of_a_transaction(start, member):
    client = start().connect(at=member)
    assert client.pipeline("incr", "total", "incr", "total") == [1, 1, 2, 2]
    assert client.pipeline("multi", "total", "incr", "total", "incr", "exec")[-1] == [2, 3, 3, 4]


def test_only_the_replies_that_other_members_need_enter_the_log(start):
    cluster = start()
    for member, copies in ((1, 1), (2, 2)):
        reply = cluster.connect(at=member).pipeline("order a", "get a")[0]
        assert batches_of(cluster)[-1].outcome.data.count(reply) == copies


def test_a_write_sees_the_entries_in_flight_and_nobody_else_does(start):
    cluster, _ = with_entries_in_flight(start)
    before = cluster.replicas[1].machine.state_hash()
    clients = [cluster.connect() for _ in range(4)]
    for client, line in zip(clients, ("incr", "fill 3 1", "fill 2 1", "incr"), strict=True):
        client.send(line.encode().split())
    assert cluster.replicas[1].machine.state_hash() == before
    cluster.cut_off_only(set())
    assert [client.wait() for client in clients] == [1, 3, 2, 2]
    assert_equal_states(cluster)


def test_a_write_whose_entry_is_lost_runs_again(start):
    cluster = start()
    cluster.cut_off_only({1})
    (client := cluster.connect()).send([b"order", b"a"])
    cluster.advance(2000)
    cluster.cut_off_only(set())
    assert client.wait() == client.ask("get a")
    assert (executions, client.ask("total")) == (["a", "a"], 1)
    assert_equal_states(cluster)


def test_a_lost_write_that_has_exceeded_the_stall_limit_is_refused(start):
    cluster = start()
    cluster.cut_off_only({1})
    cluster.replicas[1].meter._clock_ns = lambda: len(executions) * 31 * 10**9
    (client := cluster.connect()).send([b"order", b"a"])
    cluster.advance(2000)
    cluster.cut_off_only(set())
    assert (client.wait(), client.ask("total")) == (WRITE_TOO_SLOW, 0)


def test_a_number_in_flight_is_executed_once(start):
    cluster, session = with_entries_in_flight(start)
    assert replies_after_commit(cluster, *[f"RAFT.ONCE {session} 1 incr"] * 2, "incr") == [1, 1, 2]
    assert_equal_states(cluster)


def test_a_session_that_is_being_closed_executes_nothing(start):
    cluster, session = with_entries_in_flight(start)
    closed, refused = replies_after_commit(cluster, f"RAFT.SESSION CLOSE {session}", f"RAFT.ONCE {session} 1 incr")
    assert (closed, refused.text.split()[0], cluster.connect().ask("total")) == (OK, "NOSESSION", 0)


def test_a_number_that_the_leader_could_not_judge_is_refused_for_now(start):
    cluster = start(raft_proposals_inflight_max="8")
    session = cluster.connect().ask("RAFT.SESSION OPEN TTL 100")
    cluster.advance(60)
    cluster.cut_off_only({2, 3})
    cluster.connect().send(f"RAFT.SESSION KEEPALIVE {session}".encode().split())
    cluster.advance(60)
    assert replies_after_commit(cluster, f"RAFT.ONCE {session} 1 incr") == [ENTRY_FULL]
    assert cluster.connect().ask(f"RAFT.ONCE {session} 1 incr") == 1


@at_any_member
@pytest.mark.parametrize("rows", [0, 50], ids=["one entry", "parts"])
def test_a_timer_serves_a_blocked_client_once(start, member, rows):
    cluster = start(**SMALL_ENTRIES)
    session = cluster.connect().ask("RAFT.SESSION OPEN")
    take = f"RAFT.ONCE {session} 1 take a {rows} 5000"
    (waiting := cluster.connect(at=member)).send(take.encode().split())
    cluster.connect().ask("plan a 50")
    reply = waiting.wait()
    cluster.connect().ask("order a")
    assert waiting.ask(take) == reply != cluster.connect().ask("get a")
    assert executions == ["a", "a"]
    assert_equal_states(cluster)


def test_effects_keep_their_ids_and_only_durable_arguments_are_logged(start):
    cluster = start("Mailer")
    (subscriber := cluster.connect(at=2)).ask("subscribe mails")
    cluster.connect().ask("mail")
    plain, durable = cluster.replicas[1].effects.take_due()
    assert (plain.effect.arguments, durable.effect.arguments[1]) == (("secret",), (1, 2))
    assert b"secret" not in batches_of(cluster)[-1].outcome.data
    assert subscriber.wait()[:2] == [b"message", b"mails"]
    assert_equal_states(cluster)
    assert [[*each.system_machine.outbox.waiting] for each in cluster.replicas.values()] == [[durable.id]] * 3


def test_the_result_of_an_effect_is_executed_once(start):
    cluster = start("Mailer", **SMALL_ENTRIES)
    cluster.connect().ask("mail")
    effects, outcomes = cluster.replicas[1].effects, []
    durable = effects.take_due()[1]
    for write in ([b"fill", b"50", b"1000"], [b"incr"]):
        effects.results.add(durable.id, write, outcomes.append)
    cluster.advance(100)
    assert (outcomes, cluster.connect().ask("total"), len(cluster.replicas[2].machine.blobs)) == ([None, None], 0, 50)
    assert not cluster.replicas[2].system_machine.outbox
    assert_equal_states(cluster)


def test_only_the_leader_is_told_the_members(start):
    cluster = start("Roster")
    first = cluster.connect(at=2).ask("get members")
    cluster.replicas[2].trigger_election()
    cluster.run()
    assert first.startswith(b"[1, 2, 3]")
    assert cluster.connect(at=3).ask("get members") != first
    assert executions == ["members"] * 2
    assert_equal_states(cluster)


@pytest.mark.parametrize("kind", ["memory", "recursion", "exit"])
@pytest.mark.internal_errors("write fail")
def test_any_exception_is_an_error_reply(start, kind, caplog):
    cluster = start()
    assert "nothing was changed" in cluster.connect(at=2).ask(f"fail {kind}").text
    assert cluster.connect().ask("total") == 0
    assert sum(record.exc_info is not None for record in caplog.records) == 1


@at_any_member
def test_a_full_entry_defers_its_other_writes(start, member):
    cluster = start(**SMALL_ENTRIES)
    assert cluster.connect(at=member).pipeline("fill 5 1000", "incr", "fill 6 1000", "total", "incr") == [5, 1, 6, 1, 2]
    assert max(len(each.outcome.data) for each in batches_of(cluster) if each.outcome) < 8192
    assert_equal_states(cluster)


def test_long_arguments_of_writes_are_cut(start):
    cluster, padding = start(), "x" * 5000
    client = cluster.connect(at=2)
    assert client.ask(f"fill 1 1 {padding}") == 1
    assert client.pipeline("multi", f"order {'k' * 1500}", f"fill 1 1 {padding}", f"get {'k' * 1500}", "exec")[-1][2]
    assert not any(b"x" * 1025 in word for batch in batches_of(cluster) for argv in batch.commands for word in argv)


@at_any_member
def test_a_large_outcome_has_parts(start, member):
    cluster = start(**SMALL_ENTRIES)
    assert cluster.connect(at=member).ask("fill 100 1000") == 100
    assert batches_of(cluster)[-1].outcome.parts > 20
    assert_equal_states(cluster)
    restart_all(cluster)
    assert_equal_states(cluster)
    assert len(cluster.replicas[3].machine.blobs) == 100


def test_no_snapshot_ends_between_parts_and_another_term_discards_them(start):
    cluster = start(**SMALL_ENTRIES)
    cluster.does_jobs = True
    cluster.connect().ask("fill 100 1000")
    follower = cluster._make_replica(2, cluster._settings_of(2), type(cluster.stores[2])())
    *entries, _last = cluster.stores[1].read(1, cluster.replicas[1].applied, 1 << 40)
    for entry in entries:
        follower.applier._apply_entry(entry)
    assert follower.snapshots.begin_at_once() == 0
    follower.snapshots.request(follower.applied)
    assert not follower.snapshots.work()
    assert not follower.snapshots.is_taking
    follower.applier._apply_entry(type(entries[0])(follower.applied + 1, entries[0].term + 1, entries[0].kind, b""))
    assert (follower.state.snapshot_obstacle, len(follower.machine.blobs)) == ("", 0)


def test_the_first_outcome_replaces_what_setup_has_stored(start):
    cluster = start()
    founded = cluster.replicas[1].machine.founded
    restart_all(cluster)
    assert [each.machine.founded for each in cluster.replicas.values()] == [founded] * 3
    save(cluster)
    assert_equal_states(cluster)


@at_any_member
def test_each_command_counts_once_in_the_cluster(start, member):
    cluster = start().open_all()
    session = cluster.connect().ask("RAFT.SESSION OPEN")
    deliver, late = cluster.deliver, []

    def delay_replies(sender, sends):
        """A follower then applies an entry while its client still waits."""
        late.extend(each for each in sends if isinstance(each[1], ForwardReply))
        deliver(sender, [each for each in sends if not isinstance(each[1], ForwardReply)])

    cluster.deliver = delay_replies
    lines = "incr", f"RAFT.ONCE {session} 1 incr", "multi", "incr", "exec"
    cluster.connect(at=member).send(*[line.encode().split() for line in lines])
    for _ in range(3):
        cluster.advance(100)
        deliver(1, late)
        late.clear()
    figures = (each.meter.commands.get("incr") for each in cluster.replicas.values())
    assert sum(each.calls for each in figures if each) == 3


@at_any_member
def test_a_write_is_in_the_leaders_slow_log_and_in_the_monitor_of_its_member(start, member):
    cluster = start().open_all()
    cluster.replicas[1].meter._clock_ns = lambda: len(executions) * 50_000_000
    (monitor := cluster.connect(at=member)).ask("monitor")
    client = cluster.connect(at=member)
    client.pipeline("incr", "order a")
    [(_, _, duration_us, command, *_)] = cluster.connect(at=1).ask("slowlog get")
    assert (duration_us, command) == (50_000, [b"order", b"a"])
    assert ['"incr"' in str(monitor.wait()), '"order" "a"' in str(monitor.wait())] == [True, True]


def test_a_timer_with_a_clock_needs_a_finalized_upgrade(start):
    with previous_format(), pytest.raises(Exception, match=r"(?s)calls uuid\.uuid7\(\).*finalize the upgrade"):
        start().advance(2000)
