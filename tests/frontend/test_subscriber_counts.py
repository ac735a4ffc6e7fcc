"""Scripts, functions and extensions count subscribers as plain commands do, and every member stores the same counts."""

import io
from contextlib import ExitStack
from hashlib import sha1

import msgspec
import pytest

import raftkv
from raftkv.commands.replies import OK, Error
from raftkv.import_export.exporting import export
from raftkv.machine.internal_commands import MALFORMED, SUBSCRIBERS
from raftkv.machine.subscribers import NameKind, SubscriberUpdate, decode_subscribers, subscribers_command
from raftkv.redis.snapshot import StoredSubscribers, records_in
from raftkv.replica.state import commands_of
from tests.redis_machine.casework import MachineClient
from tests.support.cluster_nodes import call, call_all, two_shards, words_of
from tests.support.machine_backups import backup_of
from tests.support.redis_server import RespConnection, start_redis_server
from tests.support.replies import says

STORE = "\"redis.call('SET', KEYS[1], redis.call('PUBLISH', 'c', 'm')) return tonumber(redis.call('GET', KEYS[1]))\""
COUNT = f"EVAL {STORE} 1"
RUN = "'return redis.call(unpack(ARGV))' 0"
PARCEL = (
    "redis.call('SET', 'parcel', 1) if redis.call('PUBLISH', 'c', 'fetch it') == 0 then redis.call('DEL', 'parcel') end"
)
LIBRARY = """#!lua name=news
redis.register_function('tell', function(keys, args) return redis.call('PUBLISH', args[1], 'm') end)
redis.register_function{function_name='audience', flags={'no-writes'},
    callback=function(keys, args) return redis.call('PUBSUB', 'NUMSUB', args[1]) end}"""

news = raftkv.Extension("news")


@news.write
def tell(db: raftkv.DatabaseHandle, key: bytes) -> int:
    receivers = db.call("PUBLISH", "c", "m")
    db.call("SET", key, receivers)
    return receivers


@pytest.fixture
def three(make_cluster):
    return opened(make_cluster(voters=3))


def opened(cluster):
    for member in cluster.replicas:
        cluster.open(member)
    return cluster


def subscriber(cluster, at, line="SUBSCRIBE c"):
    client = cluster.connect(at=at)
    client.send(words_of(line))
    for _ in words_of(line)[1:]:
        client.wait()
    return client


def updates(cluster, member=1):
    """Return the counts of each SUBSCRIBERS in the log, by name."""
    entries = cluster.stores[member].read(1, cluster.replicas[member].applied, bytes_max=1 << 30)
    commands = [argv for batch in map(commands_of, entries) if batch for argv in batch.commands]
    found = [decode_subscribers(argv[1]) for argv in commands if argv[0] == SUBSCRIBERS]
    return [each.counts | dict.fromkeys(each.ended, 0) for each in found]


def assert_same_state(cluster, *members):
    cluster.advance(200)
    machines = [cluster.replicas[member].machine for member in members]
    assert len({(machine.state_hash(), sum(machine.digests())) for machine in machines}) == 1


SUBSCRIPTIONS = [
    (1, "SUBSCRIBE c news:1"),
    (2, "SUBSCRIBE c"),
    (3, "PSUBSCRIBE c* ? news:[0-4] other:* n\\\\ews:*"),
    (2, "PSUBSCRIBE c*"),
    (3, "SSUBSCRIBE c"),
]
QUESTIONS = [
    *(f"{name} {channel} m" for name in ("PUBLISH", "SPUBLISH") for channel in ("c", "cc", "news:1", "news:7", "''")),
    *(f"PUBSUB {name} c news:1 c* nobody" for name in ("NUMSUB", "SHARDNUMSUB")),
    *("PUBSUB NUMSUB", "PUBSUB NUMPAT", "PUBSUB CHANNELS n*", "PUBSUB CHANNELS ?", "PUBSUB CHANNELS nobody"),
    *("PUBSUB SHARDCHANNELS", "PUBSUB SHARDCHANNELS n*"),
]


@pytest.mark.redis
@pytest.mark.slow
@pytest.mark.parametrize("at", [1, 2])
def test_scripts_get_the_replies_of_redis(three, at):
    lines = [
        *QUESTIONS,
        *(f"EVAL {RUN} {line}" for line in QUESTIONS),
        *(f"EVAL_RO {RUN} {line}" for line in QUESTIONS if line.startswith("PUBSUB")),
        "EVAL \"local names = redis.call('PUBSUB', 'CHANNELS') table.sort(names) return names\" 0",
        "EVAL \"return redis.pcall('PUBSUB', 'CHANNELS', 'a', 'b').err ~= nil\" 0",
        "EVAL \"return redis.call('PUB' .. 'LISH', 'c', 'm')\" 0",
        *(f'EVAL "{PARCEL}" 0', "GET parcel"),
        *(f'FUNCTION LOAD "{LIBRARY}"', "FCALL tell 0 c", "FCALL audience 0 c", "FCALL_RO audience 0 c"),
        *("MULTI", "SET a 1", f"{COUNT} a", f"EVAL_RO {RUN} PUBSUB NUMPAT", "EXEC"),
    ]
    with start_redis_server() as port, ExitStack() as stack:
        for member, line in SUBSCRIPTIONS:
            subscriber(three, member, line)
            stack.enter_context(RespConnection(port)).call(*words_of(line))
        redis, client = stack.enter_context(RespConnection(port)), three.connect(at=at)
        for line in lines:
            assert call(client, line) == redis.call(*words_of(line)), line
    assert_same_state(three, 1, 2, 3)


@pytest.mark.parametrize(
    "lines",
    [
        [f"{COUNT} a"],
        [f"SCRIPT LOAD {STORE}", f"EVALSHA {sha1(STORE[1:-1].encode()).hexdigest()} 1 a"],
        [f'FUNCTION LOAD "{LIBRARY}"', "FCALL tell 0 c"],
        [f"EVAL {RUN} spublish c m"],
        ["EVAL \"local call = redis.call call('SET', 'a', 1) return call('pubsub', 'numsub', 'c')[2]\" 0"],
        ["NEWS.TELL a"],
        ["EVAL \"return redis.call('NEWS.TELL', KEYS[1])\" 1 a"],
    ],
)
def test_each_kind_of_caller_follows_the_subscriptions(make_cluster, lines):
    cluster = opened(make_cluster(voters=2, redis_extensions=f"{__name__}:news"))
    client = cluster.connect(at=2)
    assert call_all(client, *lines)[-1] == 0
    listener = subscriber(cluster, 2)
    call(listener, "SSUBSCRIBE c")
    assert call(client, lines[-1]) == 1
    listener.connection.close("gone")
    cluster.run()
    assert call(client, lines[-1]) == 0


def test_a_script_counts_whose_load_is_still_in_flight(make_cluster):
    three = make_cluster(voters=3, raft_proposals_inflight_max="2")
    loader, client, listener = three.connect(), three.connect(), three.connect()
    three.cut_off = {2, 3}
    loader.send(words_of(f"SCRIPT LOAD {STORE}"))
    three.frontend.publishing.audiences.add(listener.connection, NameKind.CHANNEL, b"c")
    client.send(words_of(f"EVALSHA {sha1(STORE[1:-1].encode()).hexdigest()} 1 a"))
    three.advance(50)
    assert len(three.replicas[1]._proposer.proposals.waiting) == 2
    three.cut_off_only(set())
    assert client.wait() == 1


def test_subscriptions_alone_write_nothing_to_the_log(three):
    client = three.connect()
    subscriber(three, 2)
    call(client, "EVALSHA " + "0" * 40 + " 0")
    call_all(client, "SET a 1", "PUBLISH c m", "EVAL \"return redis.call('INCR', 'a')\" 0", "JSON.SET j $ 1")
    call_all(client, "MULTI", "INCR a", "EVAL \"local c = redis.call; return c('INCR', 'a')\" 0", "EXEC")
    assert call(client, f"EVAL_RO {RUN} PUBSUB NUMSUB c") == [b"c", 1]
    assert updates(three) == []


def test_only_counts_that_have_changed_enter_the_log(three):
    client, listener = three.connect(), subscriber(three, 2)
    assert call_all(client, f"{COUNT} a") + call_all(client, f"{COUNT} a") == [1, 1]
    for number in range(5):
        fresh = subscriber(three, 3, f"SUBSCRIBE reply:{number}")
        call(fresh, "UNSUBSCRIBE")
        assert call(client, f"{COUNT} a") == 1
    listener.send([b"SUBSCRIBE", b"d"])
    call(client, f"{COUNT} a")
    assert updates(three) == [{b"c": 1}, {b"d": 1}]
    assert b"subscribers" not in call(client, "INFO commandstats")


def test_a_new_leader_logs_only_the_difference(three):
    subscriber(three, 2, "SUBSCRIBE c stays")
    leaving, client = subscriber(three, 3, "SUBSCRIBE c leaves"), three.connect(at=3)
    assert call(client, f"{COUNT} a") == 2
    leaving.connection.close("gone")
    three.replicas[2].trigger_election()
    three.advance(300)
    assert three.replicas[2].leads
    assert call(client, f"{COUNT} a") == 1
    assert updates(three, 2)[1:] == [{b"leaves": 0}, {b"c": 1}]


@pytest.mark.slow
def test_an_update_in_a_lost_entry_is_not_repeated(three):
    subscriber(three, 2)
    client = three.connect()
    three.cut_off = {1}
    client.send(words_of(f"{COUNT} a"))
    assert three.replicas[1].node.log.last_index > three.replicas[2].node.log.last_index
    while not (three.replicas[2].leads or three.replicas[3].leads):
        three.advance(50)
    subscriber(three, 3)
    three.cut_off_only(set())
    assert client.wait() == 2
    assert updates(three) == [{b"c": 2}]


def test_a_large_update_takes_several_entries(make_cluster):
    cluster = opened(make_cluster(voters=2, raft_append_bytes_max="4096"))
    subscriber(cluster, 2, "SUBSCRIBE c " + " ".join(f"channel:{number}" for number in range(1000)))
    assert call(cluster.connect(), "EVAL \"redis.call('DEL', 'a') return #redis.call('PUBSUB', 'CHANNELS')\" 0") == 1001
    assert max(map(len, updates(cluster))) < 250
    assert_same_state(cluster, 1, 2)


def test_a_replay_stores_the_same_counts_without_subscribers(three):
    client = three.connect()
    for key in "abd":
        subscriber(three, 2)
        call(client, f"{COUNT} {key}")
    replayed = three.replayed(1).machine
    assert dict(replayed.keyspace.databases[0].values) == {b"a": b"1", b"b": b"2", b"d": b"3"}
    assert replayed.state_hash() == three.replicas[1].machine.state_hash()


@pytest.mark.slow
def test_a_member_that_catches_up_from_a_snapshot_has_the_counts(make_cluster):
    cluster = opened(make_cluster(voters=3, snapshot_log_entries_max="5", storage_log_cache_bytes_max="0"))
    cluster.does_jobs = True
    client = cluster.connect()
    cluster.cut_off = {3}
    subscriber(cluster, 2), subscriber(cluster, 2, "PSUBSCRIBE ?")
    assert call(client, f"{COUNT} a") == 2
    leader, away = cluster.replicas[1].node.log, cluster.replicas[3].node.log
    updated = leader.last_index
    while leader.snapshot_index < updated:
        call(client, "INCR b")
        cluster.advance(50)
    cluster.cut_off_only(set())
    cluster.advance(1000)
    assert away.snapshot_index >= updated
    assert call(cluster.connect(at=3), f"{COUNT} d") == 2
    assert_same_state(cluster, 1, 2, 3)
    subscriber(cluster, 3)
    assert call(cluster.connect(at=3), f"EVAL_RO {RUN} PUBSUB NUMSUB c") == [b"c", 2]


def test_entries_of_0_16_store_no_counts(make_cluster, any_machine_version):
    cluster = opened(make_cluster(voters=2, version=18))
    subscriber(cluster, 2)
    client = cluster.connect()
    assert call(client, f"{COUNT} a") == 0
    assert call(client, "EVAL \"redis.call('DEL', 'a') return redis.call('PUBSUB', 'CHANNELS', 'a', 'b')\" 0") == []
    assert updates(cluster) == []
    records = [record for each in cluster.replicas[1].machine.snapshot() for record in records_in(each)]
    assert StoredSubscribers not in map(type, records)
    cluster.announce_version(2, cluster.replicas[1].machine.version)
    cluster.advance(2000)
    assert call(client, f"{COUNT} a") == 1


@pytest.mark.long
@pytest.mark.parametrize("at", [1, 2, 4])
def test_scripts_count_in_every_shard_and_across_shards(make_cluster, at):
    """The keys b and a are in different shards."""
    cluster = make_cluster(voters=2)
    cluster.add_group(2, [3, 4])
    client = opened(cluster).connect(at=at)
    assert call(client, "RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK
    subscriber(cluster, 2)
    assert call_all(client, "MULTI", f"{COUNT} b", f"{COUNT} a", "EXEC")[-1] == [1, 1]
    subscriber(cluster, 4)
    assert call_all(client, f"{COUNT} b", f"{COUNT} a") == [2, 2]
    subscriber(cluster, 3)
    assert call(client, f"EVAL {STORE} 2 a b") == 3
    subscriber(cluster, 1)
    assert call(client, "EVAL_RO \"return redis.call('PUBSUB', 'NUMSUB', 'c')\" 2 a b") == [b"c", 4]
    assert_same_state(cluster, 1, 2)
    assert_same_state(cluster, 3, 4)


@pytest.mark.long
def test_in_redirect_mode_scripts_count_the_subscribers_of_all_members(make_cluster):
    cluster = two_shards(make_cluster)
    subscriber(cluster, 2), subscriber(cluster, 4)
    for leader, key in ((1, "b"), (3, "a")):
        client = cluster.connect(at=leader)
        assert call(client, f"{COUNT} {key}") == call(client, "PUBLISH c m") == 2


def updating(kind, counts, ended=()):
    return subscribers_command(SubscriberUpdate(kind, counts, [*ended]))


def machine_with(counts):
    """The names are channels, patterns and shard channels."""
    client = MachineClient()
    assert [client.call(*updating(kind, counts)) for kind in NameKind] == [OK] * 3
    return client


def test_snapshots_have_the_counts_of_their_beginning_and_exports_have_none(tmp_path):
    client = machine_with({b"%d*" % number: 1 for number in range(700)})
    client.call(b"SET", b"a", b"1")
    assert export(backup_of(client, tmp_path / "backup"), io.BytesIO(), lambda _: None).keys == 1
    before, slices = (client.machine.state_hash(), sum(client.machine.digests())), client.machine.snapshot()
    first = next(slices)
    client.call(*updating(NameKind.PATTERN, {b"*": 5}, [b"0*"]))
    restored = MachineClient()
    restored.machine.restore(iter([first, *slices]))
    assert (restored.machine.state_hash(), sum(restored.machine.digests())) == before
    assert restored.call(*words_of(f"EVAL {RUN} PUBLISH 1 m")) == 1


def test_the_counts_are_part_of_the_digests():
    first, second = (machine_with({b"c": count}).machine for count in (1, 2))
    assert first.state_hash() != second.state_hash()
    assert sum(first.digests()) != sum(second.digests())


def test_a_malformed_update_changes_nothing(cluster):
    client = MachineClient()
    assert client.call(SUBSCRIBERS, msgspec.msgpack.encode([0, {b"c": 1, b"d": 0}, []])) == MALFORMED
    assert not any(client.machine.keyspace.subscribers.of)
    assert says(cluster.connect().call(*updating(0, {})), "unknown command")


@pytest.mark.slow
def test_a_script_pays_only_for_the_patterns_that_could_match():
    flood = b"for i = 1, 500 do redis.call('PUBLISH', 'user:7:' .. i, 'm') end return 1"
    client = machine_with({b"user:%d:*" % number: 1 for number in range(1000)})
    client.call(*words_of("CONFIGURE script_steps_max 100000"))
    assert client.call(b"EVAL", flood, b"0") == 1
    client.call(*updating(NameKind.PATTERN, {b"*:%d" % number: 1 for number in range(1000)}))
    assert isinstance(client.call(b"EVAL", flood, b"0"), Error)
