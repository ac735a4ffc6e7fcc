"""FT.INFO shows the progress of a new index, but never a part of an index that clients have seen whole."""

import pytest

from raftkv.commands.replies import OK
from raftkv.redis.extensions.views.keeper import ViewKeeper
from raftkv.redis.extensions.views.live import LiveView
from tests.support.moving import SPREAD
from tests.support.replies import says
from tests.support.search import index_info

pytestmark = pytest.mark.slow

DOCUMENTS = 20


@pytest.fixture
def builds(monkeypatch):
    """A build gets nowhere while the returned list has an item."""
    stalled, catch_up, work = [], LiveView.catch_up, ViewKeeper.work

    def stalling(view, has_time):
        if view.is_filled or not stalled:
            catch_up(view, has_time)

    monkeypatch.setattr(LiveView, "catch_up", stalling)
    monkeypatch.setattr(ViewKeeper, "work", lambda keeper: work(keeper) and not stalled)
    return stalled


def filled(make_cluster, shards=1):
    cluster = make_cluster(client_query_timeout_ms="300")
    if shards == 2:
        cluster.add_group(2, [4])
        cluster.open(4)
        assert cluster.connect().ask(SPREAD) == OK
    cluster.connect().pipeline(*(f"HSET d:{number} n 1" for number in range(DOCUMENTS)))
    cluster.advance(1500, 100)
    return cluster


@pytest.mark.parametrize("shards", [1, 2])
def test_a_new_index_shows_its_progress(make_cluster, builds, shards):
    client = filled(make_cluster, shards).connect()
    builds.append(True)
    assert client.ask("FT.CREATE i SCHEMA n NUMERIC") == OK
    assert index_info(client, "i", "num_docs", "indexing") == [0, 1]


@pytest.mark.parametrize("event", ["restart", "restart of another shard", "SWAPDB"])
def test_a_rebuild_is_waited_for(make_cluster, builds, event):
    cluster = filled(make_cluster, 2 if event == "restart of another shard" else 1)
    assert cluster.connect().ask("FT.CREATE i SCHEMA n NUMERIC") == OK
    cluster.advance(1500, 100)
    builds.append(True)
    if event == "SWAPDB":
        assert cluster.connect().ask("SWAPDB 0 1") == OK
    else:
        member = 1 if event == "restart" else 4
        cluster.restart(member)
        cluster.open(member)
        cluster.advance(1500, 100)
    client = cluster.connect(at=1, db=int(event == "SWAPDB"))
    assert says(client.ask("FT.INFO i"), "LOADING")
    builds.clear()
    assert index_info(client, "i", "num_docs", "indexing") == [DOCUMENTS, 0]
