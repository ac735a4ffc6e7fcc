"""When a member reports that it listens at another peer address than its membership lists."""

from msgspec.structs import replace

from raftkv.frontend.handlers.raft import _address_mismatch


def test_a_member_that_catches_up_with_a_leader_may_have_an_old_membership(make_cluster):
    frontend = make_cluster(voters=3, peer_host="127.0.0.9", peer_port="8001").frontend
    status = frontend.replica.status()
    membership = replace(status.membership, addresses={member: f"127.0.0.{member}:8001" for member in (1, 2, 3)})
    moved = replace(status, membership=membership)
    mismatch = {b"actual": b"127.0.0.9:8001", b"listed": b"127.0.0.1:8001"}
    assert _address_mismatch(frontend, moved) == mismatch
    assert _address_mismatch(frontend, replace(moved, has_caught_up=False)) is None
    assert _address_mismatch(frontend, replace(moved, has_caught_up=False, leader_id=None)) == mismatch
