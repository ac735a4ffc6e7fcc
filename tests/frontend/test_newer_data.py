"""Newer commands where more than the machine is concerned: clients that wait, caches, rights and cluster clients."""

from collections.abc import Iterator

import pytest

from raftkv.commands.replies import NULL_ARRAY, OK, Error, Push
from tests.support.cluster import Client, Cluster


@pytest.fixture(params=[1, 2], ids=["leader", "follower"])
def three(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    cluster = Cluster(voters=3, at=request.param)
    yield cluster
    assert len({member.machine.state_hash() for member in cluster.replicas.values()}) == 1
    cluster.close()


def waiting(cluster: Cluster, line: str) -> Client:
    client = cluster.connect()
    client.send(line.encode().split())
    cluster.advance(50)
    assert client.is_silent
    return client


@pytest.mark.slow
@pytest.mark.parametrize("push", ["RPUSH jobs c d", "EVAL redis.call('rpush','jobs','c','d') 0"])
def test_blmovem_waits_until_there_are_enough_elements(three: Cluster, push: str) -> None:
    client = three.connect()
    client.ask("RPUSH jobs a")
    worker = waiting(three, "BLMOVEM jobs work LEFT RIGHT 0 EXACTLY 3 BULK")
    client.ask("RPUSH jobs b")
    assert worker.is_silent
    client.ask(push)
    assert worker.receive() == [b"a", b"b", b"c"]
    assert client.pipeline("LRANGE jobs 0 -1", "LLEN work") == [[b"d"], 3]


@pytest.mark.slow
def test_a_client_that_waits_for_many_elements_holds_up_nobody(three: Cluster) -> None:
    many = waiting(three, "BLMOVEM jobs work LEFT RIGHT 1 EXACTLY 5 BULK")
    some = waiting(three, "BLMOVEM jobs work LEFT RIGHT 0 COUNT 5 OBO")
    first, second = (waiting(three, "BLPOP work 0") for _ in range(2))
    three.connect().ask("RPUSH jobs a b")
    assert [each.receive() for each in (some, first, second)] == [[b"a", b"b"], [b"work", b"a"], [b"work", b"b"]]
    assert many.wait() == NULL_ARRAY


def test_clients_that_want_different_numbers_are_served_oldest_first(three: Cluster) -> None:
    lines = "BLPOP jobs 0", "BLMOVEM jobs work LEFT RIGHT 0 EXACTLY 2 BULK", "BLPOP jobs 0"
    first, second, third = (waiting(three, line) for line in lines)
    three.connect().ask("RPUSH jobs a b c")
    assert (first.receive(), second.receive()) == ([b"jobs", b"a"], [b"b", b"c"])
    assert third.is_silent


def test_a_repeated_blmovem_of_a_session_moves_nothing(three: Cluster) -> None:
    client = three.connect()
    once = f"RAFT.ONCE {client.ask('RAFT.SESSION OPEN')} 1 BLMOVEM jobs work LEFT RIGHT 0 EXACTLY 2 BULK"
    worker = waiting(three, once)
    client.ask("RPUSH jobs a b c d")
    assert worker.receive() == client.ask(once) == [b"a", b"b"]
    assert client.ask("LLEN jobs") == 2


def test_blmovem_does_not_wait_in_a_transaction(three: Cluster) -> None:
    lines = "MULTI", "RPUSH jobs a", "BLMOVEM jobs work LEFT LEFT 0 EXACTLY 2 OBO", "EXEC"
    assert three.connect().pipeline(*lines)[-1] == [1, NULL_ARRAY]


def test_caches_hear_of_changes_and_not_of_conditions_that_fail(three: Cluster) -> None:
    client, cache = three.connect(), three.connect(resp3=True)
    cache.ask("CLIENT TRACKING ON")
    for change in ("SET k 1 IFEQ 1", "MSETEX 1 k 1", "INCREX k", "DELEX k IFEQ 1", "DELIFEQ k 1"):
        client.ask("SET k 1")
        cache.ask("DIGEST k")
        client.pipeline("SET k 2 IFEQ x", "MSETEX 1 k 2 NX", "INCREX k UBOUND 1", "DELEX k IFNE 1", "DELIFEQ k x")
        assert cache.is_silent
        client.ask(change)
        assert cache.receive() == Push([b"invalidate", [b"k"]])


def test_rights_hold_for_the_keys_of_msetex_and_not_for_its_values(three: Cluster) -> None:
    client = three.connect()
    assert client.pipeline("ACL SETUSER app on >x ~app:* +@string", "AUTH app x") == [OK, OK]
    assert client.ask("MSETEX 2 app:1 other app:2 other EX 5") == 1
    for line in ("MSETEX 2 app:1 a other b", "DELEX other", "LMOVEM app:1 app:2 LEFT LEFT"):
        assert isinstance(reply := client.ask(line), Error)
        assert reply.text.startswith("NOPERM")


def test_clients_of_redis_cluster_may_sort_with_patterns() -> None:
    cluster = Cluster(client_routing="redirect")
    client = cluster.connect()
    client.pipeline("RPUSH {u}ids 1 2", "MSET {u}age:1 9 {u}age:2 3 {u}name:1 Ann {u}name:2 Bo")
    assert client.ask("SORT {u}ids BY {u}age:* GET {u}name:*") == [b"Bo", b"Ann"]
    cluster.close()
