"""XREAD and XREADGROUP with BLOCK: clients that wait for entries of streams."""

from collections.abc import Callable, Iterator

import pytest

from raftkv.commands.refusals import WRONG_TYPE
from raftkv.commands.replies import NULL_ARRAY, Error
from raftkv.frontend.parts.blocking import repeated_reads
from raftkv.replica import request
from raftkv.replica.parts.blocking.queue import SERVED_AFTERWARDS_MAX
from raftkv.replica.request import TOO_LONG_TO_WAIT, TOO_MANY_WAIT
from raftkv.wire.peer import Forward
from tests.support.cluster import Client, Cluster

NO_GROUP = "NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option"


@pytest.fixture(params=[pytest.param(1, marks=pytest.mark.long), 2], ids=["leader", "follower"])
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    cluster = Cluster(voters=3, at=request.param)
    yield cluster
    cluster.close()


def wait_for(cluster: Cluster, line: str, database: int = 0) -> Client:
    """A client that has sent a line, and gets no answer yet."""
    client = cluster.connect()
    client.ask(f"SELECT {database}")
    client.send(line.encode().split())
    cluster.run()
    assert client.is_silent
    return client


def test_new_entries_wake_all_readers(cluster: Cluster) -> None:
    producer = cluster.connect()
    producer.ask("XADD s 1-1 a old")
    readers = [wait_for(cluster, "XREAD BLOCK 0 STREAMS other s 0 $") for _ in range(3)]
    producer.ask("XADD s 1-2 a new")
    cluster.run()
    assert [reader.receive() for reader in readers] == [[[b"s", [[b"1-2", [b"a", b"new"]]]]]] * 3


def test_a_follower_reads_by_itself_before_a_client_waits(make_cluster: Callable[..., Cluster]) -> None:
    """If the leader answered, the follower could be behind, and take an old entry for a new one."""
    cluster = make_cluster(voters=3, at=2)
    seen = cluster.noted(1, Forward)
    reader = wait_for(cluster, "XREAD BLOCK 0 STREAMS s $")
    assert [message.commands for message in seen] == [[]]
    cluster.connect().ask("XADD s 1-1 a b")
    cluster.run()
    assert reader.receive() == [[b"s", [[b"1-1", [b"a", b"b"]]]]]


@pytest.mark.long
def test_groups_do_not_wait_for_each_other(cluster: Cluster) -> None:
    producer = cluster.connect()
    producer.ask("XGROUP CREATE s far 9-9 MKSTREAM")
    producer.ask("XGROUP CREATE s near 0")
    far = wait_for(cluster, "XREADGROUP GROUP far ann BLOCK 0 STREAMS s >")
    near = wait_for(cluster, "XREADGROUP GROUP near bob BLOCK 0 STREAMS s >")
    producer.ask("XADD s 1-1 a b")
    cluster.run()
    assert near.receive() == [[b"s", [[b"1-1", [b"a", b"b"]]]]]
    assert far.is_silent
    producer.ask("XADD s 10-1 a b")
    cluster.run()
    assert far.receive() == [[b"s", [[b"10-1", [b"a", b"b"]]]]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("DEL s", NO_GROUP),
        ("SET s x", WRONG_TYPE.text),
        ("FLUSHALL", NO_GROUP),
        ("RENAME s t", NO_GROUP),
        ("XGROUP DESTROY s g", NO_GROUP),
    ],
)
def test_the_group_is_gone(cluster: Cluster, line: str, reply: str) -> None:
    other = cluster.connect()
    other.ask("XGROUP CREATE s g 0 MKSTREAM")
    consumer = wait_for(cluster, "XREADGROUP GROUP g ann BLOCK 0 STREAMS s >")
    other.ask(line)
    cluster.run()
    assert consumer.receive() == Error(reply)


@pytest.mark.long
@pytest.mark.parametrize("database", [0, 5])
def test_an_expired_stream_ends_the_waiting_of_all_its_consumers(cluster: Cluster, database: int) -> None:
    other, bystander = cluster.connect(), cluster.connect()
    bystander.pipeline("SELECT 9", "XGROUP CREATE s g 0 MKSTREAM")
    bystander.send(b"XREADGROUP GROUP g ann BLOCK 0 STREAMS s >".split())
    other.pipeline(f"SELECT {database}", "XGROUP CREATE s g 0 MKSTREAM", "XGROUP CREATE s h 0", "PEXPIRE s 200")
    consumers = [
        wait_for(cluster, f"XREADGROUP GROUP {group} ann BLOCK 0 STREAMS s >", database)
        for group in "h" + "g" * (SERVED_AFTERWARDS_MAX + 1)
    ]
    reader = wait_for(cluster, "XREAD BLOCK 0 STREAMS s $", database)
    cluster.advance(300)
    assert not any(consumer.is_silent for consumer in consumers)
    assert [consumer.receive() for consumer in consumers] == [Error(NO_GROUP.replace("'g'", "'h'"))] + [
        Error(NO_GROUP)
    ] * (len(consumers) - 1)
    assert bystander.is_silent, "its stream is in another database"
    assert reader.is_silent, "XREAD waits for a new stream, as it does after DEL"


def test_a_numbered_command_keeps_the_error_for_an_expired_stream(cluster: Cluster) -> None:
    other = cluster.connect()
    line = f"RAFT.ONCE {other.ask('RAFT.SESSION OPEN')} 1 XREADGROUP GROUP g ann BLOCK 0 STREAMS s >"
    other.pipeline("XGROUP CREATE s g 0 MKSTREAM", "PEXPIRE s 200")
    consumer = wait_for(cluster, line)
    cluster.advance(300)
    assert not consumer.is_silent
    assert consumer.receive() == other.ask(line) == Error(NO_GROUP)


def test_a_stream_expires_together_with_more_keys_than_one_entry_removes(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftkv.redis.engine.database.SWEEP_KEYS_MAX", 2)
    others = [f"SET {key} 1 PX 200" for key in "abcdefg"]
    cluster.connect().pipeline("MULTI", *others, "XGROUP CREATE s g 0 MKSTREAM", "PEXPIRE s 200", "EXEC")
    consumer = wait_for(cluster, "XREADGROUP GROUP g ann BLOCK 0 STREAMS s >")
    cluster.advance(400)
    assert not consumer.is_silent
    assert consumer.receive() == Error(NO_GROUP)


def test_an_evicted_stream_ends_the_waiting(cluster: Cluster) -> None:
    cluster.connect().pipeline("SELECT 5", "XGROUP CREATE s g 0 MKSTREAM")
    consumer = wait_for(cluster, "XREADGROUP GROUP g ann BLOCK 0 STREAMS s >", 5)
    cluster.connect(at=1).ask("CONFIG SET maxmemory 1000 maxmemory-policy allkeys-lru")
    cluster.replicas[1].eviction.on_measured(1 << 30, room_bytes=1)
    cluster.advance(50)
    assert not consumer.is_silent
    assert consumer.receive() == Error(NO_GROUP)


def test_time_limit_and_unblock(cluster: Cluster) -> None:
    reader = wait_for(cluster, "XREAD BLOCK 300 STREAMS s $")
    cluster.advance(400)
    assert reader.receive() == NULL_ARRAY
    reader = wait_for(cluster, "XREAD BLOCK 0 STREAMS s $")
    other = cluster.connect()
    assert other.ask(f"CLIENT UNBLOCK {reader.connection.id} ERROR") == 1
    assert reader.receive() == Error("UNBLOCKED client unblocked via CLIENT UNBLOCK")


def test_other_clients_are_served_while_many_readers_are_woken(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repeated_reads, "READS_PER_PASS", 5)
    readers = [wait_for(cluster, "XREAD BLOCK 0 STREAMS s $") for _ in range(20)]
    cluster.connect().post(b"XADD s 1-1 a b".split())
    waiting = []
    while any(reader.connection.waiting for reader in readers):
        cluster.step()
        waiting.append(sum(reader.connection.waiting is not None for reader in readers))
    assert len(set(waiting)) > 3
    cluster.run()
    assert [reader.receive() for reader in readers] == [[[b"s", [[b"1-1", [b"a", b"b"]]]]]] * 20
    assert not cluster.frontend.waiting.reads._awaited


def test_waiting_reads_do_not_fill_the_memory(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repeated_reads, "ALL_BYTES_MAX", 11_000)
    monkeypatch.setattr(request, "WAITER_BYTES_MAX", 8_000)
    reader = wait_for(cluster, "XREAD BLOCK 0 STREAMS s $ ")
    long = cluster.connect()
    assert long.call(b"XREAD", b"BLOCK", b"0", b"STREAMS", *[b"s"] * 20, *[b"$"] * 20) == TOO_LONG_TO_WAIT
    line = b"XREAD BLOCK 0 STREAMS a b c d e f g $ $ $ $ $ $ $".split()
    for client in (cluster.connect(), cluster.connect()):
        client.send(line)
    assert cluster.connect().call(*line) == TOO_MANY_WAIT
    cluster.connect().ask("XADD s 1-1 a b")
    assert reader.receive() == [[b"s", [[b"1-1", [b"a", b"b"]]]]]


def claimed(client: Client) -> list[bytes]:
    [[_, entries]] = client.wait()
    return [entry[0] for entry in entries]


@pytest.mark.long
def test_clients_get_entries_that_become_old_enough(cluster: Cluster) -> None:
    """The entry becomes pending while they wait, and nothing is written after that."""
    producer = cluster.connect()
    producer.ask("XGROUP CREATE s g 0 MKSTREAM")
    first, patient, second, third = (
        wait_for(cluster, f"XREADGROUP GROUP g {number} BLOCK 0 CLAIM {idle_ms} STREAMS s >")
        for number, idle_ms in enumerate((500, 60_000, 500, 500))
    )
    producer.ask("XADD s 1-1 a b")
    cluster.run()
    assert claimed(first) == [b"1-1"]
    for client in (second, third):
        last_index = cluster.replicas[1].node.log.last_index
        cluster.advance(350)
        assert client.is_silent
        assert cluster.replicas[1].node.log.last_index == last_index
        cluster.advance(250)
        assert claimed(client) == [b"1-1"]
    assert patient.is_silent
    assert producer.ask("XNACK s g FAIL IDS 1 1-1") == 1
    cluster.run()
    assert claimed(patient) == [b"1-1"]


def test_acknowledged_and_deleted_entries_wake_nobody(cluster: Cluster) -> None:
    producer = cluster.connect()
    producer.pipeline("XADD s 1 a b", "XADD s 2 a b", "XGROUP CREATE s g 0", "XREADGROUP GROUP g ann STREAMS s >")
    session = producer.ask("RAFT.SESSION OPEN")
    client = wait_for(cluster, f"RAFT.ONCE {session} 1 XREADGROUP GROUP g bob BLOCK 0 CLAIM 200 STREAMS s >")
    producer.pipeline("XACK s g 1", "XDEL s 2")
    cluster.advance(400)
    assert client.is_silent
    producer.call(b"EVAL", b"redis.call('XCLAIM', 's', 'g', 'ann', 0, 1, 'FORCE')", b"0")
    cluster.advance(400)
    assert claimed(client) == [b"1-0"]


def test_a_waiting_read_keeps_its_limits(cluster: Cluster) -> None:
    limited = wait_for(cluster, "XREAD BLOCK 0 MAXCOUNT 1 STREAMS s $")
    newest = wait_for(cluster, "XREAD BLOCK 0 STREAMS s +")
    cluster.connect().pipeline("MULTI", "XADD s 1 a b", "XADD s 2 a b", "EXEC")
    cluster.run()
    assert (claimed(limited), claimed(newest)) == ([b"1-0"], [b"2-0"])


def test_a_claim_at_a_follower_outlasts_the_leader(make_cluster: Callable[..., Cluster]) -> None:
    """The new leader must find out by itself when the entry is old enough."""
    cluster = make_cluster(voters=3, at=2)
    producer = cluster.connect()
    producer.pipeline("XADD s 1 a b", "XGROUP CREATE s g 0", "XREADGROUP GROUP g ann STREAMS s >")
    client = wait_for(cluster, "XREADGROUP GROUP g bob BLOCK 0 CLAIM 6000 STREAMS s >")
    cluster.cut_off = {1}
    cluster.advance(5000, step_ms=50)
    assert cluster.replicas[2].leads or cluster.replicas[3].leads
    assert client.is_silent
    cluster.advance(5000, step_ms=50)
    assert claimed(client) == [b"1-0"]
    [(_, consumer, _, deliveries)] = producer.ask("XPENDING s g - + 9")
    assert (consumer, deliveries) == (b"bob", 2)


@pytest.mark.parametrize("is_numbered", [False, True])
def test_a_consumer_that_finds_nothing_is_listed_and_not_idle(cluster: Cluster, is_numbered: bool) -> None:
    admin = cluster.connect()
    admin.pipeline("SELECT 3", "XGROUP CREATE s g $ MKSTREAM", "XGROUP CREATE t g $ MKSTREAM")
    session, applied = admin.ask("RAFT.SESSION OPEN"), cluster.replicas[1].applied
    for number in range(1, 21):
        once = f"RAFT.ONCE {session} {number} " if is_numbered else ""
        consumer = wait_for(cluster, f"{once}XREADGROUP GROUP g ann BLOCK 200 STREAMS s t > >", 3)
        for [listed] in admin.pipeline("XINFO CONSUMERS s g", "XINFO CONSUMERS t g"):
            assert listed[:4] + listed[6:] == [b"name", b"ann", b"pending", 0, b"inactive", -1]
            assert listed[5] < 2500
        cluster.advance(300, 100)
        assert consumer.receive() == NULL_ARRAY
    assert cluster.replicas[1].applied - applied <= 8, "most polls write nothing"


@pytest.mark.parametrize(
    "line", ["XREADGROUP GROUP g c BLOCK 0 STREAMS s t u > > >", "XREAD BLOCK 0 STREAMS s t u $ $ $"]
)
def test_a_client_gets_all_streams_to_which_a_transaction_has_added(cluster: Cluster, line: str) -> None:
    producer = cluster.connect()
    producer.pipeline(*(f"XGROUP CREATE {name} g $ MKSTREAM" for name in "stu"))
    reader = wait_for(cluster, line)
    producer.pipeline("MULTI", "XADD u 2-2 a b", "XADD s 1-1 a b", "EXEC")
    assert reader.wait() == [[b"s", [[b"1-1", [b"a", b"b"]]]], [b"u", [[b"2-2", [b"a", b"b"]]]]]
