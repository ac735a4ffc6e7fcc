"""Large indexes on real members: search takes neither memory nor time from writes."""

import itertools
import random
import re
import threading
import time
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from statistics import median

import pytest

from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster, named

pytestmark = [pytest.mark.long, pytest.mark.deep, pytest.mark.processes]

MIB = 1 << 20
MAXMEMORY = 256 * MIB
AGGREGATIONS = [
    "LOAD * SORTBY 2 @n DESC LIMIT 0 10",
    "LOAD *",
    "LOAD * LIMIT 0 2000",
    "LOAD * WITHCURSOR COUNT 10",
    "LOAD 1 @text GROUPBY 1 @text REDUCE COUNT 0",
    "LOAD 1 @text SORTBY 1 @text MAX 10000",
    "GROUPBY 1 @n REDUCE TOLIST 1 @tag",
    "GROUPBY 1 @tag REDUCE AVG 1 @n",
]


def write(client, commands):
    while batch := list(itertools.islice(commands, 200)):
        client.send_all(batch)
        for _ in batch:
            client.receive()


def create(client, definition):
    """Returns when the build has ended."""
    words = definition.split()
    client("FT.CREATE", *words)
    wait_until("the build ends", lambda: not named(client("FT.INFO", words[0]))["indexing"], 5 * PATIENCE_S)


@contextmanager
def repeating(calls, pause_s):
    """Repeat each call on its own connection. `calls`: pairs of a member and a function of a client."""
    stop = threading.Event()

    def repeat(member, call):
        with member.client(PATIENCE_S) as client:
            while not stop.wait(pause_s):
                call(client)

    with ThreadPoolExecutor(len(calls)) as pool:
        futures = [pool.submit(repeat, *each) for each in calls]
        try:
            yield
        finally:
            stop.set()
        for future in futures:
            future.result()


def peak_resident_bytes(member):
    return 1024 * int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{member.pid}/status").read_text())[1])


def aggregate(member, stages):
    try:
        with member.client(PATIENCE_S) as client:
            client("FT.AGGREGATE", "docs", "*", *stages.split(), "TIMEOUT", 0)
    except ReplyError as error:
        if not str(error).startswith("OOM the query"):
            raise
        return "refused"
    return "answered"


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_search_takes_no_memory_from_the_data(tmp_path, policy):
    rng = random.Random(0)
    with Cluster(tmp_path, 1) as cluster, (member := cluster.wait_leader()).client(PATIENCE_S) as client:
        client("CONFIG", "SET", "maxmemory", MAXMEMORY, "maxmemory-policy", policy)
        texts = (rng.randbytes(1000).hex() for _ in range(10_000))
        write(client, (("HSET", f"doc:{n}", "n", n, "tag", n % 10, "text", text) for n, text in enumerate(texts)))
        lines = (" ".join(str(uuid.UUID(bytes=rng.randbytes(16))) for _ in range(20)) for _ in range(50_000))
        write(client, (("HSET", f"log:{n}", "line", line) for n, line in enumerate(lines)))
        create(client, "docs PREFIX 1 doc: SCHEMA n NUMERIC SORTABLE tag TAG")

        def update(writer):
            writer("HSET", f"doc:{rng.randrange(10_000)}", "text", rng.randbytes(1000).hex())

        with repeating([(member, update)], 0.01), ThreadPoolExecutor(32) as pool:
            run = partial(pool.map, partial(aggregate, member))
            for _ in range(10):
                assert aggregate(member, "LOAD * WITHCURSOR COUNT 10") == "answered"
            outcomes = Counter(run(4 * AGGREGATIONS))
            during_build = run(8 * AGGREGATIONS)
            create(client, "logs PREFIX 1 log: SCHEMA line TEXT")
            outcomes.update(during_build)
            outcomes.update(run(4 * AGGREGATIONS))

        print(f"peak RSS: {peak_resident_bytes(member) / MAXMEMORY:.2f} times maxmemory; {outcomes}")
        assert peak_resident_bytes(member) <= 1.25 * MAXMEMORY
        assert client("DBSIZE") == 60_000
        assert aggregate(member, AGGREGATIONS[0]) == "answered"
        with pytest.raises(ReplyError, match="does not fit"):
            client("FT.SEARCH", "logs", "*", "TIMEOUT", 0)


def test_late_pages_and_a_cursor_cover_an_index_in_another_shard(tmp_path):
    count, text = 12_000, b"x" * 7000

    def numbers(rows):
        return [int(row["n"]) for row in map(named, rows) if row["text"] == text]

    with GroupedCluster(tmp_path, (1, 1)) as cluster, cluster.members[1].client(PATIENCE_S) as client:
        cluster.move(0, 2)
        write(client, (("HSET", n, "n", n, "text", text) for n in range(count)))
        create(client, "i SCHEMA n NUMERIC SORTABLE")
        for offset, size in ((count - 2, 2), (0, count)):
            reply = client("FT.SEARCH", "i", "*", "SORTBY", "n", "LIMIT", offset, size)
            assert numbers(reply[2::2]) == list(range(offset, count))
        page, cursor = client("FT.AGGREGATE", "i", "*", "LOAD", "*", "WITHCURSOR", "COUNT", 500)
        found = numbers(page[1:])
        while cursor:
            page, cursor = client("FT.CURSOR", "READ", "i", cursor)
            found += numbers(page[1:])
        assert sorted(found) == list(range(count))


def longest_writes_s(directory, *, is_indexed):
    """Move 100,000 texts. Return how long a write to another key has waited at most, by its prefix."""
    rng, longest_s = random.Random(0), Counter()
    words = [rng.randbytes(4).hex() for _ in range(5000)]

    def increment(prefix, writer):
        began = time.monotonic()
        writer("INCR", f"{prefix}:count")
        longest_s[prefix] = max(longest_s[prefix], time.monotonic() - began)

    with GroupedCluster(directory, (1, 1)) as cluster, cluster.members[1].client(PATIENCE_S) as client:
        source, target = cluster
        cluster.move(0, 2, "PREFIX", "target:")
        write(client, (("HSET", f"doc:{n}", "text", " ".join(rng.choices(words, k=20))) for n in range(100_000)))
        if is_indexed:
            create(client, "docs PREFIX 1 doc: SCHEMA text TEXT")
        with repeating([(source, partial(increment, "source")), (target, partial(increment, "target"))], 0.005):
            cluster.move(0, 2, "PREFIX", "doc:")
            if is_indexed:
                assert client("FT.SEARCH", "docs", "*", "LIMIT", 0, 0, "TIMEOUT", 0) == [100_000]
    return longest_s


@pytest.mark.timed
def test_moving_indexed_keys_does_not_delay_other_writes(tmp_path):
    plain, indexed = [], []
    for run in range(3):
        plain.append(longest_writes_s(tmp_path / f"plain-{run}", is_indexed=False))
        indexed.append(longest_writes_s(tmp_path / f"indexed-{run}", is_indexed=True))
    print(f"longest writes in seconds: {plain} without an index, {indexed} with one")
    for shard in ("source", "target"):
        assert 0 < median(each[shard] for each in indexed) <= median(each[shard] for each in plain) + 0.1
