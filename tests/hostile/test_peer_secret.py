"""The members of a running cluster get a secret one after the other, and lose it again."""

from pathlib import Path

import pytest

from raftkv.datadir import secret
from raftkv.datadir.secret import Secret
from raftkv.runtime.clock import new_secret
from raftkv.storage.files import Files
from tests.integration.caller import Caller
from tests.integration.cluster import Cluster

pytestmark = [pytest.mark.processes, pytest.mark.long]

TRUST = ("--peer-trust-network", "yes")


def restart_each(cluster: Cluster, *argv: str) -> None:
    """Restart one member after the other, while the cluster serves clients."""
    for member in cluster:
        other = next(other for other in cluster if other is not member)
        assert member.terminate() == 0
        with other.client() as client:
            client("INCR", "steps")
        member.start(*argv)
        cluster.wait_equal()


def test_a_running_cluster_changes_to_a_secret_and_back(tmp_path: Path) -> None:
    file = str(tmp_path / "secret")
    secret.make(Files(), file, new_secret)
    known = ("--peer-secret-file", file)
    with Cluster(tmp_path, 3, *TRUST) as cluster:
        cluster.wait_leader()
        for argv in [(*known, *TRUST), (*known, "--peer-trust-network", "no"), (*known, *TRUST), TRUST]:
            restart_each(cluster, *argv)
            with Caller(cluster.members[2]) as caller:
                is_let_in = caller.prove(77, known=Secret(b"wrong")) is not None
                assert is_let_in is ("yes" in argv)
        with cluster.wait_leader().client() as client:
            assert client("GET", "steps") == b"12"
