"""What meets one of raftkv's limits has written nothing, on all members. {b} is in shard 1, and {a} in shard 2."""

from functools import partial
from random import Random

import msgspec
import pytest

from raftkv.commands.replies import OK
from raftkv.machine.internal_commands import exec_command
from raftkv.machine.undo import WRITES_UNDONE
from raftkv.redis import undoing
from raftkv.redis.engine.limits import NOTHING_WRITTEN
from raftkv.redis.pinning import next_pin
from raftkv.sharding.transactions import limits
from raftkv.sharding.transactions.sequencer import Sequencer
from tests.redis_machine.casework import words
from tests.support.limit_cases import (
    BLOBS,
    DATA,
    OF_LUA,
    OF_SCRIPTS,
    OF_TRANSACTIONS,
    STEPS_MAX,
    TOO_MUCH_MEMORY,
    lower_limits,
    script,
)
from tests.support.moving import SPREAD, Moving
from tests.support.replies import says

pytestmark = pytest.mark.long

COUNT, ELSEWHERE = words("INCR {a}count"), words("INCR {b}count")
UNDECLARED = script("redis.call('INCR', KEYS[1]) redis.call('GET', 'other')")


@pytest.fixture
def make(make_cluster, monkeypatch):
    def make(shards, **flags):
        lower_limits(monkeypatch)
        monkeypatch.setattr(undoing, "_report", lambda _keyspace, stop: pytest.fail(f"writes were kept: {stop}"))
        cluster = make_cluster(voters=3, extension=BLOBS, **flags)
        client = cluster.connect(at=2)
        if shards > 1:
            cluster.add_group(2, [4, 5])
        cluster.advance(2000)
        assert client.ask(f"CONFIG SET script-steps-max {STEPS_MAX}") == OK
        client.post(*DATA)
        assert not any(says(client.wait()) for _ in DATA)
        return cluster, client

    return make


@pytest.fixture
def sharded(make):
    cluster, client = make(2)
    assert client.ask(SPREAD) == OK
    return cluster, client


def call_all(client, commands):
    client.post(*commands)
    return [client.wait() for _ in commands]


def transaction(*commands):
    return [[b"MULTI"], *commands, [b"EXEC"]]


def execute(client, *commands):
    return call_all(client, transaction(*commands))[-1]


def configure(client, setting, value):
    assert call_all(client, [[b"CONFIG", b"SET", setting.encode(), value.encode()]]) == [OK]


def check_members(cluster, client, new_keys=0):
    assert call_all(client, [[b"DBSIZE"]]) == [len(DATA) + new_keys]
    cluster.advance(500)
    for shard in ((1, 2, 3), (4, 5)):
        replicas = [cluster.replicas[each] for each in shard if each in cluster.replicas]
        assert len({(each.machine.state_hash(), sum(each.system_machine.digests())) for each in replicas}) <= 1


def named(argv, name):
    return [argv[0], argv[1] + f" --{name}".encode(), *argv[2:]]


def try_each_limit(call_all, *, is_sharded):
    """Each case has its own text or key, because the leader refuses the retries of an undone command."""
    for name, ([argv], text) in OF_SCRIPTS.items():
        assert says(call_all([named(argv, name)])[0], text, WRITES_UNDONE), name
    for name, (commands, text) in OF_TRANSACTIONS.items():
        own = [b"INCR", b"{a}" + name.encode()]
        assert says(call_all(transaction(own, *commands, COUNT))[-1], "EXECABORT", text, WRITES_UNDONE), name
        if is_sharded:
            own[1] += b" across"
            assert says(call_all(transaction(ELSEWHERE, own, *commands))[-1], "EXECABORT", text), name
    assert call_all([words("CONFIG SET script-steps-max 0")]) == [OK]
    assert says(call_all([TOO_MUCH_MEMORY])[0], "table.concat", WRITES_UNDONE)
    assert says(call_all(transaction(ELSEWHERE, TOO_MUCH_MEMORY))[-1], "EXECABORT", "table.concat")


def test_one_shard(make):
    cluster, client = make(1)
    try_each_limit(lambda commands: call_all(cluster.connect(at=2), commands), is_sharded=False)
    check_members(cluster, client)


def test_two_shards(sharded):
    cluster, client = sharded
    try_each_limit(lambda commands: call_all(cluster.connect(at=2), commands), is_sharded=True)
    assert says(client.call(*UNDECLARED), "undeclared key 'other'", WRITES_UNDONE)
    assert says(execute(client, ELSEWHERE, UNDECLARED), "undeclared key 'other'", NOTHING_WRITTEN)
    check_members(cluster, client)


def test_during_moves(make):
    cluster, client = make(2)
    client.ask("MSET " + " ".join(f"key{number} 1" for number in range(100)))
    moving = Moving(cluster, seed=1)

    def call_while_moving(commands):
        for _ in range(30):
            moving.step()
        return moving.call_all(cluster.connect(at=2), commands)

    for _ in range(1000):
        moving.step()
    try_each_limit(call_while_moving, is_sharded=True)
    assert moving.moves >= 2
    cluster.advance(5000)
    check_members(cluster, client, new_keys=100)


def test_an_undeclared_key_during_a_move(make):
    cluster, client = make(2)
    client.ask("MSET " + " ".join(f"key{number} 1" for number in range(1000)))
    moving = Moving(cluster, seed=1)
    while not moving.moves:
        moving.step()
    for _ in range(300):
        moving.step()
    assert says(moving.call_all(client, [UNDECLARED])[0], "undeclared key 'other'", WRITES_UNDONE)
    assert moving.moves == 1
    cluster.advance(5000)
    check_members(cluster, client, new_keys=1000)


def test_a_session_keeps_the_error(make):
    cluster, client = make(1)
    session = client.ask("RAFT.SESSION OPEN")
    for number, (name, ([argv], text)) in enumerate(OF_SCRIPTS.items(), 1):
        once = [b"RAFT.ONCE", b"%d" % session, b"%d" % number, *named(argv, name)]
        own = cluster.connect(at=2)
        error = own.call(*once)
        assert says(error, text, WRITES_UNDONE), name
        assert own.call(*once) == error
    check_members(cluster, client)


# ---- across shards


@pytest.mark.parametrize("name", OF_LUA)
def test_a_script_on_copies_is_refused(sharded, name):
    cluster, client = sharded
    end, text = OF_LUA[name]
    argv = script(f"redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2]) {end}", b"{b}count")
    assert says(client.call(*argv), text, NOTHING_WRITTEN)
    assert says(execute(client, words("INCR {b}other"), argv), text, NOTHING_WRITTEN)
    check_members(cluster, client)


@pytest.mark.parametrize(
    ("read", "text"),
    [
        (words("SUNION {a}set {b}none"), "not carried out"),
        (words("LCS {a}medium {b}none"), "Insufficient memory"),
        ([b"EVAL_RO", *script("while true do end", b"{b}none")[1:]], "script-steps-max"),
    ],
    ids=["size of the copies", "command", "script"],
)
def test_a_read_on_copies_is_refused_with_the_writes_of_its_transaction(sharded, monkeypatch, read, text):
    cluster, client = sharded
    monkeypatch.setattr(limits, "COPY_BYTES_MAX", 10_000)
    assert says(execute(client, ELSEWHERE, read, words("DEL {a}set {a}medium")), "EXECABORT", text)
    check_members(cluster, client)


@pytest.mark.parametrize("line", ["MOVE {a}set 1", "COPY {a}set {a}copy DB 1"])
def test_a_command_that_needs_a_whole_database(sharded, line):
    cluster, client = sharded
    assert says(execute(client, ELSEWHERE, COUNT, words(line)), "EXECABORT")
    check_members(cluster, client)


def test_a_dry_run_publishes_nothing(sharded):
    cluster, client = sharded
    listener = cluster.connect(at=4)
    assert listener.ask("CONFIG SET notify-keyspace-events K$") == OK
    listener.ask("PSUBSCRIBE *")
    cluster.advance(500)
    counting = script("redis.call('PUBLISH', 'channel', 'counted') return redis.call('INCR', KEYS[1])")
    assert says(execute(client, ELSEWHERE, counting, UNDECLARED), NOTHING_WRITTEN)
    assert execute(client, ELSEWHERE, counting) == [1, 1]
    cluster.advance(500)
    assert sorted(listener.receive()[-1] for _ in range(3)) == [b"counted", b"incrby", b"incrby"]
    assert listener.is_silent
    check_members(cluster, client, new_keys=2)


def test_a_script_in_its_shard_sees_the_effects_of_a_command_on_copies(sharded):
    cluster, client = sharded
    client.ask("SET {b}source 1")
    argv = [b"EVAL_RO", *script("while redis.call('EXISTS', KEYS[1]) == 1 do end")[1:]]
    assert says(execute(client, words("RENAME {b}source {a}count"), argv), "script-steps-max", NOTHING_WRITTEN)
    assert execute(client, words("RENAME {b}source {a}other"), argv) == [OK, None]
    check_members(cluster, client, new_keys=1)


@pytest.mark.parametrize(
    "chance",
    [
        "math.random(2)",
        "redis.call('TIME')[2] / 1000",
        "redis.call('SRANDMEMBER', '{a}set')",
        "redis.call('SPOP', '{a}set')",
        "redis.call('PTTL', '{a}long')",
    ],
)
def test_the_commit_has_the_time_and_the_random_numbers_of_the_vote(sharded, chance):
    cluster, client = sharded
    client.ask("EXPIRE {a}long 1000")
    argv = script(f"redis.call('INCR', KEYS[1]) if math.floor({chance}) % 2 == 1 then redis.call('GET', 'other') end")
    committed, steps = 0, Random(1)
    for _ in range(30):
        client.post(*transaction(ELSEWHERE, argv))
        for _ in range(4):
            while client.is_silent:
                cluster.step_randomly(steps)
            reply = client.receive()
        committed += not says(reply, NOTHING_WRITTEN)
    assert 0 < committed < 30
    assert client.ask("MGET {a}count {b}count") == [b"%d" % committed] * 2
    check_members(cluster, client, new_keys=2)


MANY_WRITES = "for i = 1, 100 do redis.call('SET', '{a}other', i) end"


@pytest.mark.parametrize(
    ("steps_max", "stream", "setting", "value", "write"),
    [
        (0, "", "script-steps-max", "2000", "for _ = 1, 20000 do end"),
        (0, "", "json-values-max", "2", "redis.call('JSON.SET', '{a}doc', '$', '[1, 2, 3]')"),
        (1000, "", "notify-stream", "changes *", MANY_WRITES),
        (1000, "changes none", "notify-stream", "changes *", MANY_WRITES),
    ],
)
def test_the_commit_has_the_limits_of_the_vote(sharded, monkeypatch, steps_max, stream, setting, value, write):
    cluster, client = sharded
    configure(client, "script-steps-max", str(steps_max))
    configure(client, "notify-stream", stream)
    argv = script(f"redis.call('INCR', KEYS[1]) {write} return redis.call('INCR', KEYS[1])")

    on_vote, votes = Sequencer._on_vote, []
    with monkeypatch.context() as patch:
        patch.setattr(Sequencer, "_on_vote", lambda *vote: votes.append(vote))
        client.post(*transaction(ELSEWHERE, argv))
        cluster.advance(20)
        configure(cluster.connect(), setting, value)
        cluster.advance(20)
    assert votes
    assert (int(value) if value.isdigit() else value.encode()) in cluster.replicas[4].machine.settings().values()
    for vote in votes:
        on_vote(*vote)
    assert [client.wait() for _ in range(4)][-1] == [1, 2]
    assert says(execute(client, ELSEWHERE, argv), NOTHING_WRITTEN)
    assert client.ask("MGET {a}count {b}count") == [b"2", b"1"]


def test_a_pin_has_the_bytes_of_0_17_until_the_upgrade_is_finalized(make_cluster):
    keyspace = make_cluster(voters=3, version=19).replicas[1].machine.keyspace
    *_, pin = msgspec.msgpack.decode(exec_command([], {}, [], next_pin(keyspace, seed=1))[1])
    assert len(pin) == 5


def post_together(cluster, *transactions):
    clients = [cluster.connect(at=1) for _ in transactions]
    for client, commands in zip(clients, transactions, strict=True):
        client.post(*transaction(*commands))
    return [
        [client.wait() for _ in range(len(commands) + 2)][-1]
        for client, commands in zip(clients, transactions, strict=True)
    ]


NEEDS_FLAG = script(
    "if redis.call('EXISTS', '{a}flag') == 0 then redis.call('INCR', KEYS[1]) redis.call('GET', 'other') end"
)
SET_FLAG = words("SET {a}flag 1")


def test_a_dry_run_sees_the_earlier_transactions_of_its_round(sharded):
    cluster, client = sharded
    client.call(*SET_FLAG)
    first, second = post_together(cluster, [ELSEWHERE, words("DEL {a}flag")], [ELSEWHERE, NEEDS_FLAG])
    assert first == [1, 1]
    assert says(second, "undeclared key")
    check_members(cluster, client, new_keys=1)


def test_a_transaction_is_left_out_with_the_one_on_which_its_dry_run_depends(sharded):
    """Only one has a script, because two new scripts would not share a round."""
    cluster, client = sharded
    client.ask("SETRANGE {b}long 2000 x")
    first, second = post_together(cluster, [words("DUMP {b}long"), SET_FLAG], [words("INCR {c}other"), NEEDS_FLAG])
    assert says(first, "too long for DUMP")
    assert says(second, "undeclared key")
    check_members(cluster, client, new_keys=1)


def test_scripts_on_one_key_share_a_round(sharded):
    cluster, client = sharded
    counting = script("return redis.call('INCR', KEYS[1])")
    execute(client, ELSEWHERE, counting)
    log = cluster.replicas[4].node.log
    before = log.last_index
    assert sorted(post_together(cluster, *[[ELSEWHERE, counting]] * 20)) == [[count, count] for count in range(2, 22)]
    assert log.last_index - before <= 6


def test_a_dry_run_changes_no_large_collection(sharded):
    cluster, client = sharded
    numbers = [b"%d" % number for number in range(4000)]
    call_all(client, [[b"HSET", b"{a}h", *numbers], [b"ZADD", b"{a}z", *numbers], [b"SADD", b"{a}s", *numbers]])
    edits = (
        "return {redis.call('HDEL', '{a}h', 0), redis.call('HINCRBY', '{a}h', 2, 1), redis.call('SADD', '{a}s', 'x'),"
        " redis.call('SREM', '{a}s', 0), redis.call('ZPOPMIN', '{a}z')[1], redis.call('ZINCRBY', '{a}z', 1, 3)}"
    )
    assert execute(client, ELSEWHERE, script(edits)) == [1, [1, 4, 1, 1, b"1", b"3"]]
    check_members(cluster, client, new_keys=4)


def test_a_round_waits_for_a_long_dry_run(sharded, monkeypatch):
    """Shard 2 takes longer for each vote than a round otherwise waits, and than leaders tolerate a lock."""
    cluster, client = sharded
    on_vote, late = Sequencer._on_vote, []

    def delay(sequencer, round_, number, reply):
        vote = partial(on_vote, sequencer, round_, number, reply)
        late.append(vote) if number == 2 else vote()

    monkeypatch.setattr(Sequencer, "_on_vote", delay)
    client.post(*transaction(ELSEWHERE, script("return redis.call('INCR', KEYS[1])")))
    cluster.advance(4500)
    [vote] = late
    vote()
    assert [client.wait(ms=1000) for _ in range(4)][-1] == [1, 1]
