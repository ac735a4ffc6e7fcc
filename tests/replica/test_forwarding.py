"""Writes that a follower has forwarded. tests/simulation has the failovers."""

from collections.abc import Callable

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.refusals import OUT_OF_MEMORY
from raftkv.commands.replies import OK, Error, Reply
from raftkv.machine.interface import Context
from raftkv.redis.machine import RedisMachine
from raftkv.replica.part_ticks import BUSY_INTERVAL_MS
from raftkv.replica.request import INTERNAL, Request
from raftkv.wire.peer import Forward, ForwardRefused, ForwardReply
from tests.replica.alone import Catch
from tests.support.cluster import Client, Cluster


@pytest.fixture
def three(make_cluster: Callable[..., Cluster]) -> Cluster:
    return make_cluster(voters=3, at=2)


@pytest.fixture
def client(three: Cluster) -> Client:
    client = three.connect()
    client.ask("SET a 0")
    return client


def test_the_follower_has_the_replies_when_it_applies_the_entry(three: Cluster, client: Client) -> None:
    asked, answered = three.noted(1, Forward), three.noted(2, ForwardReply)
    assert client.pipeline("INCR a", "GET a", "INCR a") == [1, b"1", 2]
    assert ([len(each.commands) for each in asked], answered) == ([3], [])


def test_commands_that_the_leader_refuses_get_their_errors_in_their_place(three: Cluster, client: Client) -> None:
    """The entry names the reason once. Otherwise it could be larger than the commands, and no longer fit into a
    frame."""
    three.replicas[1].admission.memory_is_full = True
    before = three.replicas[1].node.log.last_index
    lines = ["DEL a", *["SET a 1"] * 500, "DEL a", "SET a 1"]
    full = Error(OUT_OF_MEMORY.text)
    assert client.pipeline(*lines) == [1, *[full] * 500, 0, full]
    [entry] = three.replicas[1].node.log.slice(before + 1, before + 1, 1, 1)
    assert len(entry.data) < 501 * len("SET a 1")
    three.replicas[1].admission.memory_is_full = False
    assert client.ask("SET a 1") == OK


def test_a_machine_may_leave_out_replies_that_nobody_wants(
    three: Cluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    def handle_write(self: RedisMachine, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        replies = original(self, context, commands)
        return replies if context.wants_replies else []

    original = RedisMachine.handle_write
    monkeypatch.setattr(RedisMachine, "handle_write", handle_write)
    three.replicas[1].admission.memory_is_full = True
    assert client.pipeline("DEL a", "SET a 1") == [1, Error(OUT_OF_MEMORY.text)]


def test_if_all_commands_are_refused_the_leader_says_so(three: Cluster, client: Client) -> None:
    three.replicas[1].admission.memory_is_full = True
    before = three.replicas[1].node.log.last_index
    assert client.pipeline("SET a 1", "SET a 2") == [Error(OUT_OF_MEMORY.text)] * 2
    assert three.replicas[1].node.log.last_index == before


def test_a_new_leader_keeps_the_writes_of_a_member_with_version_0_2_0(three: Cluster) -> None:
    """Such a member follows no leader sync, and would not send them again."""
    leader, answered = three.replicas[3], three.noted(2, ForwardReply)
    leader.trigger_election()
    while not leader.leads:
        three.step()
    leader.on_message(2, Forward(1, int(Kind.WRITE), False, [[b"SET", b"a", b"1"]], {}))
    three.run()
    assert [each.replies for each in answered] == [[b"+OK\r\n"]]


def test_a_follower_says_when_its_clients_wait_for_entries(three: Cluster, client: Client) -> None:
    """The driver then applies committed entries at once, and not after the next disk write."""
    assert not three.replicas[2].answers_writes
    three.cut_off.add(1)
    client.send([b"INCR", b"a"])
    assert [replica.answers_writes for replica in three.replicas.values()] == [True, True, False]


@pytest.mark.parametrize(("kind", "command"), [(Kind.READ, [b"GET", b"a"]), (Kind.ADMIN, [b"RAFT.TRANSFER_LEADER"])])
@pytest.mark.parametrize("new_leader", [None, 3])
def test_a_deposed_leader_gets_commands_again_only_once_per_tick(three, kind, command, new_leader):
    asked = []
    follower = three.replicas[2]

    def refuse(sender, message):
        if isinstance(message, Forward):
            asked.append(message.commands)
            assert len(asked) < 100
            follower.on_message(1, ForwardRefused(message.request_id, new_leader))

    three.replicas[1].on_message = refuse
    follower.submit(Request(kind, [command], {}, 1, Catch(), INTERNAL, system=True))
    three.run()
    three.advance(3 * BUSY_INTERVAL_MS)
    assert asked == [[command]] * 4


def test_a_read_that_the_current_leader_refuses_is_sent_again_at_once(three):
    leader, asked = three.replicas[1], three.noted(1, Forward)
    three.replicas[2].submit(Request(Kind.READ, [[b"GET", b"a"]], {}, 1, Catch(), INTERNAL, system=True))
    three.turn(2)
    leader.retries.reconsider()
    three.turn(1)
    three.turn(2)
    assert len(asked) == 2
