"""A user's `StateMachine` with its state in a file, on a real member."""

import pytest

from tests.integration.cluster import Cluster

pytestmark = [pytest.mark.processes]


def one_member(tmp_path, name):
    cluster = Cluster(tmp_path, 1, "--machine", f"tests.support.visits:{name}")
    [member] = cluster
    member.env["VISITS_FILE"] = str(tmp_path / "visits")
    return cluster, member


def call(cluster, *words):
    with cluster.wait_leader().client() as client:
        return client(*words)


def test_an_init_that_keeps_data_stops_the_start(tmp_path):
    cluster, member = one_member(tmp_path, "KeepsFile")
    with cluster:
        call(cluster, "VISIT", "a")
        member.kill()
        member.start()
        assert member.wait_exit(60) != 0
        assert "let init() begin with an empty state" in member.log_text()
        (tmp_path / "visits").unlink()
        member.start()
        assert call(cluster, "COUNT", "a") == 1


@pytest.mark.long
def test_an_init_that_empties_its_file_starts_again(tmp_path):
    cluster, member = one_member(tmp_path, "EmptiesFile")
    with cluster:
        call(cluster, "VISIT", "a")
        member.kill()
        member.start()
        assert call(cluster, "COUNT", "a") == 1
