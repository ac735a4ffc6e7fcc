"""MEMORY PURGE on a real member."""

import os

import pytest

from raftkv.health.report import read_info
from raftkv.settings import MIB
from tests.integration.cluster import Cluster, wait_until

pytestmark = [pytest.mark.long, pytest.mark.processes]


def test_memory_purge_returns_free_pages(tmp_path) -> None:
    """The last value keeps the top of the heap in use, so that malloc returns nothing by itself."""
    with Cluster(tmp_path, 1) as cluster, cluster.wait_leader().client() as client:

        def size_of(field):
            return int(read_info(client("INFO", "memory").decode())[field])

        for batch in range(60):
            client("MSET", *(each for number in range(1000) for each in (f"{batch}:{number}", os.urandom(2000))))
        client("SELECT", 1)
        client("SET", "last", os.urandom(2000))
        full_bytes = size_of("used_memory_rss")
        client("SELECT", 0)
        client("FLUSHDB")

        def is_purged():
            return client("MEMORY", "PURGE") == b"OK" and size_of("used_memory_rss") < full_bytes - 80 * MIB

        wait_until("the pages of the deleted values are returned", is_purged)
