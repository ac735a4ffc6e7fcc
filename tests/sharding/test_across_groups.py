"""Commands and transactions with keys in several groups of a sharded database.

Members 1 to 3 are group 1, 4 to 6 group 2, and member 7 is group 3. The keys b, c and a are in groups 1, 2 and 3.
"""

from functools import partial
from random import Random

import pytest
from msgspec.structs import replace

from raftkv.commands.command import WRITE
from raftkv.commands.failures import REPLY_TOO_LARGE
from raftkv.commands.replies import NULL_ARRAY, OK, Error
from raftkv.frontend.parts.blocking.repeated_reads import RepeatedReads
from raftkv.machine.internal_commands import LAST_CHANGE, evict_command, exec_command
from raftkv.redis.engine.locks import KeySet, Locks
from raftkv.replica.request import INTERNAL, Request
from raftkv.settings import FRAME_SLACK_BYTES
from raftkv.sharding.entries import groups_command, is_change
from raftkv.sharding.routing import Routing
from raftkv.sharding.state import shard_state
from raftkv.sharding.transactions.batches import Batches
from raftkv.sharding.transactions.entries import Commit
from raftkv.sharding.transactions.splitting import TOO_LARGE
from raftkv.sharding.transactions.unbatched.entries import Branch, Decide, Prepare
from tests.replica.alone import Catch
from tests.support.cluster import Client, Cluster
from tests.support.replies import says
from tests.support.unbatched import without_rounds

pytestmark = pytest.mark.slow

ANYWHERE = pytest.mark.parametrize("at", [1, 2, 4, 5, 7])


@pytest.fixture
def three(make_cluster) -> Cluster:
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4, 5, 6])
    cluster.add_group(3, [7])
    assert cluster.connect().ask("RAFT.GROUP MOVE 0 2 SLOTS 5000 9999") == OK
    assert cluster.connect().ask("RAFT.GROUP MOVE 0 3 SLOTS 10000 16383") == OK
    return cluster


@pytest.fixture(params=["rounds", "unbatched"])
def protocol(request, monkeypatch) -> str:
    if request.param == "unbatched":
        without_rounds(monkeypatch)
    return request.param


class Gate:
    """Coordinators keep back the commands for which `stops` is true."""

    def __init__(self, cluster: Cluster, monkeypatch) -> None:
        self.stops = lambda _: False
        self._cluster, self._kept, self._send = cluster, [], Routing.start
        monkeypatch.setattr(Routing, "start", lambda *given: self._take(given))

    def _take(self, given) -> None:
        self._kept.append(given) if self.stops(given[1].commands[0]) else self._send(*given)

    def run_until(self, kind, client: Client, *lines: str) -> None:
        """Send commands, and let them go on until a change of this kind, or the second round of a read."""
        self.stops = lambda argv: is_change(argv, kind) if kind else argv[:2] == [LAST_CHANGE, b""]
        client.send(*(line.encode().split() for line in lines))
        self._cluster.advance(30)
        assert self._kept
        self.stops = lambda _: False

    def open(self) -> None:
        kept, self._kept = self._kept, []
        for given in kept:
            self._send(*given)


@pytest.fixture
def gate(three, monkeypatch) -> Gate:
    """Tests with a gate use unbatched transactions. simulation/test_directed_rounds.py interrupts rounds."""
    without_rounds(monkeypatch)
    return Gate(three, monkeypatch)


def send(cluster: Cluster, at: int, line: str) -> Client:
    client = cluster.connect(at=at)
    client.send(line.encode().split())
    cluster.advance(20)
    return client


def entries(cluster: Cluster) -> list[int]:
    """Count each group's entries, without the periodic inquiries about unfinished transactions."""
    logs = [cluster.stores[each].read(1, cluster.replicas[each].node.log.last_index, 1 << 30) for each in (1, 4, 7)]
    return [sum(b"inquire" not in entry.data for entry in log) for log in logs]


def assert_all_over(cluster: Cluster) -> None:
    cluster.advance(5000, 50)
    for member in cluster.replicas.keys() - cluster.cut_off:
        replica = cluster.replicas[member]
        table, keyspace = shard_state(replica.system_machine).transactions, replica.machine.keyspace
        assert not any((table.prepared, table.committed, keyspace.locks, keyspace.write_locks)), member


# ---- commands


@pytest.mark.long
@ANYWHERE
@pytest.mark.parametrize("resp3", [False, True])
def test_commands_are_split(three, at, resp3) -> None:
    client = three.connect(at=at, resp3=resp3)
    assert client.ask("MSET a 1 b 2 c 3 a 4") == OK
    assert [three.keys_at(member, 0) for member in (3, 6, 7)] == [[b"b"], [b"c"], [b"a"]]
    assert client.ask("mget a none b c a") == [b"4", None, b"2", b"3", b"4"]
    assert [client.ask(f"{name} a b none b") for name in ("EXISTS", "Touch", "DEL")] == [3, 3, 2]
    assert client.ask("UNLINK b c") == 1
    assert says(client.ask("MSET a 1 b"), "wrong number of arguments")
    assert client.ask("DBSIZE") == 0
    assert_all_over(three)


@pytest.mark.long
@ANYWHERE
def test_transactions(three, at) -> None:
    client, other = three.connect(at=at), three.connect(at=3)
    replies = client.pipeline("MULTI", "MSET a 1 b 1", "PING", "INCR c", "LPOP a", "MGET a b c", "EXEC")[-1]
    assert (replies[0], replies[2], replies[4]) == (OK, 1, [b"1"] * 3)
    assert says(replies[3], "WRONGTYPE")
    for body in ("INCR {b}n", "GET b"):
        for changed in "abc":
            assert [client.ask("WATCH a b c"), other.ask(f"SET {changed} 1")] == [OK, OK]
            assert client.pipeline("MULTI", body, "EXEC")[-1] == NULL_ARRAY
        assert client.pipeline("WATCH a b c", "MULTI", body, "EXEC")[-1] in ([1], [b"1"])
    assert_all_over(three)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.usefixtures("protocol")
def test_random_transactions_get_the_replies_of_a_whole_database(three, seed) -> None:
    chance, spread, whole = Random(seed), three.connect(at=2), three.connect(at=2, db=1)
    for _ in range(60):
        keys = [f"k{number}" for number in chance.choices(range(12), k=5)]
        lines = [f"MSET {' '.join(f'{key} {chance.randrange(9)}' for key in keys)}", f"DEL {' '.join(keys[1:3])}"]
        lines += [f"{name} {' '.join(keys)}" for name in ("MGET", "EXISTS")]
        lines += [f"INCR {keys[0]}", f"HSET {keys[1]} f a\\r\\nb", f"HGETALL {keys[2]}", f"ZADD {keys[3]} 1.5 m"]
        lines = chance.choices(lines, k=chance.randrange(1, 12))
        lines = chance.choice([lines, ["MULTI", *lines, "EXEC"]])
        assert spread.pipeline(*lines) == whole.pipeline(*lines), lines


def test_a_script_in_a_transaction_locks_its_slot(three, gate) -> None:
    client = three.connect(at=2)
    gate.run_until(Commit, client, "MULTI", "EVAL return(redis.call('INCR','{b}x')) 1 b", "INCR a", "EXEC")
    reader = send(three, 3, "GET {b}x")
    assert reader.is_silent
    gate.open()
    assert [[client.wait() for _ in range(4)][-1], reader.wait()] == [[1, 1], b"1"]


@pytest.mark.long
@pytest.mark.usefixtures("protocol")
def test_a_full_group_refuses_the_whole(three) -> None:
    client = three.connect(at=2)
    for full in (1, 4, 7):
        three.replicas[full].admission.memory_is_full = True
        assert says(client.ask("MSET a 1 b 1 c 1"), "OOM")
        assert client.ask("DEL a b c") == 0
        three.replicas[full].admission.memory_is_full = False
    assert_all_over(three)


@pytest.mark.long
@pytest.mark.parametrize("long", ["b", "c"], ids=["of a branch", "of the decider"])
@pytest.mark.usefixtures("protocol")
def test_a_reply_that_is_too_large_says_what_was_done_and_leaves_no_lock(three, long) -> None:
    client = three.connect(at=7)
    assert client.ask(f"SETRANGE {long} 1999 x") == 2000
    for replica in three.replicas.values():
        replica.follow_settings(replace(replica.replica_context.settings, frame_bytes_max=FRAME_SLACK_BYTES + 1000))
    assert client.ask("MGET b c") == TOO_LARGE
    locking_read = client.pipeline("MULTI", "EVAL_RO return(1) 1 b", "MGET b c", "EXEC")[-1]
    assert says(locking_read, "EXECABORT", "too large for several groups")
    write = client.pipeline("MULTI", "MGET b c", "MSET b 1 c 1", "CLIENT SETNAME done", "EXEC")[-1]
    assert write == REPLY_TOO_LARGE
    assert not three.replicas[1].machine.keyspace.locks
    assert client.pipeline("MGET b c", "CLIENT GETNAME") == [[b"1", b"1"], b"done"]


def test_rights_are_checked_by_the_commands_of_the_client(three, gate) -> None:
    admin, client = three.connect(at=1), three.connect(at=2)
    assert [admin.ask("ACL SETUSER u on >p +mset +mget ~a ~b"), client.ask("AUTH u p")] == [OK, OK]
    gate.run_until(Commit, client, "MSET a 1 b 1")
    assert admin.ask("ACL SETUSER u -mset") == OK
    gate.open()
    assert [client.wait(), client.ask("MGET a b"), admin.ask("ACL SETUSER u +mset")] == [OK, [b"1", b"1"], OK]
    gate.run_until(Decide, client, "MSET a 2 b 2")
    assert admin.ask("ACL SETUSER u -mset") == OK
    gate.open()
    assert says(client.wait(), "TRYAGAIN", "rights")
    assert client.ask("MGET a b") == [b"1", b"1"]


# ---- reads


@pytest.mark.long
@ANYWHERE
def test_reads_add_no_entry_while_nobody_writes_their_keys(three, gate, at) -> None:
    client = three.connect(at=at)
    gate.run_until(Commit, three.connect(at=3), "MSET {a}x 1 {b}x 1 {c}x 1")
    before = entries(three)
    assert [client.ask("MGET a b c"), client.ask("EXISTS a b"), client.ask("GET b")] == [[None] * 3, 0, None]
    assert client.pipeline("MULTI", "GET a", "TTL b", "EXEC")[-1] == [None, -2]
    assert client.pipeline(*["GET a", "GET b"] * 5) == [None] * 10
    assert entries(three) == before


@pytest.mark.long
@ANYWHERE
def test_a_read_notices_a_change_between_its_rounds(three, gate, at) -> None:
    client, writer = three.connect(at=at), three.connect(at=3)
    gate.run_until(None, client, "MGET a b")
    assert writer.ask("SET b 1") == OK
    gate.open()
    assert client.wait() == [None, b"1"]


@pytest.mark.long
def test_a_read_that_has_to_lock_stops_no_other_read(three, gate) -> None:
    client, reader = three.connect(at=2), three.connect(at=5)
    gate.run_until(Commit, client, "MULTI", "EVAL_RO return(1) 1 b", "GET a", "EXEC")
    before = entries(three)
    assert [reader.ask("MGET a b"), entries(three)] == [[None, None], before]


# ---- locks


@pytest.mark.long
@ANYWHERE
def test_nobody_sees_half_of_a_write(three, gate, at) -> None:
    client = three.connect(at=3)
    gate.run_until(Commit, client, "MSET a 1 b 1")
    assert three.connect(at=at).ask("GET a") == b"1"
    lines = {"GET b": b"1", "MGET a b": [b"1", b"1"], "EVAL return(redis.call('GET','b')) 1 {b}x": b"1", "SETNX b 2": 0}
    others = [send(three, at, line) for line in lines]
    assert [other.is_silent for other in others] == [True] * 4
    assert three.connect(at=at).ask("INCR {b}x") == 1
    gate.open()
    assert [each.wait() for each in (client, *others)] == [OK, *lines.values()]


@pytest.mark.long
@pytest.mark.parametrize("at", [1, 2, 5])
def test_clients_of_one_pass_wait_for_each_other_only_briefly(three, gate, at) -> None:
    clients = [three.connect(at=at) for _ in range(4)]
    for client in clients:
        client.ask("GET b")
    gate.run_until(Commit, three.connect(at=3), "MSET a 1 b 1")
    for client, line in zip(clients, ("INCR b", "INCR {b}x", "GET b", "GET {b}y"), strict=True):
        client.post(line.encode().split())
    three.advance(300)
    assert [client.is_silent for client in clients] == [True, False, True, False]


@pytest.mark.long
def test_requests_get_a_key_in_the_order_of_their_arrival(three, gate) -> None:
    gate.run_until(Commit, three.connect(at=3), "MSET a 0 b 0")
    lines = ["MSET b 1 c 1", "GETSET b 2", "MSET b 3 c 3", "GET b", "FLUSHDB"]
    clients = [send(three, at, line) for at, line in zip((2, 5, 1, 7, 2), lines, strict=True)]
    gate.open()
    assert [client.wait() for client in clients] == [OK, b"1", OK, b"3", OK]
    assert three.keys_at(1, 0) == []


@pytest.mark.long
def test_a_transaction_does_not_overtake_an_older_one(three, gate) -> None:
    gate.run_until(Commit, three.connect(at=3), "MSET a 0 b 0")
    older, newer = send(three, 2, "MSET b 1 {b}x 1 c 1"), send(three, 2, "MSET {b}x 2 a 2")
    assert newer.is_silent
    gate.open()
    assert [older.wait(), newer.wait(), older.ask("GET {b}x")] == [OK, OK, b"2"]


@pytest.mark.long
@pytest.mark.usefixtures("protocol")
def test_fifty_clients_with_the_same_keys_all_get_on(three) -> None:
    clients = [three.connect(at=1 + number % 7) for number in range(50)]
    for number, client in enumerate(clients):
        keys = Random(number).sample([b"a", b"b", b"c"], 3)
        client.post([b"MULTI"], *([b"INCR", key] for key in keys), [b"EXEC"])
    three.run()
    assert sorted([client.wait() for _ in range(5)][-1] for client in clients) == [[n] * 3 for n in range(1, 51)]
    assert_all_over(three)


@pytest.mark.long
def test_a_waiting_client_gets_nothing_from_a_locked_key(three, gate) -> None:
    client = three.connect(at=3)
    assert client.ask("RPUSH {b}from old") == 1
    waiter = send(three, 2, "BLPOP b 0")
    gate.run_until(Commit, client, "MULTI", "RPUSH b job", "DEL {b}from a", "EXEC")
    late = send(three, 5, "BLPOP {b}from 0")
    assert [waiter.is_silent, late.is_silent] == [True, True]
    gate.open()
    assert [[client.wait() for _ in range(4)][-1], waiter.wait(), late.is_silent] == [[1, 1], [b"b", b"job"], True]


@pytest.mark.long
def test_a_locked_key_is_not_evicted(three, gate) -> None:
    client, leader = three.connect(at=3), three.replicas[1]
    assert client.ask("MSET b 1 {b}x 1") == OK
    gate.run_until(Commit, client, "MULTI", "INCR b", "INCR a", "EXEC")
    leader._proposer._append([evict_command({0: [b"b", b"{b}x"]}, only_expiring=False)], {}, [], system=False)
    three.advance(20)
    assert three.keys_at(2, 0) == [b"b"]


@pytest.mark.long
def test_a_lock_in_flight_counts_also_behind_an_entry_of_deletions(three, monkeypatch) -> None:
    leader, used = three.replicas[1], KeySet(0, [b"b"])
    locking, proposer = leader.groups.routing.locking, leader._proposer
    prepare = Prepare(1, Branch(used, exec_command([], {}, []), [], True, False), 1, 3, 0, True)
    locking.hold_back_writes([Request(WRITE, [groups_command(prepare)], {}, 1, Catch(), INTERNAL, system=True)])
    deletions, _ = proposer.propose_system([]), proposer.propose_system([groups_command(prepare)])
    monkeypatch.setattr(leader.state, "applied", deletions)
    assert locking.is_locked(used)


@pytest.mark.long
@pytest.mark.parametrize("commits", [True, False])
def test_a_watched_key_does_not_expire_while_it_is_locked(three, gate, commits) -> None:
    client = three.connect(at=3)
    assert client.pipeline("SET b mine PX 500", "WATCH a b") == [OK, OK]
    gate.run_until(Decide, client, "MULTI", "PEXPIRE b 9000", "EXEC")
    three.advance(1000)
    assert commits or three.connect(at=7).ask("SET a 1") == OK
    gate.open()
    assert [client.wait() for _ in range(3)][-1] == ([1] if commits else NULL_ARRAY)
    three.advance(20)
    assert client.ask("EXISTS b") == commits


@pytest.mark.parametrize("at", [2, 5])
@pytest.mark.parametrize(("write", "reply"), [("RPUSH b job", [b"b", b"job"]), ("DEL b", NULL_ARRAY)])
def test_a_timeout_waits_for_a_locked_queue(three, gate, monkeypatch, at, write, reply) -> None:
    worker = send(three, at, "BLPOP b 0.1")
    gate.run_until(Commit, three.connect(at=3), "MULTI", "SET a 1", write, "EXEC")
    three.advance(200)
    assert worker.is_silent
    with monkeypatch.context() as patch:  # the read is answered before the worker is served
        patch.setattr(three.replicas[1]._queue, "choose", lambda *_: [])
        gate.open()
        three.advance(50)
    three.connect().ask("RPUSH b later")
    assert worker.wait() == reply


def test_a_timeout_gives_the_error_if_the_read_of_a_locked_queue_is_refused(three, gate) -> None:
    worker, refusal = send(three, 2, "BLPOP b 0.1"), Error("ERR no writes")
    gate.run_until(Commit, three.connect(at=3), "DEL a b")
    three.advance(200)
    three.replicas[1].replica_context.admission.checks.append(lambda _, argv: refusal if argv[0] == b"BLPOP" else None)
    gate.open()
    assert worker.wait() == refusal


def test_xread_begins_to_wait_while_its_stream_is_locked(three, gate, monkeypatch) -> None:
    begin, held = RepeatedReads.begin, []
    monkeypatch.setattr(RepeatedReads, "begin", lambda *given, **more: held.append(partial(begin, *given, **more)))
    reader = send(three, 5, "XREAD BLOCK 0 STREAMS b 0")
    gate.run_until(Commit, three.connect(at=3), "MULTI", "SET a 1", "XADD b 1-1 f v", "EXEC")
    held.pop()()
    three.advance(50)
    gate.open()
    assert reader.wait() == [[b"b", [[b"1-1", [b"f", b"v"]]]]]


def test_locks_are_in_snapshots(three, gate) -> None:
    gate.run_until(Commit, client := three.connect(at=3), "MSET a 1 b 1")
    assert three.connect(at=2).ask("RAFT.SNAPSHOT")
    three.restart(2)
    three.advance(500)
    assert three.replicas[2].machine.keyspace.write_locks
    gate.open()
    assert client.wait() == OK
    three.advance(100)
    assert three.keys_at(2, 0) == [b"b"]


# ---- failures


@pytest.mark.long
@pytest.mark.parametrize("is_killed", [True, False])
@pytest.mark.parametrize(("stop", "value"), [(Decide, None), (Commit, b"1")])
def test_leaders_finish_for_a_member_that_is_gone(three, gate, stop, value, is_killed) -> None:
    gate.run_until(stop, three.connect(at=3), "MSET a 1 b 1 c 1")
    if is_killed:
        three.kill(3)
    assert three.connect(at=5).ask("MGET a b c") == [value] * 3
    assert_all_over(three)


@pytest.mark.long
def test_a_late_decision_does_not_follow_an_abort(three, gate) -> None:
    gate.run_until(Decide, client := three.connect(at=3), "MULTI", "INCR a", "INCR b", "EXEC")
    assert_all_over(three)
    gate.open()
    assert [client.wait() for _ in range(4)][-1] == [1, 1]
    assert client.ask("MGET a b") == [b"1", b"1"]


@pytest.mark.long
def test_a_member_that_comes_late_says_that_the_command_takes_effect(three, gate) -> None:
    gate.run_until(Commit, client := three.connect(at=3), "MSET a 1 b 1")
    assert_all_over(three)
    gate.open()
    assert says(client.wait(), "UNKNOWN The command takes effect")


@pytest.mark.long
@pytest.mark.parametrize("leader", [1, 4])
@pytest.mark.parametrize("stop", [Decide, Commit])
def test_nobody_notices_a_failover(three, gate, stop, leader) -> None:
    gate.run_until(stop, client := three.connect(at=7), "MSET b 1 c 1")
    waiter = send(three, 7, "INCR b")
    three.kill(leader)
    gate.open()
    assert [client.wait(), waiter.wait(), client.ask("MGET b c")] == [OK, 2, [b"2", b"1"]]
    assert_all_over(three)


@pytest.mark.long
def test_a_group_without_a_majority(three, gate) -> None:
    gate.run_until(Decide, client := three.connect(at=3), "MSET b 1 c 1")
    three.kill(4, 5, 3)
    for at in (1, 2, 7):
        for line in ("GET b", "SET b 2"):
            assert says(three.connect(at=at).ask(line), "TRYAGAIN A key is locked", "group 2", "not carried out")
    client = three.connect(at=2)
    assert says(client.ask("MSET {b}x 1 c 1"), "CLUSTERDOWN", "not carried out", "(group 2)")
    assert client.ask("MSET {b}x 1 a 1") == OK
    three.revive(4, 5)
    assert client.ask("MGET b c") == [None, None]
    assert_all_over(three)


# ---- pipelines and moves


def test_a_branch_without_keys_locks_nothing() -> None:
    """Otherwise a member that loads a snapshot would see other locks than one that has applied each entry."""
    some, none = KeySet(0, [b"a"]), KeySet(0)
    applied = Locks([some, none])
    applied.remove(some)
    assert (0 in applied, 0 in Locks([none])) == (False, False)


@pytest.mark.long
def test_a_long_pipeline_takes_one_round(three) -> None:
    client, before = three.connect(at=2), entries(three)
    assert client.pipeline(*["INCR a", "INCR b", "INCR c"] * 100) == [n for n in range(1, 101) for _ in range(3)]
    assert [after - each for each, after in zip(before, entries(three), strict=True)] == [2, 2, 2]


def test_each_group_has_a_whole_turn_of_a_pipeline(make_cluster, monkeypatch) -> None:
    cluster, lengths, add = make_cluster(voters=1, client_turn_commands_max="50"), [], Batches.add
    cluster.add_group(2, [2])
    assert (client := cluster.connect()).ask("RAFT.GROUP MOVE 0 2 SLOTS 10000 16383") == OK
    monkeypatch.setattr(Batches, "add", lambda own, each: lengths.append(len(each.request.commands)) or add(own, each))
    assert client.pipeline(*["INCR a", "INCR b"] * 300) == [n for n in range(1, 301) for _ in range(2)]
    assert max(lengths) == 2 * 50


@pytest.mark.long
@pytest.mark.parametrize("odd", ["GET k1", "SET {k1}x 1", "SET", "SELECT 1"])
def test_long_pipelines_put_each_key_where_a_single_command_finds_it(three, odd) -> None:
    """They take shortcuts, unless one command differs. The first ones are all for one group."""
    client, keys = three.connect(at=2), [*"b" * 10, *(f"k{number}" for number in range(20))]
    lines = [f"INCR {key}" for key in keys]
    client.pipeline(*lines, odd, *lines)
    spread = three.connect(at=7)
    assert {spread.ask(f"GET {key}") for key in keys[10:]} == {b"1" if odd == "SELECT 1" else b"2"}
    assert spread.ask("GET {k1}x") == (b"1" if "{" in odd else None)


@pytest.mark.long
def test_a_pipeline_is_cut_at_what_cannot_join_a_transaction(three) -> None:
    run = ["INCR a", "INCR b"] * 3
    lines = [*run, "EVAL return(redis.call('INCR','a')) 1 a", *run, "RENAMENX a b", "SELECT 1", *run, "SELECT 0", *run]
    replies = three.connect(at=2).pipeline(*lines)
    assert replies[:14] == [1, 1, 2, 2, 3, 3, 4, 5, 4, 6, 5, 7, 6, 0]
    assert replies[14:] == [OK, 1, 1, 2, 2, 3, 3, OK, 8, 7, 9, 8, 10, 9]


@pytest.mark.long
@pytest.mark.usefixtures("protocol")
def test_a_pipeline_that_is_refused_as_a_whole_goes_one_by_one(three) -> None:
    three.replicas[7].admission.memory_is_full = True
    replies = three.connect(at=2).pipeline(*["INCR a", "INCR b"] * 3)
    assert (replies[1::2], [says(each, "OOM") for each in replies[::2]]) == ([1, 2, 3], [True] * 3)


@pytest.mark.long
@pytest.mark.parametrize("stop", [Decide, Commit])
@pytest.mark.parametrize("move", ["2 SLOTS 0 4999", "1", "3", "1 SLOTS 10000 16383"])
def test_a_transaction_outlasts_a_move(three, gate, stop, move) -> None:
    gate.run_until(stop, client := three.connect(at=2), "MULTI", "INCR a", "INCR b", "EXEC")
    mover = send(three, 3, f"RAFT.GROUP MOVE 0 {move}")
    three.advance(300)
    assert three.keys_at(1, 0) in ([], [b"a"])
    gate.open()
    assert [[client.wait() for _ in range(4)][-1], mover.wait(), client.ask("MGET a b")] == [[1, 1], OK, [b"1"] * 2]
    assert_all_over(three)


def test_a_watch_that_fails_in_one_shard_is_released_in_the_other(make_cluster) -> None:
    cluster = make_cluster(raft_request_timeout_ms="200", raft_no_leader_wait_ms="200")
    cluster.add_group(2, [2])
    client, watches = cluster.connect(), cluster.replicas[1].machine.keyspace.watches
    assert client.ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK
    cluster.cut_off.add(2)
    client.send(b"WATCH a b".split())
    assert watches.count == 1
    assert client.wait() != OK
    assert watches.count == 0
