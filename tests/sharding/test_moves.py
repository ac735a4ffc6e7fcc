"""Databases and slots move with their data, from group 1 (members 1 to 3) to group 2 (members 4 to 6)."""

from itertools import chain, count, islice, repeat
from random import Random

import msgspec
import pytest
from msgspec.structs import replace

from raftkv.commands.keys import hash_slot
from raftkv.commands.replies import OK
from raftkv.machine.internal_commands import GROUPS
from raftkv.redis.engine.values import LISTED_MAX
from raftkv.replica.parts.disk_room import DiskRoom
from raftkv.replica.settings import MoveLimits
from raftkv.replica.state import commands_of
from raftkv.sharding.entries import Change
from raftkv.sharding.moves.entries import Keep
from raftkv.wire.resp_encode import encode
from tests.support.cluster import Client, Cluster
from tests.support.replies import says

pytestmark = pytest.mark.slow

TINY = MoveLimits(chunk_pieces=8, chunk_bytes=600, portion_keys=6, slot_keys_max=20, last_round_bytes_max=4000)
WHOLE, HALF = "RAFT.GROUP MOVE 0 2", "RAFT.GROUP MOVE 0 2 SLOTS 8192 16383"
ADDING = b"for i = 1, tonumber(ARGV[1]) do redis.call('XADD', KEYS[1], i, 'f', string.rep('v', 100)) end"
BOTH = pytest.mark.parametrize("move", [WHOLE, HALF])


@pytest.fixture
def groups(make_cluster) -> Cluster:
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4, 5, 6])
    limit(cluster, TINY)
    return cluster


def limit(cluster: Cluster, limits: MoveLimits) -> None:
    for replica in cluster.replicas.values():
        replica.follow_settings(replace(replica.replica_context.settings, moves=limits))


def fill(client: Client, members: int = 40) -> None:
    """All types, each small and large, in both halves of the slots."""
    lines = []
    for tag, size in (("{a}", members), ("{b}", members), ("{c}", 2), ("{d}", 2)):
        assert client.call(b"EVAL", ADDING, b"1", tag.encode() + b"stream", b"%d" % size) is None
        pairs = " ".join(f"{number} m{number}" for number in range(size))
        lines += [
            f"SET {tag}string {'x' * 50 * size} EX 1000",
            f"SETRANGE {tag}sparse {size * 1000} end",
            f"SET {tag}number 12",
            f"RPUSH {tag}list {pairs}",
            f"SADD {tag}set {pairs}",
            f"SADD {tag}integers {' '.join(map(str, range(size)))}",
            f"ZADD {tag}zset {pairs}",
            f"HSET {tag}hash {pairs}",
            f"HSET {tag}fields {pairs}",
            f"HEXPIRE {tag}fields 1000 FIELDS 2 0 {size - 1}",
            f"SADDEX {tag}dated EX 1000 MEMBERS {2 * size} {pairs}",
            f"BLESS SET {tag}list NO-EVICT",
            f"BLESS SET {tag}number NO-EVICT",
            f"EXPIRE {tag}list 2000",
            f"XGROUP CREATE {tag}stream g 0",
            f"XREADGROUP GROUP g c COUNT 2 STREAMS {tag}stream >",
        ]
    lines += [f"SET k{number} {number}" for number in range(20)]
    for at in range(0, len(lines), 2):
        client.pipeline(*lines[at : at + 2])


def keyspace_at(cluster: Cluster, member: int):
    return cluster.replicas[member].machine.keyspace


def read(cluster: Cluster, member: int, line: str):
    return cluster.replicas[member]._reader.read([line.encode().split()], {})[0]


def contents(cluster: Cluster, members=(2, 5)) -> dict:
    """All keys of database 0, without their times. No key may be in two groups."""
    found = {}
    for member in members:
        for key in map(bytes.decode, keyspace_at(cluster, member).databases[0].values):
            assert key not in found
            whole = {"stream": f"XRANGE {key} - +", "fields": f"HGETALL {key}", "dated": f"SMEMBERS {key}"}
            lines = whole.get(key[3:], f"DUMP {key}"), f"OBJECT ENCODING {key}"
            replies = [read(cluster, member, line) for line in lines]
            replies.append(int(key.encode() in keyspace_at(cluster, member).databases[0].protected.members))
            found[key] = encode(replies, resp3=False), read(cluster, member, f"TTL {key}") > 0
    return found


def check_ended(cluster: Cluster) -> None:
    cluster.advance(1500)
    for first, *others in ((1, 2, 3), (4, 5, 6)):
        replica = cluster.replicas[first]
        table, keyspace = replica.groups.table, keyspace_at(cluster, first)
        assert (table.move, table.given, table.arrival, len(keyspace.hidden.values)) == (None, None, None, 0)
        assert not keyspace.hidden.protected
        assert all(key in keyspace.databases[0].values for key in keyspace.databases[0].protected.members)
        assert all(table.owner_of(0).group_of(key) == table.number for key in keyspace.databases[0].values)
        for other in others:
            assert cluster.replicas[other].machine.state_hash() == replica.machine.state_hash()
            assert keyspace_at(cluster, other).databases[0].changed is None


def begin(cluster: Cluster, line: str, at: int = 3) -> Client:
    operator = cluster.connect(at=at)
    operator.post(line.encode().split())
    return operator


def step_until(cluster: Cluster, condition) -> None:
    """Unlike `Cluster.advance`, this does not let the move run to its end."""
    for _ in range(5000):
        if condition():
            return
        cluster.step()
        cluster.now_ms += 1
    raise AssertionError("it has not come to that")


def meanwhile(cluster: Cluster, operator: Client, client: Client, commands):
    """Send one command after the other until the operator has its reply. Yields (command, reply)."""
    for command in islice(commands, 2000):
        if not operator.is_silent:
            return
        client.post(command)
        step_until(cluster, lambda: not client.is_silent)
        yield command, client.receive()
    raise AssertionError("the move does not end")


@pytest.mark.long
@BOTH
@pytest.mark.parametrize(
    ("members", "limits"), [(40, TINY), (LISTED_MAX + 1, MoveLimits(chunk_pieces=500, chunk_bytes=20_000))]
)
def test_all_types_move_and_come_back(groups, move, members, limits) -> None:
    limit(groups, limits)
    client = groups.connect()
    fill(client, members)
    before = contents(groups)
    for line in (move, "RAFT.GROUP MOVE 0 1"):
        assert client.ask(line) == OK
        check_ended(groups)
        assert contents(groups) == before
        assert bool(contents(groups, [5])) == (line == move)
    assert not groups.replicas[5].groups.table.owner_of(0).is_sharded


@pytest.mark.long
def test_a_log_entry_moves_at_least_800_small_keys(make_cluster) -> None:
    cluster = make_cluster()
    cluster.add_group(2, [2])
    client = cluster.connect()
    for first in range(0, 48_000, 1000):
        pairs = ((b"key:%012d" % number, bytes(32)) for number in range(first, first + 1000))
        assert client.call(b"MSET", *chain.from_iterable(pairs)) == OK
    before = sum(replica.applied for replica in cluster.replicas.values())
    assert client.ask(HALF) == OK
    entries = sum(replica.applied for replica in cluster.replicas.values()) - before
    assert len(keyspace_at(cluster, 2).databases[0].values) >= 800 * entries > 0


@pytest.mark.long
@pytest.mark.parametrize("ahead_ms", [0, 7_000_000])
def test_times_follow_the_running_time_of_the_target(groups, ahead_ms) -> None:
    groups.replicas[1].state.time._bound.ahead_ms += ahead_ms
    client = groups.connect()
    fill(client)
    groups.advance(3000)
    assert client.ask(WHOLE) == OK
    assert client.ask("TTL {a}string") == client.ask("HTTL {a}fields FIELDS 1 39")[0] == 997
    assert client.ask("STTL {a}dated MEMBERS 1 m39") == [997]
    assert 3000 <= client.ask("XPENDING {a}stream g - + 1")[0][2] < 3500
    assert client.ask("HPEXPIRE {a}fields 10 FIELDS 1 5") == [1]
    groups.advance(100)
    assert client.ask("HLEN {a}fields") == 39


@pytest.mark.long
@BOTH
@pytest.mark.parametrize("seed", range(3))
def test_writes_during_the_copy_arrive(groups, make_cluster, move, seed) -> None:
    """Both clusters get the same writes, each with one key."""
    random, alone = Random(seed), make_cluster(voters=1)
    client, other = groups.connect(at=2), alone.connect()
    fill(client)
    fill(other)
    operator = begin(groups, f"{move} FORCE")
    lines = ["INCR k#", "DEL k#", "EXPIRE k# 500", "LPOP {?}list", "HDEL {?}hash #", "XADD {?}stream 99-* f v"]
    lines += ["SETBIT {?}number # 1", "XACK {?}stream g 1-0"]
    words = (
        random.choice(lines)
        .replace("?", random.choice("abcd"))
        .replace("#", str(random.randrange(30)))
        .encode()
        .split()
        for _ in count()
    )
    for command, reply in meanwhile(groups, operator, client, words):
        assert reply == other.call(*command)
    assert operator.receive() == OK
    check_ended(groups)
    assert contents(groups) == contents(alone, [1])


@pytest.mark.long
@pytest.mark.parametrize("line", ["FLUSHDB", "SWAPDB 0 3"])
def test_a_copy_begins_anew_when_the_contents_are_replaced(groups, line) -> None:
    client = groups.connect()
    fill(client)
    operator = begin(groups, WHOLE)
    step_until(groups, lambda: len(keyspace_at(groups, 5).hidden.values) > 5)
    assert [*client.pipeline(line, "SET new 1"), operator.wait()] == [OK, OK, OK]
    assert list(contents(groups)) == ["new"]


STEPS = {
    "copying": lambda cluster: len(keyspace_at(cluster, 5).hidden.values) > 2,
    "given": lambda cluster: cluster.replicas[1].groups.table.given is not None,
    "taken": lambda cluster: bool(keyspace_at(cluster, 4).databases[0].values),
}


@pytest.mark.long
@BOTH
@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("leader", [1, 4])
def test_a_move_goes_on_after_a_failover(groups, move, step, leader) -> None:
    fill(groups.connect())
    before, operator = contents(groups), begin(groups, move)
    step_until(groups, lambda: STEPS[step](groups))
    groups.kill(leader)
    assert operator.wait() == OK
    groups.revive(leader)
    check_ended(groups)
    assert contents(groups) == before


@pytest.mark.long
@BOTH
@pytest.mark.parametrize(("step", "member"), [("copying", 5), ("given", 2), ("given", 5)])
def test_a_snapshot_has_the_hidden_keys(groups, move, step, member) -> None:
    fill(groups.connect())
    before, operator = contents(groups), begin(groups, move)
    step_until(groups, lambda: STEPS[step](groups) and keyspace_at(groups, member).hidden.values)
    machine = groups.replicas[member].machine
    expected, slices = machine.state_hash(), machine.snapshot()
    first = next(slices)
    assert operator.wait() == OK
    restored = type(machine)()
    restored.restore(iter([first, *slices]))
    assert restored.state_hash() == expected
    assert contents(groups) == before


@pytest.mark.long
@BOTH
@pytest.mark.parametrize("trouble", ["memory_is_full", "disks_are_full", "gone", "stopped"])
def test_the_source_keeps_its_data_if_the_move_stops(groups, move, trouble, monkeypatch) -> None:
    client = groups.connect()
    fill(client)
    before, operator = contents(groups), begin(groups, move)
    deliver = groups.deliver

    def deliver_no_confirmation(sender, sends):
        """With one, the source might hand over its portion, and then the move cannot stop."""
        confirms = sender > 3 and len(keyspace_at(groups, 4).hidden.values) > 2
        deliver(sender, [send for send in sends if not confirms or send[0] > 3])

    if trouble == "gone":
        groups.deliver = deliver_no_confirmation
    step_until(groups, lambda: STEPS["copying"](groups))
    groups.deliver = deliver
    if trouble == "gone":
        groups.kill(4, 5, 6)
        groups.advance(28_000, step_ms=100)
    elif trouble == "stopped":
        assert client.ask("RAFT.GROUP STOP") == OK
    else:
        monkeypatch.setattr(DiskRoom, "on_tick", lambda *_: None)  # it would find that the disks have room
        setattr(groups.replicas[4].admission, trouble, True)
    why = {"gone": "group 2 does not take", "stopped": "an operator"}.get(trouble, "group 2 is full")
    assert says(operator.wait(), "MOVESTOPPED", why)
    assert contents(groups) == before
    assert "{a}hash" in contents(groups, [2])
    if trouble == "gone":
        groups.revive(4, 5, 6)
        groups.advance(3000)
    groups.replicas[4].admission.memory_is_full = groups.replicas[4].admission.disks_are_full = False
    check_ended(groups)
    assert client.ask(move) == OK
    assert contents(groups) == before


@pytest.mark.long
def test_a_large_key_that_changes_all_the_time_needs_force(groups) -> None:
    client = groups.connect()
    assert client.call(b"RPUSH", b"hot\xff\r\n", *[b"x" * 100] * 100) == 100
    for line in (WHOLE, f"{WHOLE} FORCE"):
        operator = begin(groups, line)
        writes = repeat([b"LSET", b"hot\xff\r\n", b"0", b"y" * 100])
        assert {reply for _, reply in meanwhile(groups, operator, client, writes)} == {OK}
        reply = operator.receive()
        assert reply == OK if "FORCE" in line else says(reply, r"'hot\xff\r\n'", "FORCE")
    assert client.call(b"LLEN", b"hot\xff\r\n") == 100


def test_a_slot_with_very_many_keys_needs_force(groups) -> None:
    client = groups.connect()
    client.pipeline(*(f"SET {{a}}{number} 1" for number in range(21)))
    assert says(client.ask(HALF), "MOVESTOPPED", f"slot {hash_slot(b'a')} has 21 keys", "FORCE")
    assert client.ask(f"{HALF} FORCE") == OK
    assert len(contents(groups, [5])) == 21


@pytest.mark.long
def test_each_number_of_a_session_travels_once(groups) -> None:
    client = groups.connect()
    fill(client)
    session = client.ask("RAFT.SESSION OPEN")
    commands = [f"RAFT.ONCE {session} {seq} APPEND {{a}}text <{seq:03}>".encode().split() for seq in range(1, 40)]
    assert client.call(*commands[0]) == 5
    operator = begin(groups, f"{HALF} FORCE")
    gets = repeat([b"GET", b"k1"])
    replies = [reply for _, reply in meanwhile(groups, operator, client, chain(commands, gets))][: len(commands)]
    assert operator.receive() == OK
    assert [client.call(*command) for command in commands] == replies == list(range(5, 200, 5))
    batches = filter(None, map(commands_of, groups.stores[4].read(1, groups.replicas[4].applied, 1 << 30)))
    changes = [
        msgspec.msgpack.decode(argv[1], type=Change)
        for batch in batches
        for argv in batch.commands
        if argv[0] == GROUPS
    ]
    parts = [change.sessions for change in changes if isinstance(change, Keep) and change.sessions]
    sent = [seq for part in parts for each in (part.whole | part.additions).values() if each for seq in each.applied]
    assert len(parts) > 4
    assert sent == sorted({*sent}) != []


def test_a_move_is_no_change_of_a_key(groups) -> None:
    client, listener = groups.connect(), groups.connect(resp3=True, at=5)
    fill(client)
    assert client.ask("CONFIG SET notify-keyspace-events KEA") == OK
    listener.ask("PSUBSCRIBE *")
    assert [client.ask(HALF), client.ask(WHOLE)] == [OK, OK]
    groups.advance(100)
    assert listener.is_silent
