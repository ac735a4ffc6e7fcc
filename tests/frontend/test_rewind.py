"""Nothing but the undone command notices a rewind, and every replay of the log agrees."""

import pytest

from raftkv.commands.replies import OK, Error, Push
from raftkv.errors import CommandError, Unsupported
from raftkv.machine.interface import ReadContext, StateMachine
from raftkv.redis.extensions.views.live import LiveView
from raftkv.redis.machine import RedisMachine
from raftkv.testing import Harness
from tests.support.limits import use_tables_above
from tests.support.moving import Moving
from tests.support.replies import says
from tests.support.undos import is_undone, state_of, stopped, take_snapshots


@pytest.fixture(params=["without a snapshot", "with a snapshot"])
def cluster(request, make_cluster):
    cluster = make_cluster(voters=3)
    cluster.does_jobs = request.param == "with a snapshot"
    assert cluster.connect().ask("SET k 1") == OK
    if cluster.does_jobs:
        take_snapshots(cluster)
    return cluster


def assert_equal(cluster) -> None:
    cluster.advance(300)
    assert len({state_of(replica) for replica in cluster.replicas.values()}) == 1


@pytest.mark.parametrize("at", [1, 2])
def test_the_other_commands_of_the_entry_run_once(cluster, at):
    first, second = cluster.connect(at=at), cluster.connect(at=at)
    first.post([b"INCR", b"k"], stopped(), [b"INCR", b"k"], stopped(), [b"GET", b"k"])
    second.send([b"INCR", b"other"])
    replies = [first.wait() for _ in range(5)]
    assert [is_undone(reply) or reply for reply in replies] == [2, True, 3, True, b"3"]
    assert (second.wait(), second.ask("GET other")) == (1, b"1")
    assert_equal(cluster)


@pytest.mark.parametrize("at", [1, 3])
def test_no_message_or_notification_appears_or_repeats(cluster, at):
    client, subscriber = cluster.connect(), cluster.connect(at=at)
    assert client.ask("CONFIG SET notify-keyspace-events KA") == OK
    subscriber.ask("PSUBSCRIBE *")
    cluster.advance(100)
    assert client.call(b"EVAL", b"return redis.call('PUBLISH', 'c', 'first')", b"0") == 1
    client.send([b"SET", b"a", b"1"], stopped("redis.call('DEL', 'k') redis.call('PUBLISH', 'c', 'lost')"))
    assert client.receive() == OK
    assert is_undone(client.receive())
    assert client.ask("PUBLISH c last") == 1
    cluster.advance(200)
    assert [subscriber.receive()[-1] for _ in range(3)] == [b"first", b"set", b"last"]
    assert subscriber.is_silent


def test_the_change_stream_has_no_event_of_it(cluster):
    client = cluster.connect()
    assert client.call(b"CONFIG", b"SET", b"notify-stream", b"changes *") == OK
    assert client.ask("SET a 1") == OK
    before = client.ask("XRANGE changes - +")
    assert is_undone(client.call(*stopped()))
    assert before
    assert client.ask("XRANGE changes - +") == before


def test_a_blocked_client_gets_no_job_of_it_and_stays_blocked(cluster):
    client, worker = cluster.connect(), cluster.connect(at=2)
    worker.send([b"BLPOP", b"q", b"0"])
    cluster.advance(100)
    assert is_undone(client.call(*stopped("redis.call('RPUSH', KEYS[1], 'ghost')", "q")))
    cluster.advance(100)
    assert worker.is_silent
    client.send([b"RPUSH", b"q", b"job"], stopped())
    assert worker.wait() == [b"q", b"job"]
    assert client.receive() == 1
    assert is_undone(client.wait())
    assert client.ask("LLEN q") == 0


@pytest.mark.parametrize(("change", "executed"), [("GET k", True), ("SET k 5", False)])
def test_a_watch_sees_only_real_changes(cluster, change, executed):
    client, watcher = cluster.connect(), cluster.connect(at=2)
    assert watcher.ask("WATCH k") == OK
    client.ask(change)
    assert is_undone(client.call(*stopped()))
    assert isinstance(watcher.pipeline("MULTI", "INCR n", "EXEC")[-1], list) == executed


def test_a_cache_is_invalidated_only_by_real_changes(cluster):
    client, cache = cluster.connect(), cluster.connect(resp3=True, at=2)
    assert cache.pipeline("CLIENT TRACKING ON", "GET k") == [OK, b"1"]
    assert is_undone(client.call(*stopped()))
    cluster.advance(100)
    assert cache.is_silent
    assert client.ask("INCR k") == 2
    assert cache.wait() == Push([b"invalidate", [b"k"]])


def test_an_index_is_right_without_a_new_build(cluster, monkeypatch):
    client = cluster.connect()
    client.pipeline("FT.CREATE i SCHEMA n NUMERIC", "HSET a n 1", "HSET b n 2")
    cluster.advance(1000)
    monkeypatch.setattr(LiveView, "__init__", None)
    assert is_undone(client.call(*stopped("redis.call('DEL', 'a') redis.call('HSET', 'c', 'n', 3)")))
    assert client.ask("HSET d n 4") == 1
    for at in cluster.replicas:
        assert cluster.connect(at=at).ask("FT.SEARCH i * NOCONTENT SORTBY n") == [3, b"a", b"b", b"d"]


def test_an_undone_flush_keeps_keys_and_indexes(cluster):
    client = cluster.connect()
    client.pipeline("FT.CREATE i SCHEMA n NUMERIC", "HSET a n 1")
    cluster.advance(1000)
    assert is_undone(client.call(*stopped("redis.call('FLUSHALL')")))
    assert client.pipeline("GET k", "FT.SEARCH i * NOCONTENT") == [b"1", [1, b"a"]]


def test_statistics_count_nothing_twice(cluster):
    client, meter = cluster.connect(), cluster.replicas[1].meter
    assert client.ask("SET short 1 PX 10") == OK
    cluster.advance(200)
    client.send([b"INCR", b"k"], stopped())
    assert client.receive() == 2
    assert is_undone(client.receive())
    assert (meter.expired_keys, meter.partial_writes) == (1, 1)
    assert [meter.commands[name].calls for name in ("incr", "eval")] == [1, 1]


def test_a_snapshot_in_progress_is_taken_again(cluster):
    cluster.does_jobs, leader = True, cluster.replicas[1]
    assert cluster.connect().ask("INCR k") == 2
    number = leader.snapshots.begin_at_once()
    leader.snapshots.work = lambda: False
    assert is_undone(cluster.connect().call(*stopped()))
    del leader.snapshots.work
    cluster.advance(200)
    assert leader.snapshots.outcome_of(number) == leader.applied
    assert not leader.snapshots.last_failed
    cluster.restart(1)
    assert cluster.replicas[1].machine.keyspace.databases[0].values[b"k"] == b"2"


def test_a_restart_and_a_catch_up_agree(cluster):
    cluster.does_jobs, client = False, cluster.connect()
    cluster.kill(3)
    for _ in range(3):
        assert is_undone(client.call(*stopped()))
        client.ask("INCR k")
    cluster.restart(2)
    cluster.revive(3)
    assert_equal(cluster)
    assert cluster.connect(at=3).ask("DIRTYGET k") == b"4"


def test_a_replay_with_many_undos_rewinds_once_for_each_and_copies_no_state(make_cluster, monkeypatch):
    cluster = make_cluster()
    client = cluster.connect()
    for _ in range(30):
        assert is_undone(client.call(*stopped()))
        client.ask("INCR k")
    before = state_of(cluster.replicas[1])
    cluster.restart(1)
    state, rewinds, copies = cluster.replicas[1].state, [], []
    rewind, snapshot = state.rewind, RedisMachine.snapshot
    state.rewind = lambda undone: rewinds.append(undone) or rewind(undone)
    monkeypatch.setattr(RedisMachine, "snapshot", lambda machine: copies.append(machine) or snapshot(machine))
    while cluster.replicas[1].applied < before[0]:
        cluster.replicas[1].node.log.commit = before[0]
        cluster.replicas[1].apply()
    assert len(rewinds) == 30
    assert len(copies) <= 1, "only the snapshot for the disk"
    assert state_of(cluster.replicas[1]) == before


def test_a_rewind_replays_the_entries_of_0_16_as_they_were(make_cluster, any_machine_version):
    cluster = make_cluster(voters=3, version=18)
    client = cluster.connect()
    reply = client.call(*stopped())
    assert isinstance(reply, Error)
    assert not is_undone(reply)
    for peer in (2, 3):
        cluster.relink(1, peer)
    cluster.advance(1000)
    assert is_undone(client.call(*stopped()))
    assert client.ask("GET k") == b"1"
    assert_equal(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("tables", [False, True])
def test_a_move_goes_on_and_loses_no_key(make_cluster, monkeypatch, tables):
    if tables:
        use_tables_above(monkeypatch, 0)
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4])
    cluster.does_jobs, client = True, cluster.connect()
    counts = dict.fromkeys((f"key:{number}" for number in range(40)), 0)
    client.pipeline(*(f"SET {key} 0" for key in counts))
    moving = Moving(cluster, seed=1)
    while moving.moves < 4:
        key = moving.chance.choice([*counts])
        replies = moving.call_all(client, [[b"INCR", key.encode()], stopped("redis.call('DEL', KEYS[1])", key)])
        counts[key] += 1
        assert replies[0] == counts[key]
        assert isinstance(replies[1], Error)
    assert moving.pipeline(client, f"MGET {' '.join(counts)}") == [[b"%d" % count for count in counts.values()]]
    assert all(cluster.replicas[member].meter.partial_writes for member in (1, 4))


def test_the_harness_undoes():
    harness = Harness()
    for count in (1, 2):
        assert harness.call("INCR", "k") == count
        with pytest.raises(CommandError, match="undone"):
            harness.call(*stopped("redis.call('INCR', 'k') redis.call('PUBLISH', 'c', 'lost')"))
    assert (harness.call("GET", "k"), harness.messages) == (b"2", [])


# ---- machines that are built on the Redis machine


class Wrapper(StateMachine):
    name, version, commands = "wrapper", int(RedisMachine.version), RedisMachine.commands

    def __init__(self):
        self.inner = RedisMachine()

    def handle_write(self, context, commands):
        return self.inner.handle_write(context, commands)

    def handle_read(self, context, commands):
        return self.inner.handle_read(context, commands)

    def state_hash(self):
        return self.inner.state_hash()


class WithoutSnapshots(RedisMachine):
    def snapshot(self):
        raise Unsupported("it takes no snapshots")


class ReadingFirst(RedisMachine):
    def handle_write(self, context, commands):
        replies = super().handle_write(context, [])
        for position, argv in enumerate(commands):
            self.handle_read(ReadContext(context.time_ms), [[b"GET", b"rule"]])
            replies += super().handle_write(context.part(position, position + 1), [argv])
        return replies


@pytest.mark.parametrize("machine", [Wrapper, WithoutSnapshots])
def test_a_machine_that_cannot_be_rewound_keeps_the_writes(make_cluster, machine):
    cluster = make_cluster(voters=3, machine_class=f"{__name__}:{machine.__name__}")
    client = cluster.connect()
    assert says(client.call(*stopped()), "stack overflow")
    assert client.ask("GET k") == b"1"
    assert_equal(cluster)
    harness = Harness(machine)
    with pytest.raises(CommandError, match="stack overflow"):
        harness.call(*stopped())
    assert harness.call("GET", "k") == b"1"


def test_a_read_between_the_parts_of_an_entry_does_not_begin_it_again(make_cluster):
    cluster = make_cluster(voters=3, machine_class=f"{__name__}:ReadingFirst")
    client, counting = cluster.connect(), [b"EVAL", b"return redis.call('INCR', 'k')", b"0"]
    assert client.call(*counting) == 1
    assert is_undone(client.call(*stopped()))
    client.send(counting, stopped(), counting)
    assert [is_undone(reply := client.wait()) or reply for _ in range(3)] == [2, True, 3]
    assert_equal(cluster)


def test_a_read_of_one_member_does_not_change_the_random_numbers(make_cluster):
    cluster = make_cluster(voters=3, machine_class=f"{__name__}:Wrapper")
    client, drawing = cluster.connect(), [b"EVAL", b"redis.call('RPUSH', 'drawn', math.random(1e9))", b"0"]
    client.call(*drawing)
    client.send(drawing, [b"GET", b"k"], drawing)
    assert_equal(cluster)


class WithBadSnapshots(RedisMachine):
    def snapshot(self):
        yield from super().snapshot()
        if self.keyspace.databases[0].values:
            raise TypeError("a bug")


@pytest.mark.internal_errors("TypeError: a bug")
def test_a_bug_in_the_snapshot_of_a_subclass_stops_no_member(make_cluster):
    cluster = make_cluster(voters=3, machine_class=f"{__name__}:WithBadSnapshots")
    client = cluster.connect()
    for count in (1, 2, 3):
        assert client.ask("INCR k") == count
        assert is_undone(client.call(*stopped()))
    assert_equal(cluster)
