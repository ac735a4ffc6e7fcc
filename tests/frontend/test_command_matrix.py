"""However a command is sent, every observer sees the same.

Transactions and scripts add their own commands to the statistics and the slow log. So these columns are compared with
the same transaction or script at the leader of a single shard, and that is compared with redis-server.
"""

import re
from collections import Counter
from contextlib import ExitStack, closing
from functools import cache
from itertools import combinations

import pytest

from raftkv.commands.replies import OK
from tests.support.cluster import Cluster
from tests.support.moving import SPREAD
from tests.support.observing import OfCluster, OfRedis
from tests.support.redis_server import start_redis_server

SCRIPTS = {"script", "undeclared", "publishing"}
CONTAINERS = {"multi", *SCRIPTS}
SHARDED = {"other shard", "cross-shard"}
TRAITS = sorted({"mixed case", "once", "restricted", "noloop", "redirect", "follower", *CONTAINERS, *SHARDED})

REFUSED = [
    {"once", "multi"},
    {"once", "cross-shard"},
    {"undeclared", "cross-shard"},
    *({"redirect", each} for each in ("follower", *SHARDED)),
]
PAIRS = [pair for pair in map(set, combinations(TRAITS, 2)) if pair not in [*REFUSED, SHARDED] and not pair <= SCRIPTS]
TRACKED_SCRIPTS = [
    {"undeclared"},
    {"undeclared", "once"},
    {"undeclared", "restricted", "multi", "follower"},
    {"publishing", "restricted", "other shard"},
    {"publishing", "cross-shard"},
    {"publishing", "multi", "cross-shard"},
]
QUICK_WAYS = [{"restricted", "script"}]
WAYS = [
    *({each} for each in TRAITS),
    *PAIRS,
    *({"multi", "whole", each} for each in ("restricted", "follower", "publishing", *sorted(SHARDED))),
    {"multi", "whole", "restricted", "script", "other shard"},
    {"restricted", "script", "once", "follower"},
    *({"tracking", *each} for each in TRACKED_SCRIPTS),
    {"restricted", "publishing", "noloop", "multi", "other shard"},
    {"restricted", "publishing", "noloop", "multi", "cross-shard", "follower"},
]
STATISTICS = ("statistics", "statistics of slow commands")
COMMAND_COLUMNS = (*STATISTICS, "SLOWLOG")


# ---- intended differences


def without(*names):
    return lambda cell: {name: value for name, value in cell.items() if name not in names}


def without_sessions(log):
    return Counter(re.sub(r"^raft.once \(redacted\) \d+ ", "", line) for line in log.elements())


def only_whether_used(counts):
    return {key: count > 0 for key, count in counts.items()}


def only_containers(log):
    return {line: count for line, count in log.items() if line.startswith(("eval", "multi"))}


DIFFERENCES = [
    # The slow log shows what the client has sent.
    ([{"once"}], ["SLOWLOG"], without_sessions),
    # A member renews a session in each shard.
    (
        [{"once", "other shard"}],
        COMMAND_COLUMNS,
        without("raft.session|keepalive", "raft.session keepalive (redacted)"),
    ),
    # A cross-shard script reads its keys when they are copied, and writes them when they are stored.
    ([{"cross-shard", each} for each in SCRIPTS], ["LFU", "top keys"], only_whether_used),
    # Redis reuses the argument objects of scripts as values, with their old access time.
    ([{"redis", each} for each in SCRIPTS], ["LRU"], without("mset:1", "mset:2")),
    # Redis has no RAFT.TOPKEYS.
    ([{"redis"}], ["top keys"], lambda _: None),
    # Redis also counts the sources of SUNIONSTORE as hits.
    ([{"redis"}], [*STATISTICS, "lookups"], without("keyspace_hits")),
    # The calls of a script are counted, but not timed.
    ([{"redis", each} for each in SCRIPTS], ["SLOWLOG"], only_containers),
]
"""(the traits with which it applies, its columns, what is left to compare of a cell)"""


def assert_same(way, found, expected):
    found, expected = dict(found), dict(expected)
    for causes, columns, reduce in DIFFERENCES:
        if any(cause <= way for cause in causes):
            for column in columns:
                found[column] = reduce(found[column])
                expected[column] = reduce(expected[column])
    different = [
        f"{column}, {name!r}: {found[column].get(name)} instead of {cell.get(name)}"
        for column, cell in expected.items()
        if found[column] != cell
        for name in sorted({*cell, *found[column]})
        if found[column].get(name) != cell.get(name)
    ]
    assert not different, "\n".join(different)


# ---- the matrix


@pytest.fixture(scope="module")
def observe():
    @cache
    def cluster_with(routing, is_sharded):
        cluster = clusters.enter_context(closing(Cluster(voters=3, client_routing=routing)))
        if is_sharded:
            cluster.add_group(2, [4, 5])
            operator = cluster.connect()
            operator.send(SPREAD.encode().split())
            cluster.advance(1000)
            assert operator.receive() == OK
        return cluster

    @cache
    def columns(way):
        cluster = cluster_with("redirect" if "redirect" in way else "forward", bool(way & SHARDED))
        return OfCluster(cluster, way).columns()

    with ExitStack() as clusters:
        yield lambda way: columns(frozenset(way))


def name_of(way):
    return "+".join(sorted(way)) or "plain"


@pytest.mark.slow
@pytest.mark.parametrize(
    "way", [pytest.param(way, marks=[] if way in QUICK_WAYS else [pytest.mark.long]) for way in WAYS], ids=name_of
)
def test_each_way_looks_like_the_plain_command(observe, way):
    in_containers = observe(way & CONTAINERS)
    expected = observe(set()) | {column: in_containers[column] for column in COMMAND_COLUMNS}
    assert all(expected.values())
    assert_same(way, observe(way), expected)


@pytest.fixture(scope="module")
def redis_port():
    with start_redis_server() as port:
        yield port


@pytest.mark.redis
@pytest.mark.parametrize(
    "way", [set(), *(pytest.param(way, marks=pytest.mark.long) for way in WAYS if way <= CONTAINERS)], ids=name_of
)
def test_commands_transactions_and_scripts_look_as_in_redis(observe, redis_port, way):
    assert_same(way | {"redis"}, observe(way), OfRedis(redis_port, way).columns())
