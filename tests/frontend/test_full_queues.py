"""Commands that only move elements run at the automatic memory limit, but not above `maxmemory`."""

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.runtime.member import Member
from tests.support.two_groups import groups as groups

MOVES = [
    "RPOPLPUSH a b",
    "LMOVE a b LEFT RIGHT",
    "BRPOPLPUSH a b 0",
    "BLMOVE a b LEFT RIGHT 0",
    "LMOVEM a b LEFT RIGHT",
    "BLMOVEM a b LEFT RIGHT 0",
]
SCRIPT = "EVAL redis.call('RPOPLPUSH','a','b')return(redis.call('HSET','lock','owner','me')) 0"


@pytest.fixture
def fill(monkeypatch):
    def fill(cluster, *, is_automatic):
        monkeypatch.setattr(Member, "look_at_memory", lambda _: None)
        for replica in cluster.replicas.values():
            replica.admission.memory_is_full, replica.admission.has_automatic_limit = True, is_automatic

    return fill


def is_out_of_memory(reply):
    return isinstance(reply, Error) and "OOM command not allowed" in reply.text


@pytest.mark.parametrize("is_automatic", [True, False])
def test_moves_run_only_at_the_automatic_limit(make_cluster, fill, is_automatic):
    cluster = make_cluster(voters=3, at=2)
    client, lines = cluster.connect(), [*MOVES, SCRIPT]
    client.ask("RPUSH a " + " job" * len(lines))
    fill(cluster, is_automatic=is_automatic)
    assert [is_out_of_memory(client.ask(line)) for line in lines] == [not is_automatic] * len(lines)
    assert client.ask("LLEN b") == len(lines) * is_automatic
    assert is_out_of_memory(client.ask("RPUSH a more"))
    assert is_out_of_memory(client.ask("EVAL return(redis.call('RPUSH','a','more')) 0"))
    assert cluster.replayed(1).machine.state_hash() == cluster.replicas[2].machine.state_hash()


@pytest.mark.parametrize("is_automatic", [True, False])
@pytest.mark.parametrize("line", ["ZMOVE a b MIN", "BZMOVE a b MIN 0", "ZMOVEMEMBER a b MEMBERS 1 job"])
def test_so_do_moves_between_sorted_sets(make_cluster, fill, is_automatic, line):
    cluster = make_cluster()
    client = cluster.connect()
    client.ask("ZADD a 1 job")
    fill(cluster, is_automatic=is_automatic)
    assert is_out_of_memory(client.ask(line)) is not is_automatic


def test_a_move_runs_in_a_transaction_and_for_a_blocked_client(make_cluster, fill):
    cluster = make_cluster()
    client, worker = cluster.connect(), cluster.connect()
    client.ask("RPUSH delayed job")
    fill(cluster, is_automatic=True)
    worker.send(b"BLMOVE a b LEFT RIGHT 0".split())
    assert client.pipeline("MULTI", "RPOPLPUSH delayed a", "EXEC")[-1] == [b"job"]
    assert worker.wait() == b"job"


@pytest.mark.slow
@pytest.mark.parametrize("is_automatic", [True, False])
def test_a_move_between_full_shards(groups, fill, is_automatic):
    client = groups.connect()
    assert client.ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK
    client.ask("RPUSH a job")
    fill(groups, is_automatic=is_automatic)
    assert is_out_of_memory(client.ask("LMOVE a b LEFT RIGHT")) is not is_automatic
    assert client.ask("LLEN b") == is_automatic


@pytest.mark.parametrize("is_automatic", [True, False])
def test_a_job_is_put_back_although_memory_is_full(make_cluster, fill, is_automatic):
    cluster = make_cluster(voters=3)
    gone, client = cluster.connect(at=2), cluster.connect()
    client.ask("RPUSH delayed job")
    gone.send(b"BLPOP q 0".split())
    fill(cluster, is_automatic=is_automatic)
    client.post(b"RENAME delayed q".split())
    while not any(each.batch.waiters for each in cluster.replicas[1]._proposer.proposals.waiting):
        cluster.step()
    gone.connection.close("closed by client")
    assert client.wait() == OK
    cluster.advance(100)
    assert client.ask("LRANGE q 0 -1") == [b"job"]
