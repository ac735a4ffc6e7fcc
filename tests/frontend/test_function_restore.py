"""FUNCTION RESTORE of many libraries: other clients are served while they are translated."""

from collections.abc import Callable

import pytest

from raftkv.commands.replies import OK
from raftkv.redis.rdb.functions import libraries_payload
from tests.redis_machine.casework import MachineClient
from tests.support.cluster import Cluster

TEXTS = [b"#!lua name=l%d\nredis.register_function('F%d', function() return %d end)" % (n, n, n) for n in range(30)]
PAYLOAD = libraries_payload(TEXTS)


@pytest.fixture
def cluster(make_cluster: Callable[..., Cluster]) -> Cluster:
    return make_cluster(voters=3, at=2)


def translated(cluster: Cluster) -> list[int]:
    return [len(replica.machine.keyspace.host.libraries._libraries) for replica in cluster.replicas.values()]


def test_only_the_member_of_the_client_translates_one_library_in_each_pass(cluster: Cluster) -> None:
    client = cluster.connect()
    client.post([b"FUNCTION", b"RESTORE", PAYLOAD], [b"FCALL", b"f7", b"0"])
    counts = set()
    for _ in range(40):
        cluster.step()
        counts.add(translated(cluster)[1])
    assert counts >= set(range(1, 31))
    cluster.run()
    assert (client.receive(), client.receive()) == (OK, 7)
    assert translated(cluster) == [1, 30, 0]  # the function only reads, so only the leader runs it
    assert cluster.replayed(1).machine.state_hash() == cluster.replicas[2].machine.state_hash()


def test_replies_and_libraries_are_those_of_the_ordinary_command(cluster: Cluster) -> None:
    client, alone = cluster.connect(), MachineClient()
    for args in (
        [PAYLOAD, b"wrong"],
        [PAYLOAD, b"FLUSH", b"FLUSH"],
        [PAYLOAD[:-1] + b"?"],
        [libraries_payload([*TEXTS, b"#!lua name=wrong\n("])],
        [libraries_payload([*TEXTS, TEXTS[0]])],
        [PAYLOAD],
        [PAYLOAD],
        [libraries_payload([*TEXTS[:5:-1], TEXTS[9]]), b"REPLACE"],
        [libraries_payload([*TEXTS[5:], TEXTS[9].replace(b"l9", b"other")]), b"FLUSH"],
        [libraries_payload(TEXTS[5:]), b"FLUSH"],
    ):
        assert client.call(b"FUNCTION", b"RESTORE", *args) == alone.call(b"FUNCTION", b"RESTORE", *args)
        assert [*cluster.replicas[1].machine.keyspace.scripts.stored()] == [*alone.machine.keyspace.scripts.stored()]


def test_it_is_refused_while_memory_is_full(cluster: Cluster) -> None:
    cluster.replicas[1].admission.memory_is_full = True
    assert cluster.connect().call(b"FUNCTION", b"RESTORE", PAYLOAD).text.startswith("OOM")
