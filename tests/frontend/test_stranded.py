"""Each client of a member that is left behind is served, or is disconnected without a loss (`parts/stranded.py`)."""

import pytest

from raftkv.commands.failures import USERS_OUTDATED
from raftkv.commands.replies import OK
from raftkv.frontend.parts.stranded import UNREADY_MS
from raftkv.health.problems import STALLED_MS
from raftkv.net.lingering import LINGER_MS_MAX
from raftkv.replica.applier import Applier
from raftkv.web.readiness import why_unready
from tests.support.bad_members import BAD, block, fill, hang
from tests.support.two_groups import groups as groups

pytestmark = pytest.mark.long

LONG_MS = STALLED_MS + UNREADY_MS + 3000


class StoppedApplier(Applier):
    rests = True


def stop_applying(cluster):
    cluster.replicas[BAD].applier.__class__ = StoppedApplier


def repair(cluster):
    cluster.replicas[BAD].applier.__class__ = Applier
    cluster.replicas[BAD].on_disk_measured(has_room=True)
    cluster.advance(1500, step_ms=50)


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster(voters=3)
    cluster.open(BAD)
    return cluster


def suffer(cluster, fault, duration_ms):
    fault(cluster)
    cluster.connect().ask("INCR traffic")
    cluster.advance(duration_ms, step_ms=50)


def listeners(cluster):
    subscriber, tracker = cluster.connect(at=BAD), cluster.connect(at=BAD, resp3=True)
    subscriber.ask("SUBSCRIBE news")
    assert tracker.ask("CLIENT TRACKING ON") == OK
    return subscriber, tracker


def are_closed(clients):
    return {client.connection.closed for client in clients}


def change_users(cluster):
    operator = cluster.connect()
    for _ in range(70):  # more than the replication window, so that a hung disk gets no further entry
        operator.ask("INCR traffic")
    operator.send(b"ACL SETUSER other on".split())
    cluster.advance(100)


def unready(cluster):
    return why_unready(cluster.ports[BAD]._frontend)


# ---- subscribers and tracking clients


@pytest.mark.parametrize("fault", [fill, hang])
def test_listeners_are_disconnected_once_when_load_balancers_avoid_the_member(cluster, fault):
    first, pooled = listeners(cluster), cluster.connect(at=BAD)
    suffer(cluster, fault, 0)
    while not unready(cluster):
        cluster.advance(100, step_ms=50)
    cluster.advance(UNREADY_MS - 200, step_ms=50)
    assert are_closed(first) == {False}
    cluster.advance(3000, step_ms=50)
    assert are_closed(first) == {True}

    returned = listeners(cluster)
    pooled.ask("SUBSCRIBE news")
    cluster.replicas[3].trigger_election()
    cluster.advance(LONG_MS, step_ms=50)
    assert pooled.is_closed
    assert are_closed(returned) == {False}


def test_listeners_are_disconnected_again_at_the_next_fault(cluster):
    suffer(cluster, fill, LONG_MS)
    clients = listeners(cluster)
    repair(cluster)
    suffer(cluster, fill, LONG_MS)
    assert are_closed(clients) == {True}


def test_listeners_stay_if_all_disks_are_full(cluster):
    clients = listeners(cluster)
    suffer(cluster, stop_applying, 0)
    for member in cluster.replicas:
        fill(cluster, member)
    cluster.advance(LONG_MS, step_ms=50)
    assert are_closed(clients) == {False}


def test_a_backlog_only_delays_messages_and_blocked_reads(cluster):
    (subscriber, tracker), reader = listeners(cluster), block(cluster, "XREAD BLOCK 0 STREAMS s $")
    suffer(cluster, stop_applying, LONG_MS)
    assert unready(cluster) == ("drain", "this member applies entries too slowly")
    cluster.connect().pipeline("EVAL redis.call('PUBLISH','news','late') 0", "XADD s 1-1 a b")
    repair(cluster)
    assert subscriber.receive() == [b"message", b"news", b"late"]
    assert reader.receive() == [[b"s", [[b"1-1", [b"a", b"b"]]]]]
    assert not tracker.connection.closed
    assert not unready(cluster)


# ---- the disconnection


@pytest.mark.parametrize("steps", [2, 20], ids=["in flight", "half sent"])
def test_a_dismissed_client_gets_its_job_and_executes_nothing_more(cluster, steps):
    job, producer, worker = b"x" * 1_000_000, cluster.connect(), cluster.connect(at=BAD)
    producer.call(b"EVAL", b"redis.call('RPUSH', 'q', string.rep('x', 1000000), 'second')", b"0")
    worker.post(b"LPOP q".split())
    for _ in range(steps):
        cluster.step()
    worker.connection.frontend.stranded.dismiss(worker.connection, "a test")
    worker.post(b"LPOP q".split())
    reply = b"$%d\r\n%b\r\n" % (len(job), job)
    assert worker.receive_bytes(len(reply)) == reply
    cluster.advance(50)
    assert worker.is_closed
    assert producer.ask("LLEN q") == 1
    cluster.advance(LINGER_MS_MAX, step_ms=50)
    assert not worker.connection.frontend.stopping.lingering


# ---- workers and a backlog


def test_workers_are_passed_over_and_then_disconnected(cluster):
    slow, current = block(cluster, "BLPOP q 0"), block(cluster, "BLPOP q 0", at=3)
    suffer(cluster, stop_applying, 3500)
    cluster.connect().ask("RPUSH q first second")
    assert current.wait() == [b"q", b"first"]
    assert not slow.connection.closed
    cluster.advance(3500, step_ms=50)
    assert slow.is_closed
    assert current.ask("LPOP q") == b"second"


def test_a_job_inside_the_backlog_reaches_its_worker(cluster):
    worker = block(cluster, "BLMOVE q mine LEFT LEFT 0")
    stop_applying(cluster)
    cluster.connect().ask("RPUSH q job")
    cluster.advance(LONG_MS, step_ms=50)
    repair(cluster)
    assert worker.receive() == b"job"


def test_a_replay_is_not_ready_and_disconnects_no_worker(cluster):
    cluster.connect().ask("INCR traffic")
    cluster.restart(BAD)
    stop_applying(cluster)
    cluster.advance(1000)
    worker = block(cluster, "BLPOP q 0")
    cluster.advance(LONG_MS, step_ms=50)
    assert unready(cluster)
    repair(cluster)
    cluster.connect().ask("RPUSH q job")
    assert worker.wait() == [b"q", b"job"]


def test_one_long_entry_drains_nobody(cluster):
    """The follower executes it after the leader, as it does a migration, and further entries wait meanwhile."""
    worker = block(cluster, "BLPOP q 0")
    suffer(cluster, stop_applying, 1500)
    cluster.advance(20_000, step_ms=20_000)
    cluster.advance(500)
    assert cluster.replicas[BAD].status().backlog_ms > 20_000
    assert not cluster.replicas[BAD].status().stays_behind
    repair(cluster)
    cluster.connect().ask("RPUSH q job")
    assert worker.wait() == [b"q", b"job"]


# ---- outdated users


def assert_refused_and_disconnected(cluster, clients, shard=1):
    cluster.advance(10_000, step_ms=50)
    outcomes = {line: (client.receive(), client.is_closed) for line, client in clients.items()}
    assert outcomes == dict.fromkeys(clients, (USERS_OUTDATED.format(group=shard), True))


@pytest.mark.parametrize("fault", [fill, hang, stop_applying])
def test_clients_that_are_refused_for_outdated_users_are_told_and_disconnected(cluster, fault):
    leader, operator = cluster.connect(), cluster.connect(at=BAD)
    leader.ask("RPUSH q job")
    leader.ask("FT.CREATE i SCHEMA t TEXT")
    suffer(cluster, fault, 2000)
    change_users(cluster)
    lines = [
        "GET k",
        "LPOP q",
        "BLPOP q 0",
        "WATCH k",
        "EVAL return(1) 0",
        "XREAD BLOCK 0 STREAMS s $",
        "FT.SEARCH i a",
    ]
    assert_refused_and_disconnected(cluster, {line: block(cluster, line) for line in lines})
    assert cluster.replicas[BAD].status().has_outdated_users
    assert leader.ask("LLEN q") == 1
    assert operator.ask("CONFIG SET storage-quota-bytes 0") == OK


@pytest.mark.parametrize(("at", "shard"), [(2, 1), (5, 2)])
def test_so_are_clients_of_other_shards(groups, at, shard):
    assert groups.connect().ask("RAFT.GROUP MOVE 0 2 SLOTS 0 8191") == OK
    suffer(groups, lambda _: fill(groups, at), 2000)
    change_users(groups)
    groups.advance(2000, step_ms=50)
    lines = ["GET b", "SET b 1", "MGET a b", "MSET a 1 b 1", "RENAME a b", "SUNION a b", "BLPOP a b 0", "DBSIZE"]
    assert_refused_and_disconnected(groups, {line: block(groups, line, at) for line in lines}, shard)


def test_a_change_of_users_that_is_only_a_little_late_disconnects_nobody(cluster):
    suffer(cluster, stop_applying, 1000)
    change_users(cluster)
    client = block(cluster, "INCR n")
    cluster.advance(1000)
    repair(cluster)
    assert [client.receive(), client.ask("INCR n")] == [1, 2]


def test_a_put_back_waits_for_the_change_of_users(cluster):
    suffer(cluster, fill, 2000)
    change_users(cluster)
    cluster.ports[BAD]._frontend.waiting.put_backs.submit(b"BLPOP q 0".split(), 0, [b"q", b"job"])
    cluster.advance(LONG_MS, step_ms=50)
    repair(cluster)
    assert cluster.connect().ask("LRANGE q 0 -1") == [b"job"]
    assert not unready(cluster)
