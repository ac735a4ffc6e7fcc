"""Waiting clients in situations that are set up on purpose: who is served, in which order, and at what cost."""

import msgspec
import pytest

from raftkv.commands.command import Kind
from raftkv.commands.failures import NO_LEADER, OUTCOME_UNKNOWN
from raftkv.machine.batch import Batch
from raftkv.raft.messages import Entry
from raftkv.raft.settings import RaftSettings
from raftkv.replica.events import ClientServed, Event, WaitEnded, WaitLost
from raftkv.replica.settings import SnapshotSettings
from tests.simulation.directing import IMPATIENT, WITHOUT_MEMORY, directed, leader_of, separate
from tests.simulator.member import SimulatedMember


class Waiting:
    """A cluster, and the clients that wait there."""

    def __init__(self, raft: RaftSettings = IMPATIENT, *, snapshots: SnapshotSettings = SnapshotSettings()) -> None:  # noqa: B008
        self.simulation = simulation = directed(3, raft, snapshots=snapshots, waiting_clients=1)
        self.leader_id = leader_of(simulation).id
        self.follower_id = self.leader_id % 3 + 1
        simulation.run_for(300)  # until the newest machine version is in force
        self.members = simulation.members
        self.events: list[Event] = []
        """What has become of the clients, at the members that they are connected to."""

        self._homes: dict[int, SimulatedMember] = {}
        for member in self.members.values():
            member.on_event = self._on_event

    def _on_event(self, member: SimulatedMember, event: Event) -> None:
        if isinstance(event, ClientServed | WaitEnded | WaitLost) and self._homes.get(event.ticket) is member:
            self.events.append(event)

    def wait(self, at: int, ticket: int, line: str) -> None:
        self._homes[ticket] = self.members[at]
        self.members[at].wait(ticket, line.encode().split())
        self.simulation.run_for(20)

    def wait_together(self, at: int, tickets: range) -> None:
        for ticket in tickets:
            self._homes[ticket] = self.members[at]
            self.members[at].wait(ticket, [b"BLPOP", b"q", b"0"])
        self.simulation.run_for(50)

    def write(self, at: int, *lines: str) -> list[object]:
        commands = [line.encode().split() for line in lines]
        done = self.simulation.ask_until_done(self.members[at], Kind.WRITE, commands, 5000)
        self.simulation.run_for(50)
        return done.replies

    @property
    def served(self) -> list[tuple[int, object]]:
        return [(event.ticket, event.reply) for event in self.events if isinstance(event, ClientServed)]

    @property
    def entries(self) -> list[Entry]:
        return self.simulation.observed.committed

    def run_until_events(self, count: int) -> None:
        self.simulation.run_until(lambda: len(self.events) >= count, 20_000, f"{count} events")


@pytest.fixture
def waiting() -> Waiting:
    return Waiting()


def test_an_element_reaches_its_client_with_the_entry_that_adds_it(waiting: Waiting) -> None:
    before = len(waiting.entries)
    waiting.wait(2, 1, "BLPOP q 0")
    waiting.simulation.run_for(2000)
    assert len(waiting.entries) == before, "a waiting client needs no log entry"
    assert waiting.write(3, "RPUSH q job") == [1]
    assert waiting.served == [(1, [b"q", b"job"])]
    assert len(waiting.entries) == before + 1
    assert waiting.write(3, "LLEN q") == [0]


def test_the_client_that_has_waited_longest_is_served_first_at_any_member(waiting: Waiting) -> None:
    for ticket, at in enumerate((3, 1, 2, 3, 1), start=1):
        waiting.wait(at, ticket, "BLPOP q 0")
    for job in range(5):
        waiting.write(job % 3 + 1, f"RPUSH q {job}")
    assert [ticket for ticket, _ in waiting.served] == [1, 2, 3, 4, 5]


def test_the_order_stays_when_the_leader_changes(waiting: Waiting) -> None:
    first, second = waiting.members.keys() - {waiting.leader_id}
    for ticket, at in enumerate((first, second, second, first), start=1):
        waiting.wait(at, ticket, "BLPOP q 0")
    waiting.members[waiting.leader_id].crash()
    waiting.simulation.run_for(1000)
    waiting.write(first, "RPUSH q a b c d")
    assert sorted(waiting.served) == [(ticket, [b"q", job]) for ticket, job in enumerate((b"a", b"b", b"c", b"d"), 1)]


@pytest.mark.slow
def test_a_client_goes_on_waiting_when_the_link_breaks(waiting: Waiting) -> None:
    waiting.wait(waiting.follower_id, 1, "BLPOP q 0")
    waiting.simulation.network.break_link(waiting.leader_id, waiting.follower_id)
    waiting.simulation.run_for(500)
    waiting.write(waiting.leader_id, "RPUSH q a")
    assert waiting.served == [(1, [b"q", b"a"])]


def test_taking_an_existing_element_needs_one_entry(waiting: Waiting) -> None:
    waiting.write(1, "RPUSH q a b")
    before = len(waiting.entries)
    waiting.wait(3, 1, "BLPOP q 0")
    waiting.simulation.run_for(50)
    assert waiting.served == [(1, [b"q", b"a"])]
    assert len(waiting.entries) == before + 1


def test_an_entry_names_only_clients_that_it_may_serve(waiting: Waiting) -> None:
    waiting.wait_together(2, range(1, 41))
    waiting.write(1, "RPUSH q a", "SET other 1", "RPUSH q b c")
    batch = msgspec.msgpack.decode(waiting.entries[-1].data, type=Batch)
    assert [waiter.ticket for waiter in batch.waiters] == [1, 2, 3]


@pytest.mark.long
@pytest.mark.parametrize(
    "lines",
    [
        ["EVAL return(redis.call('rpush','q','x')) 0"],
        ["RPUSH stock x", "RENAME stock q"],
        ["SELECTED x"],
        ["RPUSH stock x", "COPY stock q"],
        ["RPUSH stock x", "SORT stock BY nosort STORE q"],
    ],
    ids=["script", "RENAME", "SWAPDB", "COPY", "SORT"],
)
def test_any_command_that_creates_the_key_serves_the_client(waiting: Waiting, lines: list[str]) -> None:
    waiting.wait(2, 1, "BLPOP q 0")
    if lines == ["SELECTED x"]:
        member = waiting.members[1]
        waiting.simulation.clients.ask(member, Kind.WRITE, [[b"RPUSH", b"q", b"x"]], lambda operation: None, database=1)
        lines = ["SWAPDB 0 1"]
    waiting.write(1, *lines)
    waiting.run_until_events(1)
    assert waiting.served == [(1, [b"q", b"x"])]


def test_more_elements_than_a_command_has_arguments_reach_all_clients(waiting: Waiting) -> None:
    waiting.wait_together(2, range(1, 31))
    waiting.write(1, "RPUSH stock " + " ".join(map(str, range(50))), "RENAME stock q")
    waiting.run_until_events(30)
    assert [ticket for ticket, _ in waiting.served] == list(range(1, 31))
    assert waiting.write(1, "LLEN q") == [20]


def test_an_entry_of_a_stream_reaches_one_client_of_each_group(waiting: Waiting) -> None:
    waiting.write(1, "XGROUP CREATE s first $ MKSTREAM", "XGROUP CREATE s second $")
    for ticket in range(1, 6):
        waiting.wait(2, ticket, f"XREADGROUP GROUP first client{ticket} BLOCK 0 STREAMS s >")
    waiting.wait(3, 6, "XREADGROUP GROUP second client6 BLOCK 0 STREAMS s >")
    before = len(waiting.entries)
    waiting.write(1, "XADD s * field value")
    assert sorted(ticket for ticket, _ in waiting.served) == [1, 6]
    assert len(waiting.entries) == before + 1


def test_serving_one_client_may_serve_another(waiting: Waiting) -> None:
    waiting.wait(2, 1, "BLPOP second 0")
    waiting.wait(3, 2, "BLMOVE first second LEFT RIGHT 0")
    waiting.write(1, "RPUSH first x")
    waiting.run_until_events(2)
    assert sorted(waiting.served) == [(1, [b"second", b"x"]), (2, b"x")]


def test_clients_of_a_silent_member_are_skipped_until_it_is_heard_again(waiting: Waiting) -> None:
    waiting.wait(waiting.follower_id, 1, "BLPOP q 0")
    waiting.wait(waiting.leader_id, 2, "BLPOP q 0")
    waiting.members[waiting.follower_id].pause()
    waiting.simulation.run_for(IMPATIENT.election_timeout_ms_min)
    waiting.write(waiting.leader_id, "RPUSH q a")
    assert waiting.served == [(2, [b"q", b"a"])]
    waiting.write(waiting.leader_id, "RPUSH q b")
    assert len(waiting.served) == 1
    waiting.members[waiting.follower_id].resume()
    waiting.run_until_events(2)
    assert waiting.served[1:] == [(1, [b"q", b"b"])]


def test_a_client_that_stops_waiting_gets_its_reply_when_the_outcome_is_certain(waiting: Waiting) -> None:
    for at in (1, 2):
        waiting.wait(at, at, "BLPOP q 0")
        waiting.members[at].stop_waiting(at)
        waiting.members[at].stop_waiting(at)
        waiting.run_until_events(at)
    assert waiting.events == [WaitEnded(1), WaitEnded(2)]
    waiting.write(1, "RPUSH q a")
    assert len(waiting.events) == 2


@pytest.mark.slow
def test_without_a_leader_nobody_waits_for_ever(waiting: Waiting) -> None:
    simulation, alone = waiting.simulation, waiting.follower_id
    waiting.wait(alone, 1, "BLPOP q 0")
    separate(simulation, {alone})
    simulation.run_for(1000)
    waiting.wait(alone, 2, "BLPOP q 0")
    waiting.run_until_events(2)
    assert waiting.events == [WaitLost(1, OUTCOME_UNKNOWN), WaitEnded(2, NO_LEADER)]


@pytest.mark.slow
def test_after_a_snapshot_it_may_be_unknown_who_was_served() -> None:
    waiting = Waiting(WITHOUT_MEMORY, snapshots=SnapshotSettings(log_entries_max=3))
    lagging = waiting.follower_id
    waiting.wait(lagging, 1, "BLPOP q 0")
    separate(waiting.simulation, {lagging})
    for number in range(15):
        waiting.write(waiting.leader_id, f"SET a {number}")
    for other in waiting.members.keys() - {lagging}:
        waiting.simulation.network.break_link(lagging, other)  # entries on their way are lost
    separate(waiting.simulation, {lagging}, cut=False)
    waiting.run_until_events(1)
    assert waiting.events == [WaitLost(1, OUTCOME_UNKNOWN)]


def test_a_repeated_numbered_command_takes_only_one_element(waiting: Waiting) -> None:
    [session] = waiting.write(1, "RAFT.SESSION OPEN")
    line = f"RAFT.ONCE {session} 1 BLPOP q 0"
    waiting.wait(2, 1, line)
    waiting.wait(3, 2, line)  # the client has lost its connection, and repeats the command elsewhere
    waiting.write(1, "RPUSH q a b")
    waiting.run_until_events(2)
    waiting.wait(1, 3, line)  # the client repeats the command at a third member
    waiting.run_until_events(3)
    assert sorted(waiting.served) == [(ticket, [b"q", b"a"]) for ticket in (1, 2, 3)]
    waiting.wait(1, 4, f"RAFT.ONCE {session} 2 BLPOP q 0")
    waiting.run_until_events(4)
    assert waiting.served[3:] == [(4, [b"q", b"b"])]


def test_a_repeated_command_does_not_wait_behind_others(waiting: Waiting) -> None:
    [session] = waiting.write(1, "RAFT.SESSION OPEN")
    waiting.write(1, "RPUSH q a")
    waiting.wait(2, 1, f"RAFT.ONCE {session} 1 BLPOP q 0")
    waiting.wait(2, 2, "BLPOP q 0")
    waiting.wait(3, 3, f"RAFT.ONCE {session} 1 BLPOP q 0")
    waiting.run_until_events(2)
    assert waiting.served == [(1, [b"q", b"a"]), (3, [b"q", b"a"])]


def test_a_client_whose_session_has_ended_gets_an_error_and_no_element(waiting: Waiting) -> None:
    waiting.write(1, "RPUSH q a")
    waiting.wait(2, 1, "RAFT.ONCE 99 1 BLPOP q 0")
    waiting.run_until_events(1)
    assert "NOSESSION" in str(waiting.served)
    assert waiting.write(1, "LLEN q") == [1]
