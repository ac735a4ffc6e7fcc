"""What a trial of data format 12 finds and leaves behind, and when the leader runs one."""

import logging
import threading
import uuid
from typing import Annotated

import msgspec
import pytest

import raftkv
from raftkv.machine.determinism.trial import Trials, is_in_trial
from tests.own_code import determinism
from tests.support.previous_format import previous_format


class Door(raftkv.Machine):
    opened: int = 0
    guests: raftkv.Map[str, str]

    @raftkv.write
    def open(self) -> int:
        self.opened += 1
        return self.opened

    @raftkv.write
    def enter(self, name: str) -> None:
        self.guests[name] = str(uuid.uuid4()) if self.opened % 2 else "waits"

    @raftkv.write
    def repeat(self, times: Annotated[int, msgspec.Meta(le=3)]) -> None:
        if times > 3:
            raise KeyboardInterrupt  # it ends the test, also in a trial

    @raftkv.read
    def guest(self, name: str) -> str | None:
        return self.guests.get(name)


def is_refusal(reply):
    return "'enter' is refused, and nothing was changed" in str(reply)


@pytest.fixture
def doors(make_cluster):
    with previous_format():
        return make_cluster(voters=3, machine=f"{__name__}:Door")


@pytest.mark.parametrize("member", [1, 2])
def test_a_write_is_tried_after_those_before_it_in_its_entry(doors, member):
    client = doors.connect(at=member)
    replies = client.pipeline("enter a", "open", "enter b", "open", "enter c", "guest b", "guest c")
    assert list(map(is_refusal, replies[:5])) == [False, False, True, False, False]
    assert (replies[3], replies[5:]) == (2, [None, b"waits"])
    doors.advance(100)
    assert len({replica.machine.state_hash() for replica in doors.replicas.values()}) == 1


@previous_format()
def test_a_write_is_tried_after_the_entries_in_flight(make_cluster):
    doors = make_cluster(voters=3, machine=f"{__name__}:Door", raft_proposals_inflight_max="4")
    first, second = doors.connect(), doors.connect()
    doors.cut_off_only({2, 3})
    first.send([b"open"])
    assert is_refusal(second.ask("enter a"))
    assert doors.replicas[1].machine.opened == 0


def test_a_transaction_is_refused_as_a_whole(doors):
    client = doors.connect()
    assert is_refusal(client.pipeline("multi", "open", "enter a", "exec")[-1])
    assert client.ask("open") == 1


def test_a_repeat_in_a_session_gets_its_first_reply(doors):
    client = doors.connect()
    session = client.ask("RAFT.SESSION OPEN")
    assert client.ask(f"RAFT.ONCE {session} 1 enter a") == raftkv.OK
    client.ask("open")
    assert client.ask(f"RAFT.ONCE {session} 1 enter a") == raftkv.OK
    assert is_refusal(client.ask(f"RAFT.ONCE {session} 2 enter b"))


def test_a_command_that_violates_a_constraint_is_not_tried(doors):
    assert "times must be" in str(doors.connect().ask("repeat 4"))


def test_the_write_that_an_effect_returns_is_tried(doors):
    doors.connect().ask("open")
    doors.replicas[1].effects.results.add("1.1", [b"enter", b"a"], (outcomes := []).append)
    doors.advance(100)
    assert list(map(is_refusal, outcomes)) == [True]
    assert "finalize the upgrade" in outcomes[0].text


def test_a_refusal_is_logged_once(doors, caplog):
    client = doors.connect()
    client.pipeline("open", "enter a", "enter b")
    assert list(map(is_refusal, caplog.messages)) == [True]


@previous_format()
def test_a_write_logs_only_its_real_execution(make_cluster, caplog):
    make_cluster(machine=f"{determinism.__name__}:Logs").connect().ask("logs a")
    assert caplog.messages == ["storing a"]


def test_other_threads_log_during_a_trial(caplog):
    class Waits(raftkv.Machine):
        @raftkv.write
        def pause(self) -> None:
            if is_in_trial.get():
                thread = threading.Thread(target=logging.getLogger("other").warning, args=("heard",))
                thread.start()
                thread.join()

    trials = Trials(Waits())
    trials.mistake_in(trials.writes[b"pause"], [b"pause"], lambda: raftkv.Context(index=1, term=1, time_ms=5, seed=1))
    assert set(caplog.messages) == {"heard"}


def test_an_exception_that_would_stop_a_member_leaves_nothing_of_a_trial():
    class Deep(Door):
        @raftkv.write
        def dive(self) -> None:
            self.guests["a"] = "dives"
            raise RecursionError

    trials = Trials(machine := Deep())
    context = raftkv.Context(index=1, term=1, time_ms=5, seed=1)
    assert trials.mistake_in(trials.writes[b"dive"], [b"dive"], lambda: context) is None
    assert (dict(machine.guests), machine.time_ms) == ({}, 0)
