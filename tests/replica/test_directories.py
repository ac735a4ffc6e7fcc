"""When the leader replaces the token of a directory. Member N begins with token N0, and member 1 leads."""

import pytest

from raftkv.commands.replies import OK


def use_token(cluster, member: int, token: int) -> None:
    """Let the others take `member` for a process with this directory."""
    for peer in cluster.replicas.keys() - {member}:
        cluster.replicas[peer].node.on_token(member, token)
        cluster.relink(member, peer)


def hang_disk(cluster, member: int, monkeypatch) -> None:
    """The member answers heartbeats, but stores nothing."""
    deliver = cluster.deliver

    def without_entries(sender, sends):
        deliver(sender, [(to, each) for to, each in sends if to != member or not getattr(each, "entries", None)])

    monkeypatch.setattr(cluster, "deliver", without_entries)


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster(voters=3)
    for member, replica in cluster.replicas.items():
        replica.node.on_token(member, 10 * member)
        use_token(cluster, member, 10 * member)
    cluster.advance(500)
    assert cluster.replicas[1].node.membership.tokens == {1: 10, 2: 20, 3: 30}
    return cluster


def test_a_new_directory_is_listed_after_one_probe(cluster):
    node = cluster.replicas[1].node
    last = node.log.last_index
    use_token(cluster, 2, 21)
    cluster.advance(500)
    assert (node.membership.tokens[2], node.membership_index, node.uncounted) == (21, last + 2, set())


def test_a_volume_that_returns_counts_while_another_disk_hangs(cluster, monkeypatch):
    hang_disk(cluster, 3, monkeypatch)
    client = cluster.connect()
    for count in (1, 2):  # the volume has committed the first probe, which must not serve the second time
        use_token(cluster, 2, 21)
        cluster.advance(300)
        assert cluster.replicas[1].status().uncounted == (2,)
        use_token(cluster, 2, 20)
        client.send([b"INCR", b"n"])
        assert client.wait() == count


def test_no_change_makes_the_quorum_depend_on_a_directory_that_is_not_listed(cluster, monkeypatch):
    client = cluster.connect()
    with monkeypatch.context() as patch:
        hang_disk(cluster, 3, patch)
        use_token(cluster, 2, 21)
        client.send([b"RAFT.NODE", b"DEMOTE", b"3"])
        cluster.advance(50)
    assert client.wait() == OK
    assert cluster.replicas[1].node.membership.tokens[2] == 21
