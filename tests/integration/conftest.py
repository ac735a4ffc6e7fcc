"""Fixtures: clusters of real processes that many tests share, because starting one takes seconds on a busy machine."""

from collections.abc import Iterator

import pytest

from tests.integration.cluster import Cluster, Member
from tests.support.certificates import CertificateAuthority


@pytest.fixture(scope="session")
def shared_members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Tests get them from `cluster`."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def cluster(shared_members: Cluster) -> Cluster:
    """Three members with default settings and without data. One of them leads, and all answer.

    The next file gets the same members. So a test that kills one must start it again, and a test that changes a setting
    must change it back.
    """
    shared_members.wait_linked()
    with shared_members.wait_leader().client() as client:
        for command in ("FLUSHALL", "SCRIPT FLUSH", "FUNCTION FLUSH"):
            client(*command.split())
    # Otherwise a member that restarts would execute the long scripts of earlier files again, for half a minute.
    shared_members.wait_equal()
    for member in shared_members:
        with member.client() as client:
            client("SAVE")
    return shared_members


@pytest.fixture(scope="session")
def ca(tmp_path_factory: pytest.TempPathFactory) -> CertificateAuthority:
    """Signs the certificates of `redirecting` and its clients."""
    return CertificateAuthority(tmp_path_factory.mktemp("ca"))


@pytest.fixture(scope="module")
def redirecting(ca: CertificateAuthority, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Like `cluster`, but the followers redirect clients to the leader, as in Redis Cluster. Clients may use TLS, with
    or without a certificate."""
    flags = {"client_routing": "redirect", **ca.flags("optional", tls_auth_clients="optional")}
    argv = [arg for name, value in flags.items() for arg in (f"--{name.replace('_', '-')}", value)]
    with Cluster(tmp_path_factory.mktemp("redirecting"), 3, *argv) as cluster:
        cluster.wait_leader()
        cluster.wait_linked()
        yield cluster


@pytest.fixture
def leader(cluster: Cluster) -> Member:
    """The leader. All members are connected, even if the previous test has killed and restarted one."""
    cluster.wait_linked()
    return cluster.wait_leader()


@pytest.fixture
def follower(cluster: Cluster, leader: Member) -> Member:
    return next(member for member in cluster if member is not leader)


@pytest.fixture(params=[pytest.param("leader", marks=pytest.mark.long), "follower"])
def member(request: pytest.FixtureRequest) -> Member:
    """The test runs twice: once with the leader, and once with a follower."""
    asked: Member = request.getfixturevalue(request.param)
    return asked
