"""A member that stops answers what it has submitted, and submits nothing else (`frontend/parts/stopping.py`)."""

from contextlib import suppress
from random import Random
from types import SimpleNamespace
from unittest import mock

import pytest

from raftkv.commands.replies import OK
from raftkv.frontend.parts.stopping import HOLD_MS
from raftkv.net.lingering import IDLE_MS
from raftkv.runtime.effects.effect_runner import EffectRunner
from raftkv.server import clean_stop
from tests.support.driving import ignore
from tests.support.two_groups import groups as groups

AT_BOTH = pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])


def words(*lines):
    return [line.encode().split() for line in lines]


def all_replies(client):
    """Those that the client reads before its connection ends."""
    assert client.connection.closed
    replies = []
    while client._file.peek(1):
        replies.append(client.receive())
    return replies


def stop(cluster, at, step=None):
    """Run the real steps of a clean stop in simulated time, and end the member. `step` is called whenever they wait.
    Returns the fields of the event `drained`."""
    frontend, events = cluster.open(at)._frontend, {}
    step = step or (lambda: cluster.advance(10))

    async def until(is_done, limit_ms):
        end_ms = cluster.now_ms + limit_ms
        while not is_done() and cluster.now_ms < end_ms:
            step()

    frontend.log.info = frontend.log.warning = lambda event, **fields: events.update({event: fields})
    effects = EffectRunner(
        frontend.replica, frontend.settings.effects, frontend.effects, Random(1), ignore, frontend.log
    )
    with mock.patch.object(clean_stop, "_until", until), suppress(StopIteration):
        clean_stop.drain(frontend, SimpleNamespace(wake=lambda: None, waiting=0), effects).send(None)
    cluster.close_port(cluster.ports.pop(at))
    cluster.kill(at)
    return SimpleNamespace(**events["drained"])


def acting(cluster, actions):
    """Return a `step` for `stop` that first runs the generator `actions` up to its next `yield`."""

    def step():
        next(actions, None)
        cluster.advance(10)

    return step


def pause(cluster, ms):
    end_ms = cluster.now_ms + ms
    while cluster.now_ms < end_ms:
        yield


@AT_BOTH
def test_a_submitted_command_is_answered_and_a_later_one_is_not_executed(make_cluster, at):
    cluster = make_cluster(voters=3)
    client = cluster.connect(at=at)
    client.post(*words("INCR n"))
    while not client.connection.pipeline:
        cluster.step()
    client.post(*words("INCR n"))
    stop(cluster, at)
    assert all_replies(client) == [1]
    assert cluster.connect(at=3).ask("GET n") == b"1"


def test_a_paused_command_is_not_executed_and_unpause_changes_nothing(make_cluster):
    cluster = make_cluster(voters=3).open_all()
    paused, operator = cluster.connect(), cluster.connect()
    assert operator.ask("CLIENT PAUSE 100 WRITE") == OK
    paused.send(*words("INCR n"))
    operator.post(*words("CLIENT UNPAUSE"))
    stop(cluster, 1)
    assert all_replies(paused) == all_replies(operator) == []
    assert cluster.connect(at=2).ask("GET n") is None


def test_a_leader_answers_a_slow_write_before_it_hands_over(make_cluster):
    cluster = make_cluster(voters=3)
    client, leader = cluster.connect(), cluster.replicas[1].node
    cluster.cut_off = {2, 3}
    client.send(*words("INCR n"))

    def followers():
        yield from pause(cluster, 100)
        assert leader.transferring is None
        cluster.cut_off_only(set())

    stop(cluster, 1, acting(cluster, followers()))
    assert all_replies(client) == [1]


def test_a_leader_keeps_idle_connections_until_it_has_handed_over(make_cluster):
    cluster = make_cluster(voters=3)
    idle = cluster.connect()
    cluster.advance(IDLE_MS)
    cluster.cut_off = {2, 3}

    def followers():
        yield from pause(cluster, HOLD_MS // 2)
        assert not idle.connection.closed
        cluster.cut_off_only(set())

    assert stop(cluster, 1, acting(cluster, followers())).took_ms < HOLD_MS
    assert idle.is_closed
    assert cluster.replicas[1].leader_id in (2, 3)


def test_a_stop_does_not_wait_for_an_idle_client(make_cluster):
    cluster = make_cluster(voters=3, at=2)
    assert cluster.connect().ask("INCR n") == 1
    cluster.advance(IDLE_MS)
    drained = stop(cluster, 2)
    assert drained.replies_given_up == 0
    assert drained.took_ms < IDLE_MS


@pytest.mark.long
@AT_BOTH
def test_a_worker_can_record_its_last_job_and_gets_no_other(make_cluster, at):
    cluster = make_cluster(voters=3)
    fetcher, idle, recorder = (cluster.connect(at=at) for _ in range(3))
    frontend, producer = fetcher.connection.frontend, cluster.connect(at=3)
    idle.send(*words("BRPOP other 0"))
    assert producer.ask("LPUSH jobs a b") == 2
    assert fetcher.ask("BRPOP jobs 1") == [b"jobs", b"a"]

    def worker():
        yield from pause(cluster, 100)
        assert frontend.has_busy_workers
        assert recorder.ask("SADD unacked a") == 1
        assert producer.ask("LPUSH other c") == 1
        fetcher.send(*words("BRPOP jobs 1", "INCR n"))
        assert not frontend.has_busy_workers
        assert (fetcher.connection.closed, idle.connection.closed) == (False, False)

    stop(cluster, at, acting(cluster, worker()))
    assert all_replies(fetcher) == all_replies(idle) == []
    assert producer.pipeline("SCARD unacked", "LLEN jobs", "LLEN other", "GET n") == [1, 1, 1, None]


def test_a_put_back_is_finished(make_cluster):
    cluster = make_cluster(voters=3)
    gone, producer = cluster.connect(at=2), cluster.connect()
    gone.send(*words("BLPOP q 0"))
    producer.post(*words("RPUSH q job"))
    while not cluster.replicas[1]._proposer.proposals.waiting:
        cluster.event_loop._pass(0.0)
        cluster.turn(1, quiet=True)
    gone.connection.close("closed by client")
    stop(cluster, 2)
    assert producer.wait() == 1
    assert producer.ask("LRANGE q 0 -1") == [b"job"]


@pytest.mark.parametrize("pauses_ms", [[0, 3000], [IDLE_MS // 2] * 30], ids=["one long pause", "short pauses"])
def test_a_client_that_is_still_sending_can_read_its_replies(make_cluster, pauses_ms):
    cluster = make_cluster(voters=3, at=2)
    client, replies = cluster.connect(), []
    client.send(*words("INCR n"))
    assert not client.is_silent  # the client's buffer takes the reply, as its kernel would with TCP

    def sender():
        for ms in pauses_ms:
            yield from pause(cluster, ms)
            client.post(*words("INCR n"))  # a closed socket would refuse it
        replies.extend(all_replies(client))
        client.close()

    drained = stop(cluster, 2, acting(cluster, sender()))
    assert (replies, drained.replies_given_up) == ([1], 0)
    assert drained.took_ms < sum(pauses_ms) + 100


def test_a_client_that_never_finishes_sending_is_given_up(make_cluster):
    cluster = make_cluster(voters=3, at=2)
    client = cluster.connect()
    client.send(*words("INCR n"))
    assert not client.is_silent
    client.post(*words("INCR n"))
    drained = stop(cluster, 2)
    assert (drained.replies_given_up, drained.took_ms) == (1, clean_stop.DRAIN_MS_MAX)


def test_unanswered_commands_are_counted_without_a_quorum(make_cluster):
    cluster = make_cluster(voters=3, raft_request_timeout_ms="60000", raft_no_leader_wait_ms="60000")
    client = cluster.connect()
    cluster.cut_off = {2, 3}
    client.send(*words("INCR a", "INCR b"))
    assert stop(cluster, 1).replies_given_up == 2


def run_until_a_random_stop(cluster, chance, at, lines_of):
    """Clients of one member keep sending until it closes their connections. Returns each client's commands with their
    replies."""
    sent, answered = {cluster.connect(at=at): [] for _ in range(6)}, []

    def read_closed_connections():
        for client in [each for each in sent if each.connection.closed]:
            client.connection.frontend.stopping.lingering.poll(cluster.now_ms)
            answered.extend(zip(sent.pop(client), replies_before_reset(client), strict=False))
            client.close()

    def step():
        read_closed_connections()
        if sent:
            client, lines = chance.choice(list(sent)), lines_of(chance)
            sent[client] += lines
            client.post(*words(*lines))
        cluster.step_randomly(chance)
        cluster.event_loop.send_all()

    for _ in range(chance.randrange(10, 60)):
        step()
    assert stop(cluster, at, step).replies_given_up == 0
    read_closed_connections()
    cluster.advance(1000)
    return answered


def replies_before_reset(client):
    replies = []
    try:
        while client._file.peek(1):
            replies.append(client.receive())
    except ConnectionResetError:
        pass
    return replies


def mixed_lines(chance):
    return chance.choice(
        [
            ["INCR n"],
            ["INCR n", "PING", "INCR n"],
            ["BRPOP jobs 0"],
            ["BRPOP other jobs 0"],
            ["MULTI", "INCR a", "INCR b", "EXEC"],
            ["EVAL return(redis.call('INCR',KEYS[1])) 1 n"],
        ]
    )


def check_a_random_stop(cluster, seed, at):
    chance, other = Random(seed), cluster.connect(at=3)
    jobs = [b"%d" % number for number in range(chance.choice([1, 5, 100]))]
    other.call(b"LPUSH", b"jobs", *jobs)
    answered = run_until_a_random_stop(cluster, chance, at, mixed_lines)
    popped = [reply[1] for line, reply in answered if line.startswith("BRPOP")]
    assert sorted(popped + other.ask("LRANGE jobs 0 -1")) == sorted(jobs)
    increments = sum(line.endswith(" n") for line, _ in answered)
    transactions = sum(line == "EXEC" for line, _ in answered)
    assert [int(count or 0) for count in other.ask("MGET n a b")] == [increments, transactions, transactions]


@pytest.mark.slow
@AT_BOTH
@pytest.mark.parametrize("seed", range(5))
def test_exactly_the_answered_commands_are_executed(make_cluster, seed, at):
    check_a_random_stop(make_cluster(voters=3), seed, at)


@pytest.mark.long
@pytest.mark.parametrize("at", [1, 2, 4, 5])
@pytest.mark.parametrize("seed", range(4))
def test_exactly_the_answered_commands_are_executed_across_shards(groups, seed, at):
    assert groups.connect().ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK
    check_a_random_stop(groups, seed, at)


def test_a_leader_without_a_successor_tells_other_shards_what_it_has_executed(make_cluster):
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4])
    assert cluster.connect().ask("RAFT.GROUP MOVE 1 2") == OK
    client = cluster.connect(db=1)
    with mock.patch.object(cluster, "kill"):  # its links outlast the steps
        stop(cluster, 4)
    client.send(*words("INCR n"))
    cluster.advance(100)
    assert client.is_silent
    assert cluster.keys_at(4, 1) == []


@AT_BOTH
def test_a_removed_member_knows_that_its_blocked_clients_were_not_served(make_cluster, at):
    cluster = make_cluster(voters=3)
    worker, operator = cluster.connect(at=at), cluster.connect(at=3)
    worker.send(*words("BLPOP q 0"))
    assert operator.ask(f"RAFT.NODE REMOVE {at}") == OK
    assert operator.ask("RPUSH q job") == 1
    assert "not carried out" in worker.wait().text
    assert operator.ask("LLEN q") == 1
