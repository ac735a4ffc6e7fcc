"""Statistics, the slow log and the use of keys, in situations that `test_command_matrix.py` does not have."""

from __future__ import annotations

from itertools import count

import pytest

from raftkv.commands.replies import OK
from raftkv.replica.part_ticks import IDLE_INTERVAL_MS
from tests.support.cluster_nodes import call, call_all
from tests.support.moving import SPREAD
from tests.support.observing import CALL, statistics

pytestmark = pytest.mark.long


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
