"""Changes of the membership and of the leader, requested at any member of a cluster of three without sockets."""

from collections.abc import Iterator, Sequence

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.failures import CHANGE_UNKNOWN, LEADERSHIP_LOST, REMOVED
from raftkv.commands.replies import OK, Error, Reply
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.raft.membership import Membership
from raftkv.raft.messages import HeartbeatReply
from raftkv.redis.machine import RedisMachine
from raftkv.replica.parts.members import BAD_ADDRESS, BAD_ID
from raftkv.replica.replica import Replica
from raftkv.replica.request import INTERNAL, Request
from raftkv.replica.system.commands import SYNTAX
from tests.replica.alone import Alone, Catch
from tests.support.cluster import Cluster
from tests.support.current import current


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    cluster = Cluster(voters=3)
    yield cluster
    cluster.close()


class Asker(Catch):
    """Also accepts an encoded reply, which a follower gets from the leader."""

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        assert replies == [b"+OK\r\n"]
        self.on_replies([OK], 0, 1)


def ask(cluster: Cluster, line: str, at: int = 1) -> Asker:
    responder = Asker()
    cluster.replicas[at].submit(Request(Kind.ADMIN, [line.encode().split()], IN_DATABASE_0, 10, responder, INTERNAL))
    cluster.run()
    return responder


def outcome(cluster: Cluster, line: str, at: int = 1, within_ms: int = 3000) -> Reply:
    responder = ask(cluster, line, at)
    for _ in range(0, within_ms, 50):
        if responder.replies is not None:
            break
        cluster.advance(50)
    assert responder.replies is not None, "no answer"
    [reply] = responder.replies
    return reply


def membership(cluster: Cluster, at: int = 1) -> Membership:
    node = cluster.replicas[at].node
    assert node.membership_is_committed
    return node.membership


def leader_of(cluster: Cluster) -> Replica:
    [leader] = [replica for replica in cluster.replicas.values() if replica.node.leads_and_is_ready]
    return leader


# ---- each command


def test_a_member_is_removed_and_its_number_never_comes_back(cluster: Cluster) -> None:
    assert outcome(cluster, "RAFT.NODE REMOVE 3") == OK
    assert membership(cluster).voters == (1, 2)
    assert membership(cluster).removed == (3,)
    for line in ("ADD 3 127.0.0.1:8003", "DEMOTE 3", "PROMOTE 3"):  # DEMOTE comes from --rebuild
        again = outcome(cluster, f"RAFT.NODE {line}")
        assert isinstance(again, Error)
        assert "never used again" in again.text


def test_the_status_does_not_show_a_removed_member(cluster: Cluster) -> None:
    """Even while the leader still tries to tell the member that it was removed."""
    cluster.cut_off.add(3)
    assert outcome(cluster, "RAFT.NODE REMOVE 3") == OK
    assert leader_of(cluster).status().peers.keys() == {2}


def test_a_voter_becomes_a_learner_and_a_voter_again(cluster: Cluster) -> None:
    assert outcome(cluster, "RAFT.NODE DEMOTE 3") == OK
    assert (membership(cluster).voters, membership(cluster).learners) == ((1, 2), (3,))
    assert outcome(cluster, "raft.node promote 3") == OK
    assert (membership(cluster).voters, membership(cluster).learners) == ((1, 2, 3), ())


def test_an_address_is_changed_by_adding_again(cluster: Cluster) -> None:
    assert outcome(cluster, "RAFT.NODE ADD 3 127.0.0.1:9003") == OK
    assert membership(cluster).voters == (1, 2, 3)
    assert membership(cluster).addresses[3] == "127.0.0.1:9003"


@pytest.mark.parametrize("holder", [1, 2])
def test_a_member_does_not_get_the_address_of_another_one_that_is_alive(cluster: Cluster, holder: int) -> None:
    """Nobody would ever answer as member 4 there, and a member that has once been added keeps its number for ever."""
    reply = outcome(cluster, f"RAFT.NODE ADD 4 127.0.0.1:800{holder}")
    assert reply == Error(f"ERR 127.0.0.1:800{holder} is the address of member {holder}, which is alive")
    assert 4 not in membership(cluster).members


def test_a_member_can_take_the_address_of_one_that_is_gone(cluster: Cluster) -> None:
    cluster.cut_off = {3, 4}
    assert outcome(cluster, "RAFT.NODE ADD 4 127.0.0.1:8003 LEARNER") == OK


def test_a_new_member_is_a_learner_until_it_has_caught_up() -> None:
    """Nobody starts member 4 in this test, so it never catches up. The request for a learner is answered at once, the
    request for a voter waits."""
    member = Alone(RedisMachine())

    def add(*more: bytes) -> Catch:
        return member.send(Kind.ADMIN, [b"RAFT.NODE", b"ADD", b"4", b"127.0.0.1:8004", *more])

    assert add(b"LEARNER").replies == [OK]
    as_voter = add()
    member.advance(29_000)
    assert as_voter.replies is None
    node = member.replica.node
    assert (node.membership.voters, node.membership.learners, node.membership.joining) == ((1,), (4,), (4,))
    assert member.send(Kind.ADMIN, [b"RAFT.NODE", b"REMOVE", b"4"]).replies == [OK]
    member.advance(10)
    [error] = current(as_voter.replies)
    assert "never used again" in error.text, "the request can never succeed now, so it gets its answer"


@pytest.mark.parametrize("at", [1, 2])
def test_leadership_goes_to_the_named_member(cluster: Cluster, at: int) -> None:
    assert outcome(cluster, "RAFT.TRANSFER_LEADER 3", at) == OK
    assert leader_of(cluster).node.id == 3
    assert outcome(cluster, "RAFT.TRANSFER_LEADER 3", at) == OK, "a request for the present leader succeeds"


def test_leadership_goes_to_any_member_that_has_the_log(cluster: Cluster) -> None:
    cluster.advance(50)
    assert outcome(cluster, "RAFT.TRANSFER_LEADER") == OK
    assert leader_of(cluster).node.id != 1


def test_a_follower_carries_the_request_to_the_leader(cluster: Cluster) -> None:
    assert outcome(cluster, "RAFT.NODE REMOVE 3", at=2) == OK
    assert membership(cluster).voters == (1, 2)


# ---- repeated and impossible requests


@pytest.mark.long
@pytest.mark.parametrize(
    "line",
    ["RAFT.NODE REMOVE 3", "RAFT.NODE DEMOTE 3", "RAFT.NODE PROMOTE 2", "RAFT.NODE ADD 2 127.0.0.1:8002"],
)
def test_a_repeated_request_changes_nothing(cluster: Cluster, line: str) -> None:
    assert outcome(cluster, line) == OK
    index = cluster.replicas[1].node.membership_index
    assert outcome(cluster, line) == OK
    assert cluster.replicas[1].node.membership_index == index


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("RAFT.NODE", SYNTAX),
        ("RAFT.NODE REMOVE", SYNTAX),
        ("RAFT.NODE REMOVE 3 4", SYNTAX),
        ("RAFT.NODE FIRE 3", SYNTAX),
        ("RAFT.NODE ADD 4", SYNTAX),
        ("RAFT.NODE ADD 4 127.0.0.1:1 VOTER", SYNTAX),
        ("RAFT.NODE ADD 4 127.0.0.1", BAD_ADDRESS),
        ("RAFT.NODE ADD x 127.0.0.1:1", BAD_ID),
        ("RAFT.NODE REMOVE 0", BAD_ID),
        ("RAFT.NODE REMOVE 2147483648", BAD_ID),
        ("RAFT.TRANSFER_LEADER x", BAD_ID),
    ],
)
def test_malformed_requests_are_refused_at_once(cluster: Cluster, line: str, error: Error) -> None:
    assert ask(cluster, line).replies == [error]


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("RAFT.NODE REMOVE 9", "there is no member 9"),
        ("RAFT.NODE DEMOTE 9", "there is no member 9"),
        ("RAFT.NODE PROMOTE 9", "there is no learner 9"),
        ("RAFT.TRANSFER_LEADER 9", "leadership cannot go to member 9"),
    ],
)
def test_impossible_changes_are_refused(cluster: Cluster, line: str, why: str) -> None:
    reply = outcome(cluster, line)
    assert isinstance(reply, Error)
    assert why in reply.text


@pytest.mark.parametrize("action", [b"REMOVE", b"DEMOTE"])
def test_the_only_voter_cannot_be_removed(action: bytes) -> None:
    [reply] = Alone(RedisMachine()).send(Kind.ADMIN, [b"RAFT.NODE", action, b"1"]).replies or []
    assert isinstance(reply, Error)
    assert "the only voter" in reply.text


# ---- several requests at a time, and lost leaders


@pytest.mark.parametrize("action", ["REMOVE", "DEMOTE"])
def test_a_member_without_which_the_cluster_would_stop_stays(cluster: Cluster, action: str) -> None:
    """Members 1 and 2 would have to agree on the change, and member 2 is away. So the cluster would serve nobody until
    member 2 is back."""
    cluster.cut_off = {2}
    cluster.advance(1000)
    reply = outcome(cluster, f"RAFT.NODE {action} 3")
    assert isinstance(reply, Error)
    assert "Start member 2 first" in reply.text
    assert membership(cluster).voters == (1, 2, 3)
    assert outcome(cluster, f"RAFT.NODE {action} 2") == OK, "the lost member can go"
    assert outcome(cluster, f"RAFT.NODE {action} 3") == OK, "and then the other one"


def test_a_new_leader_first_finds_out_who_answers(cluster: Cluster) -> None:
    cluster.cut_off = {1}
    while not any(cluster.replicas[each].node.leads_and_is_ready for each in (2, 3)):
        cluster.advance(10)
    leader = next(each for each in (2, 3) if cluster.replicas[each].node.leads_and_is_ready)
    reply = outcome(cluster, f"RAFT.NODE REMOVE {5 - leader}", at=leader)
    assert isinstance(reply, Error)
    assert "Start member 1 first" in reply.text


def test_requests_that_arrive_together_are_executed_one_by_one(cluster: Cluster) -> None:
    responders = [ask(cluster, line) for line in ("RAFT.NODE DEMOTE 3", "RAFT.NODE ADD 2 127.0.0.1:9002")]
    promoted, moved = Catch(), Catch()
    for responder, line in ((promoted, b"RAFT.NODE PROMOTE 3"), (moved, b"RAFT.NODE ADD 3 127.0.0.1:9003")):
        cluster.replicas[1].submit(Request(Kind.ADMIN, [line.split()], IN_DATABASE_0, 10, responder, INTERNAL))
    cluster.advance(2000)
    assert [responder.replies for responder in (*responders, promoted, moved)] == [[OK]] * 4
    assert membership(cluster).voters == (1, 2, 3)
    assert list(membership(cluster).addresses.values()) == ["127.0.0.1:8001", "127.0.0.1:9002", "127.0.0.1:9003"]


def test_opposite_requests_do_not_undo_each_other_for_ever(cluster: Cluster) -> None:
    """Member 4 never starts. So PROMOTE cannot succeed, but DEMOTE can."""
    cluster.cut_off = {4}
    assert outcome(cluster, "RAFT.NODE ADD 4 127.0.0.1:8004 LEARNER") == OK
    waiting = ask(cluster, "RAFT.NODE PROMOTE 4")
    assert outcome(cluster, "RAFT.NODE DEMOTE 4") == OK
    last = cluster.replicas[1].node.log.last_index
    cluster.advance(1000)
    assert cluster.replicas[1].node.log.last_index <= last + 1
    assert membership(cluster).joining == (4,)
    assert waiting.replies is None


@pytest.mark.long
def test_the_wait_for_a_member_that_never_starts_has_a_time_limit(cluster: Cluster) -> None:
    cluster.cut_off = {4}
    reply = outcome(cluster, "RAFT.NODE ADD 4 127.0.0.1:8004", within_ms=40_000)
    assert isinstance(reply, Error)
    assert reply.text.startswith("TIMEOUT Member 4 is a learner, but was not heard for 30 s")
    assert membership(cluster).joining == (4,)
    assert cluster.now_ms >= 30_000
    again = outcome(cluster, "RAFT.NODE ADD 4 127.0.0.1:8004", within_ms=40_000)
    assert again == reply, "the time limit also holds if member 4 is a learner already"
    assert outcome(cluster, "RAFT.NODE REMOVE 4") == OK


def test_clients_of_a_removed_member_get_an_error_at_once(cluster: Cluster) -> None:
    assert outcome(cluster, "RAFT.NODE REMOVE 1") == OK
    assert cluster.replicas[1].node.is_removed
    for kind, line in ((Kind.WRITE, b"SET a 1"), (Kind.READ, b"GET a")):
        responder = Catch()
        cluster.replicas[1].submit(Request(kind, [line.split()], IN_DATABASE_0, 10, responder, INTERNAL))
        cluster.run()
        assert responder.replies == [REMOVED]


def new_voter() -> tuple[Alone, Catch]:
    """Return a leader that waits for member 4, and the responder of the request. The test plays member 4, which has an
    empty log."""
    member = Alone(RedisMachine())
    member.replica.on_link_up(4)
    return member, member.send(Kind.ADMIN, [b"RAFT.NODE", b"ADD", b"4", b"127.0.0.1:8004"])


def test_the_wait_for_a_member_without_progress_has_a_time_limit() -> None:
    """For example, a full disk stops the member, although it still answers."""
    member, responder = new_voter()
    for _ in range(30):
        assert responder.replies is None
        member.replica.on_message(4, HeartbeatReply(member.replica.node.term, 0))
        member.advance(1000)
    [error] = current(responder.replies)
    assert error.text.startswith("TIMEOUT Member 4 is a learner, but came no further for 30 s: see its log")


@pytest.mark.slow
def test_receiving_a_long_snapshot_counts_as_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    """The member's log does not grow until the snapshot is complete."""
    member, responder = new_voter()
    arrived = 0
    monkeypatch.setattr(member.replica.members, "_snapshot_offset", lambda _member: arrived)
    for _ in range(10):
        member.advance(20_000)
        arrived += 1
    assert responder.replies is None
    member.advance(10)
    member.advance(30_000)
    assert responder.replies is not None


def test_a_leader_can_remove_itself(cluster: Cluster) -> None:
    assert outcome(cluster, "RAFT.NODE REMOVE 1") == OK
    cluster.advance(2000)
    assert leader_of(cluster).node.id in (2, 3)
    assert leader_of(cluster).node.membership.voters == (2, 3)


@pytest.mark.slow
def test_a_change_whose_leader_is_lost_may_still_be_completed(cluster: Cluster) -> None:
    cluster.cut_off.add(1)
    responder = ask(cluster, "RAFT.NODE REMOVE 3")
    assert responder.replies is None
    cluster.advance(3000)
    assert current(responder.replies) == [CHANGE_UNKNOWN]
    cluster.cut_off.clear()
    cluster.advance(2000)
    assert leader_of(cluster).node.membership.voters == (1, 2, 3), (
        "the change was only in the old leader's log, and the new leader has overwritten it"
    )


@pytest.mark.long
def test_a_follower_waits_for_a_slow_change_as_long_as_the_leader_does(cluster: Cluster) -> None:
    cluster.cut_off = {4}
    client = cluster.connect(at=2)
    client.send(b"RAFT.NODE ADD 4 127.0.0.1:8004".split())
    cluster.advance(25_000, step_ms=50)
    assert client.is_silent
    cluster.advance(6000, step_ms=50)
    assert client.receive().text.startswith("TIMEOUT Member 4 is a learner")


@pytest.mark.long
@pytest.mark.parametrize("lost", [{1}, {1, 3}], ids=["another leader", "no leader"])
@pytest.mark.parametrize("link_breaks", [False, True])
def test_a_follower_does_not_deny_a_change_whose_leader_is_lost(
    cluster: Cluster, lost: set[int], link_breaks: bool
) -> None:
    cluster.cut_off = {4}
    responder = ask(cluster, "RAFT.NODE ADD 4 127.0.0.1:8004", at=2)
    cluster.cut_off |= lost
    if link_breaks:
        cluster.replicas[2].on_link_down(1)
    cluster.advance(12_000, step_ms=50)
    assert responder.replies == [CHANGE_UNKNOWN]
    assert 4 in cluster.replicas[2].node.membership.learners


@pytest.mark.slow
def test_a_request_that_has_not_begun_is_reported_as_not_done(cluster: Cluster) -> None:
    """The first request cannot finish, and the second one waits for it."""
    cluster.cut_off.add(1)
    ask(cluster, "RAFT.NODE REMOVE 3")
    second = ask(cluster, "RAFT.NODE DEMOTE 2")
    cluster.advance(8000)
    assert second.replies == [LEADERSHIP_LOST]


def test_leadership_does_not_go_to_a_member_that_is_down(cluster: Cluster) -> None:
    cluster.cut_off.add(3)
    client = ask(cluster, "RAFT.TRANSFER_LEADER 3")
    write = Catch()
    cluster.replicas[1].submit(Request(Kind.WRITE, [[b"SET", b"a", b"1"]], IN_DATABASE_0, 10, write, INTERNAL))
    cluster.run()
    assert write.replies is None, "the leader proposes nothing during a transfer"
    cluster.advance(3000)
    [error] = current(client.replies)
    assert "not handed over in time; member 1 leads" in error.text
    assert current(write.replies) == [OK]
    assert leader_of(cluster).node.id == 1


def test_an_overdue_key_does_not_stop_a_new_leader_that_hands_over(cluster: Cluster) -> None:
    """A new leader tells the machine the time at once, by an entry. But during a transfer, no entry may be proposed."""
    replica = cluster.replicas[1]
    replica.submit(Request(Kind.WRITE, [[b"SET", b"a", b"1", b"PX", b"100"]], IN_DATABASE_0, 10, Catch(), INTERNAL))
    cluster.run()
    replica._leads_in_term = 0  # as if it had just been elected
    replica.node.transferring = 2
    replica.on_clock(replica.node.now_ms + 200)
    replica.apply()
    assert not replica._proposer.proposals.waiting


def test_no_change_of_the_members_needs_the_vote_of_one_that_has_never_caught_up(cluster: Cluster) -> None:
    leader = leader_of(cluster)
    cluster.cut_off = {3}
    assert cluster.connect().ask("SET k v") == OK
    leader.health.blank.add(3)
    assert 0 < leader.node.progress[3].match < leader.node.log.commit
    ask(cluster, "RAFT.NODE REMOVE 2")
    assert membership(cluster).voters == (1, 2, 3)
