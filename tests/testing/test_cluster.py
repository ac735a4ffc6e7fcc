"""The cluster for users' tests. `tests/examples/test_user_projects.py` uses it through the pytest fixture."""

import tempfile
import threading

import pytest

import raftkv
from examples.bloom import add, bloom, exists
from examples.counter import Counter
from raftkv.errors import ConfigError, MemberFailed, NoLeaderFound, OutcomeUnknown, ServerStopped
from raftkv.testing import EmbeddedCluster
from tests.server.test_embed_asyncio import Fragile

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def nothing_is_left(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    yield
    assert list(tmp_path.iterdir()) == []
    assert "raftkv-member" not in [thread.name for thread in threading.enumerate()]


@pytest.mark.long
def test_an_extension_survives_a_failover_and_a_full_restart():
    with EmbeddedCluster(extensions=[bloom], settings={"client.requirepass": "secret"}) as cluster:
        assert cluster.client.invoke(add, b"seen", b"a")
        first = cluster.leader()
        cluster.kill(first)
        assert cluster.client.invoke(add, b"seen", b"b")
        assert cluster.leader() != first
        for member in (1, 2, 3):
            cluster.kill(member)
        with pytest.raises(NoLeaderFound, match="only 0 of 3"):
            cluster.leader()
        for member in (1, 2, 3):
            cluster.start(member)
        cluster.leader()
        assert [cluster.client.invoke(exists, b"seen", item) for item in (b"a", b"b", b"c")] == [True, True, False]
        with pytest.raises(ValueError, match="no member 4"):
            cluster.kill(4)
    with pytest.raises(ServerStopped):
        cluster.start(1)


@pytest.mark.internal_errors("MemoryError")
def test_a_failed_member_fails_the_test():
    with (
        pytest.raises(MemberFailed),
        EmbeddedCluster(Fragile, size=1, settings={"supervision.restart": "never"}) as cluster,
        raftkv.connect_sync(cluster.addresses) as client,
        pytest.raises(OutcomeUnknown),
    ):
        client.invoke(Fragile.fail)


def test_wrong_arguments():
    with pytest.raises(TypeError, match="its own machine"):
        EmbeddedCluster(Counter())
    with pytest.raises(ConfigError, match="nonsense"), EmbeddedCluster(settings={"raft.nonsense": 1}):
        pass
