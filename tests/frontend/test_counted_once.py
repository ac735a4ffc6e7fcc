"""Statistics, the slow log and the use of keys, in situations that `test_command_matrix.py` does not have."""

import re
from collections import Counter
from contextlib import nullcontext
from functools import partial
from itertools import count, product

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.replica.part import ReplicaContext
from raftkv.replica.part_ticks import IDLE_INTERVAL_MS
from raftkv.web.metrics import metrics_of
from raftkv.wire.peer import ForwardReply
from tests.support.cluster_nodes import call, call_all, words_of
from tests.support.extensions import BLOOM
from tests.support.journals import LowLevelJournal
from tests.support.moving import SPREAD
from tests.support.observing import CALL, statistics
from tests.support.previous_format import previous_format

pytestmark = pytest.mark.long

COUNTER = {"machine_class": "examples.counter:Counter"}
MACHINES = {
    "Redis": ({}, "incr a", "strlen a"),
    "Machine": (COUNTER, "incr a", "get a"),
    "Machine in a held upgrade": (COUNTER, "incr a", "get a"),
    "StateMachine": ({"machine_class": "tests.support.journals:LowLevelJournal"}, "add a", "size"),
    "StateMachine with effects": ({"machine_class": f"{__name__}:WithEffects"}, "add a", "size"),
    "extension": ({"extension": BLOOM}, "bloom.add a b", "bloom.exists a b"),
}
"""Each kind of machine: its flags, a write and a read."""


class WithEffects(LowLevelJournal):
    async def run_effect(self, effect):
        raise AssertionError("no write has an effect")


class Members:
    """A connection to each member of a cluster, in which every command is slow."""

    def __init__(self, cluster):
        self.cluster = cluster
        self._clients = [cluster.connect(resp3=True, at=member) for member in cluster.replicas]
        self.ask_all("CONFIG SET slowlog-log-slower-than 0")

    def ask_all(self, line):
        return [call(client, line) for client in self._clients]

    def reset(self):
        self.cluster.advance(100)
        self.ask_all("CONFIG RESETSTAT")
        self.ask_all("SLOWLOG RESET")

    def statistics(self):
        self.cluster.advance(2000, step_ms=50)
        return statistics(self.ask_all("INFO everything"))

    def clients_of_slow(self, name):
        return [entry[5] for log in self.ask_all("SLOWLOG GET -1") for entry in log if entry[3][0] == name]

    def connect(self, member):
        client = self.cluster.connect(at=member)
        call(client, f"CLIENT SETNAME at{member}")
        return client


@pytest.fixture
def members(make_cluster):
    return Members(make_cluster(voters=3))


def call_with_late_replies(cluster, client, *lines):
    """Like `call_all`. The leader's replies arrive after a follower has applied their entry."""
    deliver, late = cluster.deliver, []

    def is_late(message):
        return isinstance(message, ForwardReply) and message.replies

    def delay(sender, sends):
        late.extend(each for each in sends if is_late(each[1]))
        deliver(sender, [each for each in sends if not is_late(each[1])])

    cluster.deliver = delay
    client.send(*map(words_of, lines))
    cluster.advance(100, step_ms=50)
    cluster.deliver = deliver
    deliver(1, late)
    return [client.wait() for _ in lines]


@pytest.mark.parametrize("keeps_up", [True, False], ids=["followers keep up", "followers lag"])
@pytest.mark.parametrize("machine", MACHINES)
def test_each_command_counts_once_through_each_member(make_cluster, monkeypatch, machine, keeps_up):
    flags, write, read = MACHINES[machine]
    with previous_format() if "held" in machine else nullcontext():
        cluster = make_cluster(voters=3, **flags).open_all()
        assert (cluster.replicas[1].system_machine.format == 12) == ("held" in machine)
        monkeypatch.setattr(ReplicaContext, "keeps_up", lambda *_: keeps_up)
        clients = [cluster.connect(resp3=True, at=member) for member in cluster.replicas]
        session, numbers, sent = call(clients[0], "RAFT.SESSION OPEN"), count(1), Counter()
        for client, send in product(clients, (call_all, partial(call_with_late_replies, cluster))):
            once = f"RAFT.ONCE {session} {next(numbers)} {write}"
            for lines in ([write], [read], [read] * 3, [write] * 5, [write, read] * 2, ["multi", write, read, "exec"]):
                assert not any(isinstance(reply, Error) for reply in send(client, *lines))
                sent.update(line.split()[0] for line in lines)
            assert not isinstance(send(client, once)[0], Error)
            sent[write.split()[0]] += 1
        cluster.advance(100)
        counted = statistics(call(client, "INFO commandstats") for client in clients)
    assert {name: counted[name] for name in sent} == sent
    metrics = "".join(metrics_of(client.connection.frontend) for client in clients)
    executed = re.findall(r"(?m)^raftkv_commands_executed_total (\d+)", metrics)
    assert sum(map(int, executed)) == sent.total() - sent["multi"] - sent["exec"]


def test_members_that_share_an_entry_count_only_their_own_clients(members):
    cluster, clients = members.cluster, [members.connect(2), members.connect(3)]
    lines = ["MULTI", "INCR a", "GET missing", "EXEC", f"EVAL {CALL} 0 DECR a", "EXISTS a"]
    call_all(clients[0], *lines)  # a new script would get an entry of its own
    members.reset()
    applied = cluster.replicas[1].state.applied
    for client in clients:
        client.post(*(line.encode().split() for line in lines))
    cluster.run()
    assert cluster.replicas[1].state.applied == applied + 1
    names = "multi incr get exec eval decr exists keyspace_hits keyspace_misses"
    assert members.statistics() == dict.fromkeys(names.split(), 2)
    assert len(members.clients_of_slow(b"EVAL")) == len(members.clients_of_slow(b"INCR")) == 2


def test_a_script_counts_once_if_its_speculative_read_ends_at_a_write(members):
    client = members.connect(1)
    sha = call(client, "SCRIPT LOAD", b"redis.call('get', 'a') redis.call('incr', 'b')").decode()
    call(client, "CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0")
    call(client, "SET a 1")
    members.reset()
    call(client, f"EVALSHA {sha} 0")
    assert members.statistics() == {"evalsha": 1, "get": 1, "incr": 1, "keyspace_hits": 1}
    assert members.clients_of_slow(b"EVALSHA") == [b"at1"]
    assert call(client, "OBJECT FREQ a") == 6


@pytest.mark.parametrize(
    "lines", ["WATCH a|MULTI|EXEC", "WATCH a|MULTI|DBSIZE|EXEC", "MULTI|INCR a|PUBLISH c m|EXEC", "MULTI|PING|EXEC"]
)
def test_a_transaction_counts_as_it_was_sent(members, lines):
    client = members.connect(2)
    members.reset()
    call_all(client, *lines.split("|"))
    assert members.statistics() == {line.split()[0].lower(): 1 for line in lines.split("|")}


def test_pipelines_and_commands_about_all_keys_count_once_in_a_sharded_database(make_cluster):
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4, 5])
    assert call(cluster.connect(), SPREAD) == OK
    members = Members(cluster)
    client, blocked = members.connect(2), members.connect(5)
    members.reset()
    blocked.send(b"BLPOP {a}list {b}list 0".split())
    call(client, "RPUSH {b}list x")
    call_all(client, *["INCR a", "INCR b"] * 4)
    call_all(client, *["GET a", "GET b"] * 4)
    cluster.advance(200)
    call_all(client, "DBSIZE", "FLUSHDB")
    once = dict.fromkeys(("blpop", "rpush", "dbsize", "flushdb"), 1)
    assert members.statistics() == {"incr": 8, "get": 8, "keyspace_hits": 8, **once}


def test_a_search_is_logged_in_place_of_its_slow_internal_read(members):
    client, replica = members.connect(1), members.cluster.replicas[1]
    assert call(client, "FT.CREATE index SCHEMA field TAG") == OK
    call(client, "CONFIG SET slowlog-log-slower-than 1000")
    query_view, queries = replica.machine.keyspace.query_view, count(1)

    def slow_query(db, argv):
        now_ns = next(queries) * 1_000_000
        replica.meter._clock_ns = lambda: now_ns
        return query_view(db, argv)

    replica.machine.keyspace.query_view = slow_query
    assert call(client, "FT.SEARCH index *") == [0]
    assert members.clients_of_slow(b"FT.SEARCH") == [b"at1"]
    assert members.clients_of_slow(b"QUERYVIEW") == []


@pytest.mark.parametrize(
    ("setup", "line"),
    [
        ("SET used 1|RPUSH list ed", "SORT list BY us*"),
        ("JSON.SET used $ 1", f"EVAL {CALL} 0 JSON.NUMINCRBY used $ 1"),
        ("SET used 1", f"EVAL_RO {CALL} 0 GET used"),
    ],
)
def test_the_leader_learns_of_a_key_that_a_command_at_a_follower_does_not_declare(members, setup, line):
    client = members.connect(2)
    call_all(client, "CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0", *setup.split("|"))
    call(client, line)
    members.cluster.advance(1100 + IDLE_INTERVAL_MS, step_ms=50)
    assert members.ask_all("OBJECT FREQ used") == [6, 6, 6]


def test_serving_a_blocked_client_uses_its_keys(members):
    client = members.connect(1)
    call(client, "CONFIG SET maxmemory-policy allkeys-lfu")
    members.connect(2).send(b"BLMOVE source target LEFT LEFT 0".split())
    call(client, "RPUSH source x")
    assert call(client, "OBJECT FREQ target") == 5
