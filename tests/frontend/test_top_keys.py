"""RAFT.TOPKEYS at one member."""

import pytest

from raftkv.commands.keys import hash_slot
from raftkv.commands.replies import OK
from raftkv.frontend.parts import top_keys
from raftkv.frontend.parts.usage import COUNTED_KEYS_MAX, KEY_BYTES_MAX
from raftkv.redis.engine.tables import new_table
from tests.support.cluster import Cluster
from tests.support.replies import says


@pytest.fixture
def cluster(make_cluster) -> Cluster:
    return make_cluster()


def sampling(cluster: Cluster, *before: str):
    asker = cluster.connect(resp3=True)
    assert [asker.ask(line) for line in before] == [OK] * len(before)
    asker.send(b"RAFT.TOPKEYS 100 3 BIG".split())
    return asker


def names(keys) -> list[tuple[int, bytes]]:
    return [(each[b"db"], each[b"key"]) for each in keys]


def test_reads_writes_transactions_and_scripts_count_in_their_database(cluster) -> None:
    asker, client = sampling(cluster), cluster.connect()
    client.pipeline(
        "SET a 1", "GET a", "MGET a b", "GET a", "SELECT 2", "MULTI", "INCR a", "EXEC", "EVAL redis.call('get','a') 0"
    )
    hot = asker.wait()[b"hot"]
    assert names(hot) == [(0, b"a"), (2, b"a"), (0, b"b")]
    assert [each[b"reads"] + each[b"writes"] for each in hot] == [4, 2, 1]
    assert hot[0][b"slot"] == hash_slot(b"a")


def test_a_sample_is_bounded_and_not_fooled_by_a_repeated_pipeline(cluster) -> None:
    sampler = top_keys.KeySampler(cluster.frontend.commands.find, lambda _db, _key: True)
    for batch in range(400):
        keys = [b"hot" if at % 4 == 1 else b"%d:%d" % (batch, at) for at in range(64)]
        sampler.on_batch([[b"SET", key, b"1"] for key in keys], {}, True)
    [(key, accesses)] = sampler.accesses.most_common(1)
    assert (key.name, accesses) == (b"hot", pytest.approx(6400, rel=0.1))
    assert len(sampler.logged) <= len(sampler.accesses) < COUNTED_KEYS_MAX


def test_big_keys_of_all_databases_and_the_slot_of_a_truncated_name(cluster) -> None:
    long = "k" * 2000 + "{tag}"
    cluster.connect().pipeline("SET small 1", "SET text " + "x" * 90000, f"SET {long} 1")
    cluster.connect().pipeline("SELECT 5", "RPUSH list" + " element" * 1000)
    big = sampling(cluster).wait()[b"big"]
    assert (big[b"scanned"], big[b"complete"]) == (4, 1)
    assert names(big[b"keys"]) == [(0, b"text"), (5, b"list"), (0, b"k" * KEY_BYTES_MAX)]
    assert (big[b"keys"][1][b"type"], big[b"keys"][2][b"slot"]) == (b"list", hash_slot(b"tag"))


def test_a_scan_ends_with_its_time_and_survives_a_flush(cluster, monkeypatch) -> None:
    monkeypatch.setattr(top_keys, "SLICE_PAGES_MAX", 1)
    values = cluster.replicas[1].machine.keyspace.databases[0].values = new_table()
    for number in range(5000):
        values[b"%d" % number] = b"x"
    big = sampling(cluster).wait()[b"big"]
    assert 0 < big[b"scanned"] < 5000
    assert not big[b"complete"]
    asker = cluster.connect(resp3=True)
    assert asker.ask("RAFT.TOPKEYS 1000 3 BIG")[b"big"][b"scanned"] == 5000
    asker.send(b"RAFT.TOPKEYS 1000 3 BIG".split())
    assert cluster.connect().ask("FLUSHALL") == OK
    assert asker.wait()[b"big"][b"complete"]


def test_a_user_sees_only_keys_that_it_may_read(cluster) -> None:
    client = cluster.connect()
    writes = ("SET app:1 x", "SET drop:1 x", "MSET s1 x s2 x s3 x", "SELECT 1", "SET app:2 x", "SELECT 0")
    client.pipeline(*writes)
    asker = sampling(cluster, "ACL SETUSER ops on nopass +raft.topkeys %R~app:* %W~drop:* db=0", "AUTH ops x")
    client.pipeline(*writes)
    reply = asker.wait()
    assert names(reply[b"hot"]) == names(reply[b"big"][b"keys"]) == [(0, b"app:1")]
    asker.send(b"RAFT.TOPKEYS 2000 3 BIG".split())
    assert client.ask("ACL SETUSER ops resetkeys") == OK
    assert says(asker.wait(), "permissions of this user changed")


def test_sampling_is_for_one_client_and_ends_with_it(cluster) -> None:
    sampling(cluster).wait()
    assert cluster.frontend.meter.key_sampler is None
    asker = sampling(cluster)
    assert not cluster.frontend.watching, "clients keep their fast path"
    assert says(sampling(cluster).wait(), "another client")
    asker.close()
    cluster.advance(20)
    assert cluster.frontend.meter.key_sampler is None


@pytest.mark.parametrize("arguments", ["0 1", "x 1", "3600001 1", "1 0", "1 1001", "1 1 HUGE", "1 1 BIG BIG"])
def test_bad_arguments_start_nothing(cluster, arguments) -> None:
    assert says(cluster.connect().ask(f"RAFT.TOPKEYS {arguments}"), "ERR")
    assert cluster.frontend.meter.key_sampler is None


def test_a_sharded_cluster_tells_slots_without_redirects(cluster) -> None:
    client = cluster.connect()
    assert says(client.ask("CLUSTER KEYSLOT a"), "cluster support disabled")
    cluster.add_group(2, [4])
    client.ask("SET a 1")
    assert client.ask("CLUSTER KEYSLOT a") == 15495
    assert client.ask("CLUSTER SLOT-STATS ORDERBY key-count LIMIT 1") == [[15495, [b"key-count", 1]]]
    assert says(client.ask("CLUSTER INFO"), "cluster support disabled")
