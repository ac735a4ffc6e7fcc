"""Commands of a newer machine version. The leader refuses them until every member has this version. A member with an
older version that starts later stops."""

from collections.abc import Iterator
from random import Random

import pytest

from raftkv.commands.command import Command, Kind
from raftkv.commands.replies import OK, Error, Reply
from raftkv.errors import MachineTooOld
from raftkv.machine.register import RegisterMachine
from raftkv.raft.membership import Membership
from raftkv.replica.replica import Replica
from raftkv.replica.settings import GroupSettings
from raftkv.replica.system.machine_record import record_in
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS
from raftkv.storage.memory import MemoryLogStore, MemorySnapshotStore
from tests.support.cluster import Client, Cluster


class Newer(RegisterMachine):
    """A register machine whose version 2 has added CLEAR and SIZE."""

    version = 2

    def __init__(self) -> None:
        super().__init__()
        for name, kind, handler in (("clear", Kind.WRITE, _clear), ("size", Kind.READ, _size)):
            spec = Command(name=name, arity=1, kind=kind, handler=handler, version=2)
            self.commands = {**self.commands, name.encode(): spec, name.upper().encode(): spec}


def _clear(machine: Newer, argv: list[bytes]) -> Reply:
    machine.value = None
    return OK


def _size(machine: Newer, argv: list[bytes]) -> Reply:
    return len(machine.value or b"")


@pytest.fixture
def three() -> Iterator[Cluster]:
    """The leader has the newer machine. The other members tell their versions when links open."""
    cluster = Cluster(voters=3, version=1, machine_class=f"{__name__}:Newer")
    yield cluster
    cluster.close()


def say(three: Cluster, peer: int, version: int) -> None:
    three.announce_version(peer, version)
    three.advance(IDLE_TICK_INTERVAL_MS)


def refused(client: Client, line: str) -> str:
    reply = client.ask(line)
    assert isinstance(reply, Error), reply
    return reply.text


def test_a_newer_command_is_refused_alone_until_every_member_has_it(three: Cluster) -> None:
    client = three.connect()
    say(three, 2, 2)
    wanted = (
        "ERR unknown command for now: 'clear' needs version 2 of the machine 'register' on every member, and member 3"
    )
    assert refused(client, "CLEAR").startswith(wanted)
    assert "'size' needs version 2" in refused(client, "size")
    replies = client.pipeline("SET abc", "CLEAR", "GET")
    assert (replies[0], replies[2]) == (OK, b"abc")
    assert replies[1].text.startswith(wanted)
    session = client.ask("RAFT.SESSION OPEN")
    assert "'clear' needs version 2" in refused(client, f"RAFT.ONCE {session} 1 CLEAR")
    say(three, 3, 2)
    assert client.ask("SIZE") == 3
    assert client.ask(f"RAFT.ONCE {session} 1 CLEAR") == OK
    assert client.ask("GET") is None
    assert {replica.system_machine.version for replica in three.replicas.values()} == {2}


def test_a_follower_that_answers_reads_itself_refuses_newer_commands() -> None:
    three = Cluster(voters=3, version=1, at=2, machine_class=f"{__name__}:Newer")
    client = three.connect()
    assert client.ask("SET abc") == OK
    assert "'size' needs version 2 of the machine 'register'" in refused(client, "SIZE")
    assert client.ask("GET") == b"abc"
    assert three.replicas[2].follower_reads.answered == 2
    for peer in (2, 3):
        say(three, peer, 2)
    assert client.ask("SIZE") == 3
    three.close()


def test_a_leader_with_older_software_gets_no_newer_commands() -> None:
    """It would let them into the log, because it takes them for wrong commands. Only the newer members would execute
    them."""
    three = Cluster(voters=3, version=1, at=2, machine_class=f"{__name__}:Newer")
    leader = three.replicas[1]
    leader.machine.commands, leader.admission.versions._newest = RegisterMachine().commands, 1
    leader.admission.follow_system_state()
    client = three.connect()
    replies = client.pipeline("CLEAR", "SET abc", "CLEAR", "GET", "CLEAR")
    assert (replies[1], replies[3]) == (OK, b"abc")
    for reply in replies[::2]:
        assert "'clear' needs version 2 of the machine 'register' on every member, and member 1 has ver" in reply.text
    assert "'clear' needs version 2" in refused(client, "CLEAR")
    three.advance(100)
    assert [replica.machine.value for replica in three.replicas.values()] == [b"abc"] * 3  # type: ignore[attr-defined]
    three.close()


def test_a_member_that_was_never_heard_counts_as_older(three: Cluster) -> None:
    client = three.connect()
    say(three, 2, 2)
    three.kill(3)
    del three.replicas[1].admission.versions.known[3]
    assert "member 3 has not been heard since this leader started" in refused(client, "CLEAR")


def test_the_check_costs_nothing_when_all_members_have_the_version(three: Cluster) -> None:
    admission = three.replicas[1].admission
    assert admission.concerns([])
    say(three, 2, 2)
    say(three, 3, 2)
    assert not admission.concerns([])


def test_raft_status_shows_the_versions(three: Cluster) -> None:
    client = three.connect(resp3=True)
    say(three, 2, 2)
    status = client.ask("RAFT.STATUS")
    assert (status[b"machine_version"], status[b"machine_version_effective"]) == (2, 1)
    assert [peer[b"machine_version"] for peer in status[b"peers"]] == [2, 1]


def test_a_member_with_older_software_stops_and_says_what_to_do(
    three: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    say(three, 2, 2)
    monkeypatch.setattr(three.replicas[3].machine, "version", 1, raising=False)
    with pytest.raises(MachineTooOld, match="start this member with the newer software"):
        say(three, 3, 2)


def test_learners_in_the_first_membership_count() -> None:
    """Once, only voters counted until the membership changed. An older learner would then have received a command that
    it does not know, and stopped."""
    replica = Replica(
        1,
        Membership((1,), learners=(2,)),
        machine=Newer(),
        store=MemoryLogStore(),
        snapshots=MemorySnapshotStore(),
        settings=GroupSettings(),
        random=Random(1),
        now_ms=0,
    )
    config = replica.machine_config
    assert record_in(config.command(is_new=False)).version == 1, "an unknown version counts as the oldest"
    assert record_in(config.command(is_new=True)).version == 2, "but a new cluster does not wait for it"
    replica.on_link_up(2, 1)
    assert record_in(config.command(is_new=True)).version == 1
    replica.on_link_up(2, 2)
    replica.on_message(2, config._own)
    assert record_in(config.command(is_new=False)).version == 2
