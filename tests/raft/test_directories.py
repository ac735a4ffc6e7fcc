"""Only the directory that the membership lists counts. Member N begins with token N0, and member 1 leads."""

import msgspec
import pytest

from raftkv.raft import directories
from raftkv.raft.directories import is_retired, list_tokens
from raftkv.raft.membership import Membership, decode_membership
from raftkv.raft.state import Role
from tests.raft.harness import Cluster, Disk


class Members(Cluster):
    def __init__(self, count=3):
        super().__init__(count)
        self.founders = self[1].membership
        self.tokens = {number: 10 * number for number in self.members}
        for number in self.members:
            self.link(number)
        self.elect(1)
        self.list_tokens()

    def link(self, number):
        self[number].on_token(number, self.tokens[number])
        for peer in (node.id for node in self.up() if node.id != number):
            self[number].on_token(peer, self.tokens[peer])
            self[peer].on_token(number, self.tokens[number])
            self.reset_link(number, peer)

    def start(self, number, token, disk=None):
        """Start another process of this member, by default with an empty directory. Returns the former disk."""
        self.crash(number)
        member = self.members[number]
        former, member.disk, self.tokens[number] = member.disk, disk or Disk(self.founders), token
        self.restart(number)
        self.link(number)
        return former

    def list_tokens(self, leader=1, linked=None):
        self.turn(leader, lambda node: list_tokens(node, node.peers if linked is None else linked))
        self.run(100)


def test_the_leader_lists_the_linked_members_once():
    cluster = Members()
    last = cluster[1].log.last_index
    cluster.list_tokens()
    assert cluster[1].log.last_index == last
    assert all(node.membership.tokens == {1: 10, 2: 20, 3: 30} for node in cluster.up())


def test_a_wiped_member_counts_when_the_others_have_committed_its_token():
    cluster = Members()
    cluster.start(2, 21)
    cluster.slow_disk(3)
    cluster.list_tokens()
    assert (cluster[1].membership.tokens[2], cluster[1].membership_is_committed) == (21, False)
    assert cluster[2].log.last_index == 0
    cluster.slow_disk(3, False)
    cluster.run(100)
    cluster.isolate(3)
    index = cluster.propose(1, b"x")
    cluster.stabilize()
    assert cluster[1].log.commit == index
    assert is_retired(cluster[1], 20)


def test_a_wiped_member_does_not_help_a_deposed_leader():
    cluster = Members()
    cluster.isolate(1)
    cluster.trigger_election(3)
    cluster.stabilize()
    assert cluster.leaders() == [1, 3]
    cluster.partition([1, 2])
    cluster.start(2, 21)
    round_number, index = cluster.begin_read_round(1), cluster.propose(1, b"x")
    cluster.list_tokens()
    assert cluster[1].confirmed_round < round_number
    assert cluster[1].log.commit < index
    assert not cluster[1].is_confirmed_by(2, cluster[1].term)


def test_liveness_heartbeats_of_a_wiped_member_keep_no_leader():
    cluster = Members()
    cluster.start(2, 21)
    cluster.isolate(1)
    for _ in range(40):
        cluster.run(50)
        cluster[1].on_liveness(2, 0, cluster[1].now_ms, leads=False)
    assert cluster[1].role is not Role.LEADER


def test_the_old_directory_elects_no_leader_without_an_acknowledged_write():
    cluster = Members()
    old = cluster.start(2, 21)
    cluster.list_tokens()
    cluster.isolate(3)
    cluster.propose(1, b"acknowledged")
    cluster.stabilize()
    cluster.crash(1)
    cluster.heal()
    cluster.start(2, 20, old)
    cluster.run(5000)
    assert cluster.leaders() == []


def test_a_process_that_knows_of_its_replacement_does_not_campaign():
    cluster = Members()
    cluster[1].on_token(2, 21)
    cluster.list_tokens()
    assert cluster[2].membership.tokens[2] == 21
    assert not cluster[2].may_campaign


def test_a_volume_that_was_only_unmounted_counts_again_if_it_could_not_be_replaced():
    cluster = Members()
    cluster.crash(3)
    old = cluster.start(2, 21)
    cluster.list_tokens(linked=[2])
    cluster.start(2, 20, old)
    index = cluster.propose(1, b"x")
    cluster.run(100)
    assert cluster[1].log.commit == index


def test_the_new_directory_counts_after_a_restart_of_all():
    cluster = Members()
    cluster.start(2, 21)
    cluster.list_tokens()
    cluster.crash(1)
    for number in (2, 3):
        cluster.restart(number)
        cluster.link(number)
    cluster.elect(3)


def test_a_member_that_has_missed_the_replacement_follows_the_new_directory():
    cluster = Members(5)
    cluster.isolate(5)
    cluster.start(2, 21)
    cluster.list_tokens()
    cluster.partition([2, 3, 5])
    cluster.forget_leaders()
    cluster.elect(2)
    cluster.run(100)
    assert not cluster[5].uncounted


def test_tokens_outlast_changes_and_leave_with_their_members(monkeypatch):
    monkeypatch.setattr(directories, "RETIRED_MAX", 2)
    cluster = Members()
    for token in (21, 22, 23):
        cluster.start(2, token)
        cluster.list_tokens()
    cluster.change(1, Membership((1, 2)))
    cluster.run(100)
    assert (cluster[2].membership.tokens, cluster[2].membership.retired) == ({1: 10, 2: 23}, (21, 22))


def test_the_only_voter_leads_with_any_token():
    cluster = Members()
    cluster.change(1, Membership((1,)))
    cluster.run(100)
    cluster.start(1, 11, cluster.members[1].disk)
    cluster.elect(1)
    cluster.list_tokens()
    assert cluster[1].membership.tokens == {1: 11}


@pytest.mark.parametrize(("tokens", "fields"), [({}, 6), ({1: 10}, 8)])
def test_a_membership_without_tokens_has_the_bytes_of_the_previous_release(tokens, fields):
    membership = Membership((1,), tokens=tokens)
    assert len(msgspec.msgpack.decode(membership.encode())) == fields
    assert decode_membership(membership.encode()) == membership
