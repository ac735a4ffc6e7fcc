"""A follower answers linearizable reads itself, and never with an old value."""

from collections.abc import Callable
from typing import Any

import pytest

from raftkv.commands.failures import NO_QUORUM
from raftkv.commands.replies import OK, Error
from raftkv.raft.messages import RaftMessage
from raftkv.raft.reads import ROUND_PATIENCE_MS
from raftkv.replica.part_ticks import BUSY_INTERVAL_MS
from raftkv.wire.peer import Forward, ForwardRefused, ForwardReply
from tests.support.cluster import Client, Cluster


@pytest.fixture
def three(make_cluster: Callable[..., Cluster]) -> Cluster:
    """Three members. The first one leads, and the clients are connected to the second one."""
    return make_cluster(voters=3, at=2)


@pytest.fixture
def client(three: Cluster) -> Client:
    return three.connect()


def forwarded(three: Cluster) -> list[Forward]:
    """Return a list that collects the requests which the second member sends to the leader from now on."""
    return three.noted(1, Forward)


def test_a_follower_asks_the_leader_only_for_the_read_index(three: Cluster, client: Client) -> None:
    assert client.ask("SET a 1") == OK
    seen = forwarded(three)
    assert client.pipeline("GET a", "STRLEN a") == [b"1", 1]
    assert [message.commands for message in seen] == [[]]
    assert three.replicas[2].follower_reads.answered == 1


def test_one_question_to_the_leader_serves_many_clients(three: Cluster) -> None:
    clients = [three.connect() for _ in range(10)]
    for each in clients:
        each.post([b"GET", b"a"])
    seen = forwarded(three)
    three.run()
    assert [each.receive() for each in clients] == [None] * 10
    assert len(seen) == 1


def test_a_pipeline_with_a_write_goes_to_the_leader(three: Cluster, client: Client) -> None:
    seen = forwarded(three)
    assert client.pipeline("INCR a", "GET a") == [1, b"1"]
    assert [len(message.commands) for message in seen] == [2]


def test_a_read_waits_until_the_follower_has_applied_earlier_writes(three: Cluster, client: Client) -> None:
    leader = three.connect(at=1)
    behind = three.replicas[2].node.on_message
    held: list[tuple[int, RaftMessage]] = []
    client.ask("SET a old")
    three.replicas[2].node.on_message = lambda sender, message: held.append((sender, message))  # type: ignore[method-assign]
    assert leader.ask("SET a new") == OK
    client.send([b"GET", b"a"])
    assert client.is_silent
    three.replicas[2].node.on_message = behind  # type: ignore[method-assign]
    for sender, message in held:
        three.replicas[2].on_message(sender, message)
    three.advance(100)
    assert client.receive() == b"new"


def test_without_a_leader_reads_get_an_error_after_a_while(three: Cluster, client: Client) -> None:
    three.cut_off = {1, 3}
    client.send([b"GET", b"a"])
    for replica in (three.replicas[2],):
        for peer in (1, 3):
            replica.on_link_down(peer)
    three.advance(10_000, step_ms=50)
    assert client.receive() == Error(NO_QUORUM.text)


def test_a_follower_that_becomes_leader_answers_its_waiting_reads(three: Cluster, client: Client) -> None:
    client.ask("SET a 1")
    three.cut_off = {1}
    client.send([b"GET", b"a"])
    three.replicas[2].on_link_down(1)
    three.replicas[2].trigger_election()
    three.run()
    assert three.replicas[2].node.leader_id == 2
    three.advance(100)
    assert client.receive() == b"1"


def test_a_silent_leader_holds_up_no_read_once_there_is_a_new_one(three: Cluster, client: Client) -> None:
    """A process that was stopped by SIGSTOP, or a paused virtual machine, sends nothing, but its links stay open."""
    client.ask("SET a 1")
    three.cut_off = {1}
    other = three.connect()
    client.send([b"GET", b"a"])
    other.send([b"GET", b"a"])
    three.replicas[3].trigger_election()
    three.advance(100)
    assert three.replicas[2].node.leader_id == 3
    assert client.receive() == other.receive() == b"1"


def test_a_deposed_leader_is_asked_again_only_once_per_tick(three: Cluster, client: Client) -> None:
    """The follower has not heard of the election, so it knows no other leader."""
    client.ask("SET a 1")
    asked: list[Forward] = []

    def refuse(sender: int, message: Any) -> None:
        if isinstance(message, Forward):
            asked.append(message)
            assert len(asked) < 100
            three.replicas[sender].on_message(1, ForwardRefused(message.request_id, None))

    three.replicas[1].on_message = refuse  # type: ignore[method-assign]
    client.send([b"GET", b"a"])
    three.advance(3 * BUSY_INTERVAL_MS)
    assert len(asked) == 4
    del three.replicas[1].on_message
    three.advance(BUSY_INTERVAL_MS)
    assert client.receive() == b"1"


def test_a_late_answer_of_the_former_leader_is_ignored(three: Cluster, client: Client) -> None:
    client.ask("SET a 1")
    [question] = late_questions(three, client)
    three.cut_off = {1}
    three.replicas[3].trigger_election()
    three.advance(100)
    assert client.receive() == b"1"
    behind = three.replicas[2].applied
    client.send([b"GET", b"a"])
    three.replicas[2].on_message(1, ForwardReply(question.request_id, [b"%d" % (behind + 1000)]))
    three.advance(100)
    assert client.receive() == b"1"


def test_a_late_answer_holds_up_no_later_read(three: Cluster, client: Client) -> None:
    client.ask("SET a 1")
    late_questions(three, client)
    other = three.connect()
    other.send([b"GET", b"a"])
    assert other.is_silent
    three.advance(ROUND_PATIENCE_MS)
    assert other.receive() == b"1"


def late_questions(three: Cluster, client: Client) -> list[Forward]:
    """Send a read, and return the questions that reach the leader. The leader does not answer them."""
    seen: list[Forward] = []
    on_message = three.replicas[1].on_message
    three.replicas[1].on_message = lambda sender, message: seen.append(message)  # type: ignore[method-assign,arg-type]
    client.send([b"GET", b"a"])
    three.replicas[1].on_message = on_message  # type: ignore[method-assign]
    return [message for message in seen if isinstance(message, Forward)]


def test_an_expired_key_is_not_returned(three: Cluster, client: Client) -> None:
    client.pipeline("SET a 1", "PEXPIRE a 100")
    three.advance(101)
    assert client.ask("GET a") is None


@pytest.mark.parametrize("readonly", [True, False])
def test_with_redirects_a_follower_answers_only_readonly_clients(
    make_cluster: Callable[..., Cluster], readonly: bool
) -> None:
    three = make_cluster(voters=3, at=2, client_routing="redirect")
    client, seen = three.connect(), forwarded(three)
    if readonly:
        assert client.ask("READONLY") == OK
        assert client.ask("GET a") is None
    else:
        assert client.ask("GET a") == Error("MOVED 15495 127.0.0.1:7001")
    assert [message.commands for message in seen] == ([[]] if readonly else [])


def test_info_shows_the_number_of_follower_reads(client: Client) -> None:
    client.ask("GET a")
    shown: Any = client.ask("INFO raft")
    assert b"raft_follower_reads:1\r\n" in shown
