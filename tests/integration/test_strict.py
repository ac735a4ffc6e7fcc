"""A member in strict mode executes all built-in commands, with all kinds of monitoring enabled."""

import shlex
from contextlib import suppress

import pytest

from raftkv.redis.registry import SPECS
from tests.documents import test_commands as documents
from tests.integration.cluster import Cluster, ReplyError
from tests.redis_machine.casework import words
from tests.support.cases import CASES

pytestmark = [pytest.mark.processes, pytest.mark.long]

MONITORING = [
    "CONFIG SET slowlog-log-slower-than 0 latency-monitor-threshold 1 notify-keyspace-events KEAmn",
    "CONFIG SET maxmemory 4gb maxmemory-policy allkeys-lfu",
]

SEARCH = [
    "FT.CREATE h PREFIX 1 h: SCHEMA text TEXT tag TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
    "FT.CREATE j ON JSON SCHEMA $.list[*] AS list NUMERIC",
    "FT.ALTER h SCHEMA ADD n NUMERIC SORTABLE",
    "HSET h:1 text running tag a n 1 v abcd",
    "HSET h:2 text walking tag b n 2 v bcde",
    """JSON.SET j:1 $ '{"list":[1,2]}'""",
    "FT.SEARCH h run",
    "FT.SEARCH h '*=>[KNN 1 @v $v]' PARAMS 2 v abcd DIALECT 2",
    "FT.SEARCH j '@list:[1 1]'",
    "FT.AGGREGATE h * GROUPBY 1 @tag REDUCE SUM 1 @n WITHCURSOR COUNT 1",
    "DEL h:1",
    "FT.ALIASADD alias h",
    "FT.ALIASUPDATE alias j",
    "FT.ALIASDEL alias",
    "FT.INFO h",
    "FT._LIST",
    "FT.DROPINDEX h DD",
]


@pytest.fixture
def client(tmp_path):
    flags = ("--machine-strict", "yes", "--storage-fsync", "off")
    with Cluster(tmp_path, 1, *flags) as cluster, cluster.wait_leader().client(timeout_s=120) as client:
        for line in MONITORING:
            client(*line.split())
        yield client


def test_redis_commands(client):
    """`test_every_command_has_a_case` ensures that none is missing."""
    blocking = {spec.name for spec in SPECS if "blocking" in spec.flags}
    for case in CASES:
        commands = [words(line) for line, _ in case.steps if not line.startswith("@")]
        if case.commands & blocking:
            commands = [["MULTI"], *commands, ["EXEC"]]  # so that nothing blocks
        client.send_all(commands)
        for _ in commands:
            with suppress(ReplyError):
                client.receive()
        assert client("FLUSHALL") == b"OK"


def test_json_and_search(client):
    for line in SEARCH:
        client(*shlex.split(line))
    for case in documents.CASES:
        client("JSON.SET", "k", "$", documents.DOCUMENT)
        for line in case:
            with suppress(ReplyError):
                client(*f"JSON.{line}".split())
