"""A member frees cursors without any further cursor command."""

import pytest

import raftkv.extensions.search.engine.view  # noqa: F401 (simulated time would outrun the import thread)
from tests.support.leftovers import leftovers

OPEN = "FT.AGGREGATE i * LOAD * WITHCURSOR COUNT"


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster(voters=3)
    cluster.connect().pipeline("FT.CREATE i SCHEMA n NUMERIC", "HSET a n 1", "HSET b n 2")
    return cluster


def has_cursor_after(cluster, ms):
    cluster.advance(ms, 50)
    return "cursor" in leftovers(cluster)


def test_an_idle_cursor_is_freed(cluster, client):
    client.ask(f"{OPEN} 1 MAXIDLE 2500")
    assert has_cursor_after(cluster, 2400)
    assert not has_cursor_after(cluster, 200)


@pytest.mark.parametrize("line", ["FT.DROPINDEX i", "FLUSHALL"])
def test_a_cursor_is_freed_with_its_index(cluster, client, line):
    cluster.connect(at=2).ask(f"{OPEN} 1")
    client.ask(line)
    assert not has_cursor_after(cluster, 1100)
