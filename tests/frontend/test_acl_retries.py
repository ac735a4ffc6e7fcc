"""A command that is in flight during an ACL change, and returns unexecuted, needs the new permissions."""

from contextlib import contextmanager

import pytest

from raftkv.commands.failures import RIGHTS_CHANGED
from raftkv.commands.replies import OK, Error
from raftkv.raft.messages import Append, AppendReply
from raftkv.redis.engine import database
from raftkv.wire.peer import Forward, ForwardReply, GroupOutcome
from tests.frontend.test_acl import connect_again, logged_in

pytestmark = pytest.mark.parametrize("is_revoked", [True, False], ids=["revoked", "another user changes"])

REFUSED = Error(RIGHTS_CHANGED.text)
RULES = "~a ~b +@all"


def acl_change(is_revoked):
    return f"ACL SETUSER {'app' if is_revoked else 'other'} resetkeys ~a".encode().split()


@contextmanager
def withheld(cluster, is_withheld):
    """Yield a list that gets these messages instead of their receivers, as arguments for `Cluster.deliver`."""
    deliver, kept = cluster.deliver, []

    def deliver_others(sender, sends):
        for peer, message in sends:
            if is_withheld(peer, message):
                kept.append((sender, [(peer, message)]))
            else:
                deliver(sender, [(peer, message)])

    cluster.deliver = deliver_others
    yield kept
    cluster.deliver = deliver


def replace_leader(cluster):
    cluster.cut_off = {1}
    cluster.replicas[2].trigger_election()
    cluster.advance(50)
    assert cluster.replicas[2].leads


@pytest.fixture(params=["own shard", "another shard"])
def forwarding(request, make_cluster):
    """A cluster, and a client of member 3 whose replies come from a leader."""
    cluster = make_cluster(
        voters=3, raft_request_timeout_ms="500", raft_no_leader_wait_ms="500", raft_stall_ms_max="1000"
    )
    if request.param == "another shard":
        cluster.add_group(2, [4])
        assert cluster.connect().ask("RAFT.GROUP MOVE 1 2") == OK
    client = logged_in(cluster, RULES, at=3)
    assert client.pipeline("SELECT 1", "SET b 1") == [OK, OK]
    cluster.replicas[3].replica_context.doubts_state = request.param == "own shard"
    return cluster, client


def test_a_write_whose_entry_a_new_leader_has_replaced(make_cluster, is_revoked):
    cluster = make_cluster(voters=3, raft_proposals_inflight_max="2")
    client, admin = logged_in(cluster, RULES), cluster.connect()
    with withheld(cluster, lambda _, message: isinstance(message, AppendReply)):
        admin.send(acl_change(is_revoked))
    cluster.cut_off = {1}
    client.send(b"SET b 1".split())
    assert cluster.replicas[1].node.log.last_index == cluster.replicas[2].node.log.last_index + 1
    replace_leader(cluster)
    connect_again(cluster, 1)
    assert admin.wait() == OK
    assert (client.wait(), admin.ask("GET b")) == ((REFUSED, None) if is_revoked else (OK, b"1"))


def test_the_other_clients_of_a_batch_are_served(make_cluster, is_revoked):
    cluster = make_cluster(voters=3, raft_proposals_inflight_max="2")
    clients, admin = [logged_in(cluster, RULES) for _ in range(3)], cluster.connect()
    for client in clients:
        client.ask("GET a")  # its next command can join a batch
    with withheld(cluster, lambda _, message: isinstance(message, AppendReply)):
        admin.send(acl_change(is_revoked))
    cluster.cut_off = {1}
    for client, key in zip(clients, (b"a", b"b", b"a"), strict=True):
        client.post([b"INCR", key])
    cluster.run()
    replace_leader(cluster)
    connect_again(cluster, 1)
    assert admin.wait() == OK
    first, second, third = (client.wait() for client in clients)
    assert {first, third} == {1, 2}
    assert (second, admin.ask("GET b")) == ((REFUSED, None) if is_revoked else (1, b"1"))


def test_a_script_that_a_deposed_leader_has_run_as_a_read(make_cluster, is_revoked):
    cluster = make_cluster(voters=3)
    client, admin = logged_in(cluster, RULES), cluster.connect(at=2)
    script = b"EVAL return(redis.call('get',KEYS[1])) 1 b".split()
    assert client.call(*script) is None
    replace_leader(cluster)
    log = cluster.replicas[1].node.log
    client.send(script)
    assert log.last_index == log.commit
    assert admin.call(*acl_change(is_revoked)) == admin.ask("SET b secret") == OK
    with withheld(cluster, lambda _, message: isinstance(message, ForwardReply)) as replies:
        connect_again(cluster, 1)
        cluster.advance(200)
    for reply in replies:
        cluster.deliver(*reply)
    assert client.wait() == (REFUSED if is_revoked else b"secret")


@pytest.mark.parametrize("forwarding", ["another shard"], indirect=True)
def test_a_forwarded_read_that_has_timed_out(forwarding, is_revoked):
    """Within a shard, it fails instead."""
    cluster, client = forwarding
    admin = cluster.connect(db=1)
    with withheld(cluster, lambda _, message: isinstance(message, Forward) and message.commands) as forwards:
        client.send(b"GET b".split())
    assert forwards
    assert admin.call(*acl_change(is_revoked)) == admin.ask("SET b secret") == OK
    assert client.wait() == (REFUSED if is_revoked else b"secret")


def test_an_old_write_gets_time_to_wait_for_a_new_change(forwarding, is_revoked):
    cluster, client = forwarding
    with withheld(cluster, lambda _, message: isinstance(message, Forward) and message.commands) as forwards:
        client.send(b"INCR b".split())
    cluster.advance(300)
    with withheld(cluster, lambda peer, message: peer == 3 and isinstance(message, Append)) as entries:
        cluster.connect().send(acl_change(is_revoked))
        cluster.advance(100)
        cluster.deliver(*forwards[0])
        cluster.advance(200)
    for entry in entries:
        cluster.deliver(*entry)
    assert client.wait() == (REFUSED if is_revoked else 2)
    assert not client.connection.closed


def test_the_deferred_rest_of_a_pipeline(forwarding, is_revoked, monkeypatch):
    monkeypatch.setattr(database, "ENTRY_COST_MAX", 1000)
    cluster, client = forwarding
    admin = cluster.connect(db=1)
    script = [b"EVAL", b"for i = 1, ARGV[1] do end return redis.call('incr', KEYS[1])", b"1", b"b"]
    assert client.call(*script, b"1") == 2
    with withheld(
        cluster, lambda peer, message: peer == 3 and isinstance(message, ForwardReply | GroupOutcome)
    ) as late:
        client.send([*script, b"2000"], [*script, b"1"])
        assert admin.call(*acl_change(is_revoked)) == OK
    assert admin.ask("GET b") == b"3"
    for message in late:
        cluster.deliver(*message)
    assert [client.wait(), client.wait()] == [3, REFUSED if is_revoked else 4]
