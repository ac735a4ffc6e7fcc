"""A member that stops answers what it has submitted, and submits nothing else (`frontend/parts/stopping.py`)."""

from random import Random

import pytest

from raftkv.commands.replies import OK
from raftkv.frontend.parts.stopping import HOLD_MS
from raftkv.net.lingering import READ_MS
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


def stop(cluster, at):
    frontend = cluster.open(at)._frontend
    frontend.begin_stopping()
    cluster.advance(HOLD_MS + 100)
    assert not frontend.has_work_in_flight
    return frontend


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
    cluster = make_cluster(voters=3)
    paused, operator = cluster.connect(), cluster.connect()
    assert operator.ask("CLIENT PAUSE 100 WRITE") == OK
    paused.send(*words("INCR n"))
    operator.post(*words("CLIENT UNPAUSE"))
    stop(cluster, 1)
    assert all_replies(paused) == all_replies(operator) == []
    assert cluster.connect(at=2).ask("GET n") is None


def test_a_leader_keeps_idle_connections_until_it_has_handed_over(make_cluster):
    cluster = make_cluster(voters=3)
    idle = cluster.connect()
    cluster.frontend.begin_stopping()
    cluster.advance(HOLD_MS // 2)
    assert not idle.connection.closed
    cluster.frontend.stopping.release()
    assert idle.is_closed


@AT_BOTH
def test_a_worker_can_record_its_last_job_and_gets_no_other(make_cluster, at):
    cluster = make_cluster(voters=3)
    fetcher, idle, recorder = (cluster.connect(at=at) for _ in range(3))
    frontend, producer = fetcher.connection.frontend, cluster.connect(at=3)
    idle.send(*words("BRPOP other 0"))
    assert producer.ask("LPUSH jobs a b") == 2
    assert fetcher.ask("BRPOP jobs 1") == [b"jobs", b"a"]
    frontend.waiting.begin_holding()
    cluster.advance(100)
    assert frontend.has_busy_workers
    assert recorder.ask("SADD unacked a") == 1
    assert producer.ask("LPUSH other c") == 1
    fetcher.send(*words("BRPOP jobs 1", "INCR n"))
    assert not frontend.has_busy_workers
    assert (fetcher.connection.closed, idle.connection.closed) == (False, False)
    stop(cluster, at)
    assert all_replies(fetcher) == all_replies(idle) == []
    assert [producer.ask(line) for line in ("LLEN jobs", "LLEN other", "GET n")] == [1, 1, None]


def test_a_put_back_is_finished(make_cluster):
    cluster = make_cluster(voters=3)
    gone, producer = cluster.connect(at=2), cluster.connect()
    frontend = gone.connection.frontend
    gone.send(*words("BLPOP q 0"))
    producer.post(*words("RPUSH q job"))
    while not cluster.replicas[1]._proposer.proposals.waiting:
        cluster.event_loop._pass(0.0)
        cluster.turn(1, quiet=True)
    gone.connection.close("closed by client")
    frontend.begin_stopping()
    while frontend.has_work_in_flight:
        cluster.step()
    cluster.kill(2)
    assert producer.wait() == 1
    assert producer.ask("LRANGE q 0 -1") == [b"job"]


def test_a_connection_with_unread_input_lingers_until_its_replies_are_read(make_cluster):
    cluster = make_cluster(voters=3, at=2)
    client = cluster.connect()
    client.send(*words("INCR n"))
    client.post(*words("INCR n"))
    frontend = stop(cluster, 2)
    assert (frontend.is_sending, frontend.stopping.undelivered) == (True, 1)
    client.post(*words("INCR n"))  # a closed socket would refuse it
    assert all_replies(client) == [1]
    cluster.advance(READ_MS + 100)
    assert not frontend.is_sending


def test_unanswered_commands_are_counted_without_a_quorum(make_cluster):
    cluster = make_cluster(voters=3)
    client = cluster.connect()
    cluster.cut_off = {2, 3}
    client.send(*words("INCR a", "INCR b"))
    cluster.frontend.begin_stopping()
    cluster.advance(100)
    assert cluster.frontend.stopping.unanswered == 2


def run_until_a_random_stop(cluster, chance, at, lines_of):
    """Clients of one member keep sending. It drains as `server/clean_stop.py` does, and then vanishes. Returns each
    client's commands with their replies."""
    frontend, replica = cluster.open(at)._frontend, cluster.replicas[at]
    sent = {cluster.connect(at=at): [] for _ in range(6)}

    def step():
        client = chance.choice(list(sent))
        if not client.connection.closed:
            lines = lines_of(chance)
            sent[client] += lines
            client.post(*words(*lines))
        cluster.step_randomly(chance)
        cluster.event_loop.send_all()

    def step_until(is_done):
        assert any(is_done() or step() for _ in range(3000))

    for _ in range(chance.randrange(10, 60)):
        step()
    frontend.waiting.begin_holding()
    for _ in range(chance.randrange(20)):
        step()
    frontend.begin_stopping()
    step_until(lambda: not frontend.has_work_in_flight)
    if replica.leads and replica.node.peers:
        replica.node.transfer_leadership()
        step_until(lambda: not replica.leads)
    frontend.stopping.release()
    step_until(replica.wind_down)
    frontend.stopping.lingering.close()
    cluster.kill(at)
    cluster.advance(1000)
    return [pair for client, lines in sent.items() for pair in zip(lines, replies_before_reset(client), strict=False)]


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
    client, stopping = cluster.connect(db=1), cluster.replicas[4]
    assert stopping.wind_down()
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
