"""The rules of follower commit that concern one member of the core. tests/simulation/ has those of whole clusters."""

import pytest

from raftkv.raft.membership import Membership
from raftkv.raft.messages import Append, AppendReply, HeartbeatReply
from tests.raft.alone import Alone, entries


def leading(*, is_ready: bool = True, **arguments: int) -> Alone:
    """Return a leader whose followers have its first two entries. Member 2 has waiting clients."""
    member = Alone([1], **arguments)
    member.time_passes(member.node.no_vote_before_ms - member.node.now_ms)
    term = member.becomes_leader()
    for peer in member.node.peers:
        member.receives(peer, AppendReply(term, True, 1, 2 if is_ready else 1, 0, 0))
    member.node.on_asked(2)
    return member


def announced(member: Alone, index: int | None = None) -> list[tuple[int, int]]:
    """Want this entry, or a new one, to be announced. Return the announcements, as (member, index)."""
    member.sent()
    member.node.announcements.wanted = index or member.node.propose(b"write")
    member.time_passes(1)
    member.time_passes(1)
    return [(peer, message.synced) for peer, message in member.sent(Append) if message.synced]


def test_a_follower_with_waiting_clients_gets_one_announcement() -> None:
    member = leading()
    assert announced(member) == [(2, 3)]
    assert (member.node.log.commit, member.node.commit_bound) == (2, 3)
    assert announced(member, 3) == []


@pytest.mark.parametrize("arguments", [{"count": 4}, {"count": 5}, {"min_majority": 3}])
def test_two_members_must_be_a_quorum(arguments: dict[str, int]) -> None:
    assert announced(leading(**arguments)) == []


def test_a_leader_with_leases_announces_nothing() -> None:
    assert announced(leading(lease_drift_percent_max=10)) == []


def test_an_entry_of_an_earlier_term_is_not_announced() -> None:
    assert announced(leading(is_ready=False), 1) == []


def test_an_entry_that_was_not_sent_is_not_announced() -> None:
    member = leading(inflight_appends_max=1)
    assert announced(member) == [(2, 3)]
    assert announced(member) == []


def test_nothing_is_announced_while_the_membership_is_uncommitted() -> None:
    member = leading()
    before = member.node.membership
    member.node.propose_membership(Membership(before.voters, learners=(4,), addresses={**before.addresses, 4: "d:1"}))
    assert announced(member) == []


def test_the_leader_takes_over_only_announced_entries() -> None:
    member = leading()
    announced(member)
    member.node.propose(b"write")
    member.receives(2, HeartbeatReply(member.node.term, 0, 4))
    assert member.node.log.commit == 3


def announcement(term: int, synced: int) -> Append:
    return Append(term, 1, 1, 1, [], only_tells_commit=True, announced=synced, synced=synced)


def test_a_follower_commits_up_to_the_announced_index() -> None:
    member = Alone([1, 2, 2, 2])
    assert member.receives(2, announcement(2, 3)) == []
    assert member.node.log.commit == 3


def test_a_follower_commits_no_entry_of_an_earlier_term() -> None:
    """It may differ from the leader's, or be overwritten (paper, figure 8)."""
    member = Alone([1, 1], term=2)
    member.receives(2, announcement(2, 3))
    assert member.node.log.commit == 1


def test_a_follower_that_has_lost_its_data_commits_nothing_by_itself() -> None:
    member = Alone()
    member.receives(2, Append(2, 0, 0, 1, entries(1, 1, 2), announced=3))
    member.receives(2, announcement(2, 3))
    assert member.node.log.commit == 1


def test_an_announcement_ends_with_its_term() -> None:
    member = Alone([1], term=2)
    member.receives(2, announcement(2, 2))
    member.receives(3, Append(3, 1, 1, 1, entries(2, 3)))
    assert (member.node.log.synced, member.node.log.commit) == (2, 1)
