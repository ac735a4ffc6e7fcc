"""A blocking command never replies null while a job is queued for it, although its member may be behind."""

import re

import pytest

from raftkv.commands.failures import NO_QUORUM, recognize
from raftkv.commands.refusals import WRONG_TYPE
from raftkv.commands.replies import NULL_ARRAY, OK
from raftkv.replica.request import TOO_LONG_TO_WAIT
from tests.support.catching_up import SMALL_LOG, catch_up_from_a_snapshot
from tests.support.leftovers import leftovers
from tests.support.moving import SPREAD
from tests.support.redis_server import RespConnection, start_redis_server
from tests.support.two_groups import groups as groups

SETUP = "XGROUP CREATE s g 0 MKSTREAM", "XGROUP CREATE t g 0 MKSTREAM"
QUEUES = {
    "BLPOP q 0.1": "RPUSH q job",
    "BRPOP b q 0.1": "RPUSH q job",
    "BLMPOP 0.1 2 b q LEFT COUNT 2": "RPUSH q job",
    "BLMOVE q b LEFT LEFT 0.1": "RPUSH q job",
    "BRPOPLPUSH q b 0.1": "RPUSH q job",
    "BZPOPMIN q 0.1": "ZADD q 1 job",
    "BZMPOP 0.1 2 b q MAX": "ZADD q 1 job",
    "XREADGROUP GROUP g c BLOCK 100 STREAMS s >": "XADD s 1-1 job 1",
    "XREADGROUP GROUP g c BLOCK 100 STREAMS s t > >": "XADD t 1-1 job 1",
    "XREAD BLOCK 100 STREAMS s $": "XADD s 1-1 job 1",
    "XREAD BLOCK 100 STREAMS s t $ $": "XADD t 1-1 job 1",
}
"""With SPREAD, q and t are in shard 2, and b and s in shard 1."""


def words(line):
    return line.encode().split()


def stall(cluster, at):
    """Hold back the messages of a member, as a link that stalls does. Return the function that delivers them."""
    deliver, held = cluster.deliver, []

    def hold(sender, sends):
        for peer, message in sends:
            if at in (sender, peer):
                held.append((sender, [(peer, message)]))
            else:
                deliver(sender, [(peer, message)])

    def release():
        cluster.deliver = deliver
        for sender, sends in held:
            deliver(sender, sends)

    cluster.deliver = hold
    return release


def pop_during_a_stall(cluster, at, pop, push):
    """The push is acknowledged before the timeout, but the worker's member hears of it only afterwards."""
    worker, client = cluster.connect(at=at), cluster.connect()
    client.pipeline("FLUSHDB", *SETUP)
    cluster.advance(100)
    is_read = pop.startswith("XREAD ")
    if is_read:  # its first read is linearizable, and fixes the meaning of $
        worker.send(words(pop))
    release = stall(cluster, at)
    client.ask(push)
    if not is_read:
        worker.send(words(pop))
    cluster.advance(300)
    assert worker.is_silent
    release()
    return worker.wait()


@pytest.fixture(scope="module")
def expected():
    replies = {}
    with start_redis_server() as port, RespConnection(port) as redis:
        for pop, push in QUEUES.items():
            redis.pipeline([words(line) for line in ("FLUSHDB", *SETUP, push)])
            replies[pop] = redis.call(*words(pop.replace("$", "0")))
    return replies


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(voters=3)


@pytest.mark.slow
@pytest.mark.redis
@pytest.mark.parametrize("pop", QUEUES)
def test_a_member_whose_links_stall_gets_the_job_as_from_redis(cluster, expected, pop):
    assert pop_during_a_stall(cluster, 3, pop, QUEUES[pop]) == expected[pop]


@pytest.mark.long
@pytest.mark.parametrize("at", [3, 6])
@pytest.mark.parametrize("pop", QUEUES)
def test_two_shards(groups, expected, pop, at):
    assert groups.connect().ask(SPREAD) == OK
    assert pop_during_a_stall(groups, at, pop, QUEUES[pop]) == expected[pop]


@pytest.mark.parametrize("shards", [1, pytest.param(2, marks=pytest.mark.long)])
@pytest.mark.slow
def test_a_timeout_on_an_empty_queue_takes_no_log_entry(cluster, shards):
    if shards == 2:
        cluster.add_group(2, [4, 5, 6])
        assert cluster.connect().ask(SPREAD) == OK
    client = cluster.connect(at=2)
    client.pipeline(*SETUP)
    for name in "st":  # otherwise XREADGROUP writes that it has seen its consumer
        client.ask(f"XREADGROUP GROUP g c STREAMS {name} >")
    cluster.advance(100)
    applied = [replica.applied for replica in cluster.replicas.values()]
    for pop in QUEUES if shards == 1 else ["XREAD BLOCK 100 STREAMS s t $ $"]:  # for other shards, a first try writes
        assert client.ask(pop) == NULL_ARRAY, pop
    assert [replica.applied for replica in cluster.replicas.values()] == applied
    assert leftovers(cluster).keys() == {"connected_clients"}


@pytest.mark.long
def test_the_read_takes_no_log_entry_in_another_shard(groups):
    client = groups.connect(at=2)
    assert client.ask(SPREAD) == OK
    client.pipeline(*SETUP)
    for pop in QUEUES:
        client.send(words(pop))
        groups.advance(50)
        applied = [replica.applied for replica in groups.replicas.values()]
        assert client.wait() == NULL_ARRAY, pop
        assert [replica.applied for replica in groups.replicas.values()] == applied, pop


def test_the_read_counts_as_no_command(cluster):
    client = cluster.connect(at=2)
    assert client.ask("BRPOP a b c 0.1") == NULL_ARRAY
    assert re.findall(rb"cmdstat_(\w+):calls=(\d+)", client.ask("INFO commandstats")) == [(b"brpop", b"1")]


def test_a_queue_with_too_few_jobs_gives_null(cluster):
    client = cluster.connect(at=2)
    client.ask("RPUSH q a")
    assert client.ask("BLMOVEM q r LEFT LEFT 0.1 EXACTLY 2 BULK") == NULL_ARRAY


@pytest.mark.slow
@pytest.mark.parametrize("pop", ["BLMOVE q b LEFT LEFT 1", "XREAD BLOCK 1000 STREAMS s $"])
def test_a_member_that_is_cut_off_replies_an_error(cluster, pop):
    worker = cluster.connect(at=3)
    worker.send(words(pop))
    cluster.cut_off_only({3})
    cluster.connect().pipeline("RPUSH q job", "XADD s * job 1")
    assert recognize(worker.wait(30_000).text).is_unavailable


@pytest.mark.slow
def test_a_timeout_during_a_failover_gives_the_job(cluster):
    worker = cluster.connect(at=3)
    cluster.cut_off_only({3})
    cluster.connect().ask("RPUSH q job")
    cluster.kill(1)
    cluster.cut_off_only({1})
    assert worker.ask("BLPOP q 0.1") == [b"q", b"job"]


def test_a_numbered_command_gets_the_job_that_its_session_has_kept(cluster):
    client, worker = cluster.connect(), cluster.connect(at=3)
    line = f"RAFT.ONCE {client.ask('RAFT.SESSION OPEN')} 1 BLPOP q 0.1"
    client.ask("RPUSH q job")
    assert client.ask(line) == [b"q", b"job"]
    cluster.cut_off_only({3})
    worker.send(words(line))
    cluster.advance(300)
    cluster.cut_off_only(set())
    assert worker.wait() == [b"q", b"job"]


def test_a_wrong_type_is_an_error_even_after_the_timeout(cluster):
    assert pop_during_a_stall(cluster, 3, "BLPOP q 0.1", "SET q text") == WRONG_TYPE


@pytest.mark.slow
def test_a_client_that_is_never_served_gets_an_error(cluster, monkeypatch):
    monkeypatch.setattr(cluster.replicas[1]._queue, "_is_heard", lambda member: False)
    worker = cluster.connect(at=3)
    worker.send(words("BLPOP q 0.1"))
    cluster.connect().ask("RPUSH q job")
    assert worker.wait(30_000) == NO_QUORUM
    assert cluster.connect().ask("LLEN q") == 1


def test_a_read_that_would_be_too_large_is_refused(cluster, monkeypatch):
    monkeypatch.setattr("raftkv.sharding.wait_timeouts.WAITER_BYTES_MAX", 20)
    assert cluster.connect().ask("BLPOP a b c 0.1") == TOO_LONG_TO_WAIT


@pytest.mark.parametrize("pop", ["BLPOP q 0.1", "XREAD BLOCK 100 STREAMS s $"])
def test_a_client_can_leave_during_the_read(cluster, pop):
    worker = cluster.connect(at=3)
    worker.send(words(pop))
    release = stall(cluster, 3)
    cluster.advance(200)
    worker.close()
    cluster.run()
    release()
    cluster.advance(100)
    assert not leftovers(cluster)


# ---- a catch-up from a snapshot


@pytest.fixture
def small_log(make_cluster):
    return make_cluster(voters=3, **SMALL_LOG)


@pytest.mark.slow
@pytest.mark.parametrize("pop", ["BLPOP q 0.1", "XREAD BLOCK 100 STREAMS s $"])
def test_the_job_is_in_a_snapshot(small_log, pop):
    worker, is_read = small_log.connect(at=3), pop.startswith("XREAD")
    if is_read:
        worker.send(words(pop))
    small_log.kill(3)
    small_log.connect().ask(QUEUES[pop])
    if not is_read:
        while small_log.replicas[3].leader_id is not None:  # a client that the leader may know of gets -UNKNOWN
            small_log.advance(50)
        worker.send(words(pop))
    small_log.advance(200)
    catch_up_from_a_snapshot(small_log, 3)
    assert "job" in repr(worker.wait())
