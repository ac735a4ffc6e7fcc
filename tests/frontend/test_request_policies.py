"""Sends every command that has a `request_policy` to each node of a real Redis Cluster and of raftkv, and compares."""

import re
from contextlib import ExitStack
from hashlib import sha1

import pytest

from raftkv.commands.replies import Error
from raftkv.redis.rdb.functions import libraries_payload
from tests.support import programs
from tests.support.cluster_nodes import LIBRARY, two_shards, words_of
from tests.support.redis_cluster import PATIENCE_S, start_redis_cluster
from tests.support.redis_server import RespConnection
from tests.support.server_programs import server_program
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.redis, pytest.mark.long]

GET = "return redis.call('GET', KEYS[1])"
SHA = sha1(GET.encode()).hexdigest()
FILL = "MSET a 1", "MSET b 2"

LINES = [
    *FILL,
    *("MGET a {a}2", "EXISTS b {b}2", "TOUCH a", "MSETNX b 3", "MSETEX 1 a 1 EX 1000", "MGET b a"),
    *("DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "CLUSTER SLOT-STATS SLOTSRANGE 3300 3300"),
    *("MULTI", "DBSIZE", "KEYS *", "EVAL \"return redis.call('KEYS', '*')\" 0", "EXEC"),
    *(f'SCRIPT LOAD "{GET}"', f"SCRIPT EXISTS {SHA}", f"EVALSHA {SHA} 1 a", f"EVALSHA_RO {SHA} 1 b", "SCRIPT KILL"),
    *("SCRIPT FLUSH", f"SCRIPT EXISTS {SHA}", f'EVAL "{GET}" 1 b'),
    "EVAL \"return redis.call('SCAN', 0)\" 0",
    "EVAL_RO \"return redis.call('DBSIZE')\" 0",
    "EVAL '#!lua\nreturn 1' 0",
    *(f'FUNCTION LOAD "{LIBRARY}"', f'FUNCTION LOAD "{LIBRARY}"', f'FUNCTION LOAD REPLACE "{LIBRARY}"'),
    *("FCALL bump 1 a", "FCALL names 0", "FCALL_RO names 0", "FUNCTION STATS", "FUNCTION KILL", "FUNCTION LIST"),
    *("FUNCTION DELETE shop", "FUNCTION DELETE shop", "FUNCTION DELETE other"),
    *("FUNCTION RESTORE PAYLOAD", "FUNCTION RESTORE PAYLOAD", "FUNCTION FLUSH", "FUNCTION DELETE shop"),
    *("DEL a", "UNLINK b", *FILL, "FLUSHDB", "DBSIZE", *FILL, "FLUSHALL", "DBSIZE"),
    *(*FILL, "MULTI", "FLUSHALL", "EXEC", "DBSIZE"),
    *(*FILL, "EVAL \"return redis.call('DEL', unpack(redis.call('KEYS', '*')))\" 0", "DBSIZE"),
    *("PING", "INFO", "WAIT 1 0", "WAITAOF 0 0 0", "CLIENT SETNAME shop", "CLIENT SETINFO lib-name shop"),
    *("CONFIG SET slowlog-log-slower-than -1", "CONFIG RESETSTAT", "CONFIG REWRITE"),
    *("SLOWLOG RESET", "SLOWLOG LEN", "SLOWLOG GET"),
    *("LATENCY RESET", "LATENCY LATEST", "LATENCY HISTORY command", "LATENCY GRAPH command", "LATENCY DOCTOR"),
    *("LATENCY HISTOGRAM lpush", "MEMORY DOCTOR", "MEMORY MALLOC-STATS", "MEMORY PURGE", "MEMORY STATS"),
    *("ACL SETUSER shop", "ACL DELUSER shop", "ACL SAVE"),
    *("HOTKEYS START METRICS 1 CPU", "HOTKEYS STOP", "HOTKEYS GET", "HOTKEYS RESET"),
    *("CLUSTER LINKS", "CLUSTER COUNT-FAILURE-REPORTS nobody", "OBJECT HELP", "XGROUP HELP"),
]

REPORTS = {
    *("INFO", "LATENCY DOCTOR", "MEMORY DOCTOR", "MEMORY MALLOC-STATS", "MEMORY STATS", "HOTKEYS GET"),
    *("CLUSTER LINKS", "FUNCTION LIST", "OBJECT HELP", "XGROUP HELP"),
}
"""Their content or order is up to the server, so only the type of the reply is compared."""

DIFFERENCES = {
    "MGET b a": "commands work across slots",
    "WAIT 1 0": "a follower answers, because a leader may step down between a write and its WAIT",
    "WAITAOF 0 0 0": "the same; and every write is synced to disk",
    "ACL DELUSER shop": "users are cluster-wide, so only the first node counts one",
    "ACL SAVE": "the error names raftkv's setting",
    "MEMORY MALLOC-STATS": "it is about Redis's allocator",
}


@pytest.fixture(scope="module", params=["redis-server", pytest.param("redis8", marks=pytest.mark.deep)])
def ports(request):
    with start_redis_cluster(server_program(request.param, programs.directory().parent)) as ports:
        yield ports


@pytest.fixture
def tips(ports):
    """The tips of each command and subcommand of the real server."""
    with RespConnection(ports[0]) as node:
        return {spec[0].decode(): spec[7] for command in node.call(b"COMMAND") for spec in (command, *command[9])}


def names_in(line):
    words = line.lower().split()
    return {words[0], "|".join(words[:2])}


def is_known(line, tips):
    name = line.split()[0].lower()
    return names_in(line) <= tips.keys() if f"{name}|help" in tips else name in tips


def comparable(line, reply, ports):
    if isinstance(reply, Error):
        return re.sub(r"127\.0\.0\.1:(\d+)", lambda found: f"node {ports.index(int(found[1]))}", reply.text)
    return type(reply) if line in REPORTS else reply


def wait_replicated(nodes):
    def offset(node):
        return re.search(rb"master_repl_offset:(\d+)", node.call(b"INFO", b"replication"))[1]

    def is_replicated():
        return all(offset(nodes[master]) == offset(nodes[master + 1]) for master in (0, 2))

    wait_until("the replicas have all writes", is_replicated, PATIENCE_S)


def test_every_command_with_a_policy_is_compared(tips):
    with_policy = {name for name, own in tips.items() if any(tip.startswith(b"request_policy:") for tip in own)}
    assert len(with_policy) >= 40
    assert with_policy <= set().union(*map(names_in, LINES))


@pytest.mark.parametrize("first", ["READWRITE", "READONLY"])
def test_each_node_answers_as_in_redis_cluster(ports, tips, make_cluster, first):
    cluster = two_shards(make_cluster)
    members = [cluster.connect(at=member) for member in (1, 2, 3, 4)]
    lines = [line for line in (first, *LINES) if is_known(line, tips)]
    differing = {}
    with ExitStack() as stack:
        nodes, observers = ([stack.enter_context(RespConnection(port)) for port in ports] for _ in range(2))
        for line in lines:
            argv = [libraries_payload([LIBRARY.encode()]) if word == b"PAYLOAD" else word for word in words_of(line)]
            for number in (1, 3, 2, 0):  # replicas first, because they get their master's writes at any later time
                members[number].send(argv)
                ours = comparable(line, members[number].wait(), [7001, 7002, 7003, 7004])
                theirs = comparable(line, nodes[number].call(*argv), ports)
                if ours != theirs:
                    differing.setdefault(line, []).append((number, ours, theirs))
            wait_replicated(observers)
    unexpected = [f"{line}: {found}" for line, found in differing.items() if line not in DIFFERENCES]
    assert not unexpected, "\n".join(unexpected)
    assert differing.keys() == DIFFERENCES.keys() & lines
