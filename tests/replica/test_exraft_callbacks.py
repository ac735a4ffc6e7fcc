"""The callbacks of state machines behave as those of ExRaft, and without its defects E10 to E14."""

import hashlib
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from raftkv.commands.command import Command, Kind, command_table
from raftkv.commands.replies import NO_ANSWER, OK, Error, Reply
from raftkv.errors import Fatal, MemberFailed, NonDeterministic
from raftkv.machine.interface import IN_DATABASE_0, Context, Effect, ReadContext, StateMachine
from raftkv.raft.membership import Membership
from raftkv.raft.state import Role
from raftkv.replica.request import INTERNAL, Request
from raftkv.replica.settings import SnapshotSettings
from tests.replica.alone import Alone, Together
from tests.support.current import current


def _answers_by_name() -> None:
    raise AssertionError


def specs(**kinds: Kind) -> dict[bytes, Command]:
    made = [Command(name=name, arity=-1, kind=kind, handler=_answers_by_name) for name, kind in kinds.items()]
    return command_table(made)


class RecordingMachine(StateMachine):
    """Records all calls. Tests replace some of its methods."""

    name = "told"

    def __init__(self) -> None:
        self.asked: list[Any] = []
        self.words: list[bytes] = []
        self.commands = specs(put=Kind.WRITE, last=Kind.READ, odd=Kind.READ, late=Kind.WRITE)

    def init(self) -> None:
        self.asked.append("init")

    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        return [self.write(context, position, argv) for position, argv in enumerate(commands)]

    def write(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        self.asked.append(("write", *argv[1:]))
        self.words += argv[1:]
        return OK

    def handle_read(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        return [self.read(argv) for argv in commands]

    def read(self, argv: list[bytes]) -> Reply:
        return self.words[-1] if self.words else None

    def handle_system_write(self, kind: str, content: Any, context: Context) -> None:
        self.asked.append((kind, content, context.index))

    def transition(self, role: str) -> None:
        self.asked.append(role)

    def state_hash(self) -> bytes:
        return hashlib.sha256(b",".join(self.words)).digest()


# ---- init, transition, handle_system_write


def test_init_is_called_first_and_once() -> None:
    machine = RecordingMachine()
    Alone(machine)
    assert machine.asked[0] == "init"
    assert machine.asked.count("init") == 1


def test_an_exception_in_init_stops_the_member_and_names_the_machine() -> None:
    class Bad(RecordingMachine):
        def init(self) -> None:
            raise OSError("no such device")

    with pytest.raises(MemberFailed, match=r"init of the machine 'told' \(Bad\) raised OSError\('no such device'\)"):
        Alone(Bad())


def test_a_lone_member_is_follower_then_candidate_then_leader() -> None:
    """A lone server in ExRaft is leader from the start. Here it stands for election as any other member does, in its
    first moment."""
    machine = RecordingMachine()
    Alone(machine)
    roles = [asked for asked in machine.asked if asked in ("follower", "candidate", "leader")]
    assert roles == ["follower", "candidate", "leader"]


def test_a_triggered_election_makes_a_leader_candidate_again() -> None:
    machine = RecordingMachine()
    member = Alone(machine)
    machine.asked.clear()
    member.replica.trigger_election()
    member.advance(10)
    assert [asked for asked in machine.asked if isinstance(asked, str)] == ["candidate", "leader"]


def test_a_pre_candidate_still_counts_as_follower() -> None:
    machine = RecordingMachine()
    member = Alone(machine, leads=False)
    member.replica.node.memberships.append(1, Membership((1, 2, 3)))
    member.replica.node._adopt()
    member.advance(100_000)
    assert member.replica.node.role.value == "pre-candidate"
    assert machine.asked == ["init", "follower"]


def test_the_machine_gets_the_membership_at_each_election_in_log_order() -> None:
    machine = RecordingMachine()
    member = Alone(machine)
    member.write(b"PUT", b"a")
    member.replica.trigger_election()
    member.advance(10)
    told = [asked for asked in machine.asked if isinstance(asked, tuple)]
    assert told == [("config", [1], 1), ("write", b"a"), ("config", [1], 4)]


def test_e11_an_uncommitted_change_is_not_reported_after_a_restart() -> None:
    """After a restart, ExRaft treated an uncommitted change as committed, and a committed one as uncommitted."""
    machine = RecordingMachine()
    member = Alone(machine)
    member.replica.trigger_election()
    member.advance(10)
    again = RecordingMachine()
    member.restart(again, leads=False)
    member.replica.apply()
    assert member.replica.node.log.last_index == 3
    assert [asked for asked in again.asked if isinstance(asked, tuple)] == [("config", [1], 1)]
    member.advance(10)
    told = [("config", [1], index) for index in (1, 3, 4)]
    assert [asked for asked in again.asked if isinstance(asked, tuple)] == told


def test_an_exception_in_transition_is_only_reported() -> None:
    class Bad(RecordingMachine):
        def transition(self, role: str) -> None:
            raise KeyError(role)

    member = Alone(Bad())
    assert member.write(b"PUT", b"a") == OK
    assert [what for what, _ in member.reported] == ["transition"] * 3


# ---- is_command


class Picky(RecordingMachine):
    def is_command(self, argv: list[bytes]) -> bool | Error:
        if argv[-1] == b"boom":
            raise ZeroDivisionError
        if argv[-1] == b"full":
            return Error("FULL come back later")
        return argv[-1] != b"no"


def test_a_command_that_the_machine_refuses_is_answered_at_once_and_not_logged() -> None:
    """ExRaft does not answer, and the caller waits in vain."""
    member = Alone(Picky())
    before = member.replica.node.log.last_index
    assert member.write(b"PUT", b"no") == Error("ERR the machine does not take this 'put'; it was not carried out")
    assert member.write(b"PUT", b"full") == Error("FULL come back later")
    assert member.replica.node.log.last_index == before


def test_other_commands_of_the_pipeline_are_executed() -> None:
    machine = Picky()
    member = Alone(machine)
    sent = member.send(Kind.WRITE, [b"PUT", b"a"], [b"PUT", b"no"], [b"LAST"], [b"PUT", b"b"])
    assert sent.replies is not None
    assert [type(reply) for reply in sent.replies] == [type(OK), Error, bytes, type(OK)]
    assert machine.words == [b"a", b"b"]


def test_is_command_is_not_called_for_reads() -> None:
    assert Alone(Picky()).read(b"LAST", b"no") is None


def test_an_exception_in_is_command_refuses_the_command() -> None:
    member = Alone(Picky())
    reply = member.write(b"PUT", b"boom")
    assert reply == Error("ERR internal error of the machine in 'put': ZeroDivisionError; it was not carried out")
    assert [what for what, _ in member.reported] == ["is_command"]
    assert member.write(b"PUT", b"a") == OK


def test_a_machine_without_is_command_needs_no_check() -> None:
    assert not Alone(RecordingMachine()).replica.admission.concerns([])


# ---- handle_write, handle_read


def test_a_restart_gives_the_same_state() -> None:
    first = RecordingMachine()
    member = Alone(first)
    member.write(b"PUT", b"a")
    again = RecordingMachine()
    member.restart(again)
    assert again.state_hash() == first.state_hash()


def test_an_exception_in_a_write_ends_the_incarnation_at_this_entry() -> None:
    class Bad(RecordingMachine):
        def write(self, context: Context, position: int, argv: list[bytes]) -> Reply:
            raise ZeroDivisionError("bad")

    member = Alone(Bad())
    with pytest.raises(ZeroDivisionError):
        member.write(b"PUT", b"a")
    assert member.replica.applied == 3, "the index of the failed entry"


def test_an_exception_in_a_read_costs_only_this_read() -> None:
    class Bad(RecordingMachine):
        def read(self, argv: list[bytes]) -> Reply:
            if argv[0] == b"ODD":
                raise ValueError("odd")
            return super().read(argv)

    member = Alone(Bad())
    member.write(b"PUT", b"a")
    replies = member.send(Kind.READ, [b"LAST"], [b"ODD"], [b"LAST"]).replies
    assert replies == [
        b"a",
        Error("ERR internal error of the machine in 'odd': ValueError; it was not carried out"),
        b"a",
    ]
    assert member.replica.keys.read_dirty([[b"ODD"]], {}, 5) == [replies[1]]
    assert member.write(b"PUT", b"b") == OK


@pytest.mark.parametrize("error", [NonDeterministic("read", "time.time", "context"), MemoryError("read")])
def test_an_exception_that_must_stop_the_member_is_not_caught_in_a_read(error: Exception) -> None:
    """The end of the memory or a forbidden call must not look like a bug in one command."""

    def read(argv: list[bytes]) -> Reply:
        raise error

    machine = RecordingMachine()
    member = Alone(machine)
    machine.read = read  # type: ignore[method-assign]
    with pytest.raises(type(error)):
        member.read(b"LAST")


@pytest.mark.parametrize("method", ["handle_write", "is_command", "transition", "handle_system_write"])
def test_a_forbidden_call_in_any_handler_stops_the_member(method: str) -> None:
    class Strict(RecordingMachine):
        def is_command(self, argv: list[bytes]) -> bool:
            return True

    def forbidden(*_arguments: Any) -> Any:
        raise NonDeterministic(method, "time.time", "context.time_ms")

    machine = Strict()
    member = Alone(machine)
    setattr(machine, method, forbidden)
    if method in ("transition", "handle_system_write"):
        member.replica.trigger_election()
    with pytest.raises(Fatal, match=f"{method} called time.time"):
        member.write(b"PUT", b"a")


# ---- deadlines


class Waiting(RecordingMachine):
    """The last write has set the deadline. It does not move when the time has come."""

    deadline: int | None = None

    def write(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        self.deadline = int(argv[1])
        return OK

    def deadline_ms(self) -> int | None:
        return self.deadline


def test_an_entry_for_a_deadline_that_does_not_move_is_rare() -> None:
    """If `on_time` raises, its deadline stays in the past. Without a limit, the leader filled the log with 90 entries
    per second."""
    member = Alone(Waiting())
    last = member.replica.node.log.last_index + 1
    member.write(b"PUT", b"%d" % member.now_ms)
    for _ in range(50):
        member.advance(10)
        assert member.read(b"LAST") is None, "reads go on"
    assert member.replica.node.log.last_index == last + 1
    for _ in range(250):
        member.advance(10)
    assert member.replica.node.log.last_index <= last + 4
    assert [what for what, _ in member.reported] == ["deadline_ms"], "the fault is reported once"


def test_a_new_deadline_in_the_past_gets_an_entry_at_once(monkeypatch) -> None:
    """That is, with the next tick of a busy member."""
    monkeypatch.setattr("tests.support.driving.Owner.pause_ms", 10)
    member = Alone(Waiting())
    for count in range(1, 5):
        last = member.replica.node.log.last_index
        member.write(b"PUT", b"%d" % (member.now_ms - 100 * count))
        member.advance(10)
        assert member.replica.node.log.last_index == last + 2


def test_a_new_leader_writes_an_entry_for_an_old_deadline() -> None:
    machine = Waiting()
    member = Alone(machine)
    machine.deadline = member.now_ms
    member.advance(10)
    last = member.replica.node.log.last_index
    member.replica.trigger_election()
    member.run()
    assert member.replica.node.log.last_index == last + 2, "the first entry of the term, and one for the deadline"


# ---- reads


def test_a_read_without_an_answer_is_an_error() -> None:
    class Silent(RecordingMachine):
        def read(self, argv: list[bytes]) -> Reply:
            return NO_ANSWER

    assert Alone(Silent()).read(b"LAST") == Error("NOANSWER the machine has no answer to this command")


# ---- effects


class WithEffects(RecordingMachine):
    """PUT causes an effect that a crash may lose. LATE causes a durable one, and its reply waits for the effect."""

    def write(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        durable = argv[0] == b"LATE"
        effect = Effect(name="mail", arguments=tuple(argv[1:]), durable=durable, before_reply=durable)
        context.add_effect(position, effect)
        return super().write(context, position, argv)


def due_ids(member: Alone) -> list[str]:
    return [effect_id for effect_id, _ in names(member)]


def names(member: Alone) -> list[tuple[str, tuple[Any, ...]]]:
    return [(due.id, tuple(due.effect.arguments)) for due in member.replica.effects.take_due()]


def test_an_effect_is_due_after_commit_and_the_reply_does_not_wait() -> None:
    member = Alone(WithEffects())
    assert member.write(b"PUT", b"a") == OK
    [(effect_id, arguments)] = names(member)
    assert (effect_id.partition(".")[0], arguments) == ("3", (b"a",))
    assert names(member) == [], "each effect is handed out once"


def test_a_reply_that_waits_is_sent_when_the_effect_has_ended() -> None:
    member = Alone(WithEffects())
    late, other = member.send(Kind.WRITE, [b"LATE", b"a"]), member.send(Kind.WRITE, [b"PUT", b"b"])
    assert late.replies is None
    assert other.replies == [OK], "other clients do not wait for this effect"
    member.replica.effects.on_ended(due_ids(member)[0], True)
    assert late.replies == [OK]


def test_in_a_batch_only_the_client_with_the_effect_waits() -> None:
    member, responder = Alone(WithEffects()), Together(1, 1, 1)
    commands = [[b"PUT", b"a"], [b"LATE", b"b"], [b"PUT", b"c"]]
    member.replica.submit(Request(Kind.WRITE, commands, IN_DATABASE_0, 1, responder, INTERNAL, clients=3))
    member.run()
    assert [each.replies for each in responder.responders] == [[OK], None, [OK]]
    member.replica.effects.on_ended(due_ids(member)[1], True)
    assert responder.responders[1].replies == [OK]
    assert responder.replies is None


def test_a_failing_effect_does_not_harm_the_reply() -> None:
    """E14: in ExRaft, a failing effect crashes the server. After its start, the server repeats the effect and crashes
    again."""
    member = Alone(WithEffects())
    late = member.send(Kind.WRITE, [b"LATE", b"a"])
    member.replica.effects.on_ended(due_ids(member)[0], False)
    assert late.replies == [OK]
    assert len(member.replica.system_machine.outbox) == 1, "the effect stays in the outbox and is tried again"


def test_a_reply_waits_for_an_effect_at_most_as_long_as_a_request_may_take() -> None:
    member = Alone(WithEffects())
    late = member.send(Kind.WRITE, [b"LATE", b"a"], [b"LATE", b"b"])
    first, second = due_ids(member)
    member.replica.effects.on_ended(first, True)
    assert late.replies is None, "the reply also waits for the second effect"
    member.advance(member.settings.request_timeout_ms + 1)
    member.tick_parts()
    assert current(late.replies) == [OK, OK]
    member.replica.effects.on_ended(second, True)


def test_held_replies_are_released_when_the_leader_steps_down() -> None:
    member = Alone(WithEffects())
    late = member.send(Kind.WRITE, [b"LATE", b"a"])
    member.replica.effects.on_role([Role.FOLLOWER])
    assert late.replies == [OK]


def test_a_durable_effect_stays_until_an_entry_records_its_end() -> None:
    member = Alone(WithEffects())
    member.send(Kind.WRITE, [b"LATE", b"a"])
    [effect_id] = due_ids(member)
    assert list(member.replica.system_machine.outbox.waiting) == [effect_id]
    member.replica.effects.on_ended(effect_id, True)
    assert list(member.replica.system_machine.outbox.waiting) == [effect_id], (
        "the effect leaves the outbox only when this entry is committed"
    )
    member.run()
    assert len(member.replica.system_machine.outbox) == 0
    assert member.replica.node.log.last_index == 4


def test_completions_that_follow_each_other_share_an_entry() -> None:
    member = Alone(WithEffects())
    member.send(Kind.WRITE, *[[b"LATE", b"a"]] * 5)
    last = member.replica.node.log.last_index
    for effect_id in due_ids(member):
        member.replica.effects.on_ended(effect_id, True)
        member.run()
    member.advance(10)
    assert (len(member.replica.system_machine.outbox), member.replica.node.log.last_index) == (0, last + 2)


def test_after_a_restart_only_durable_effects_are_due_again() -> None:
    member = Alone(WithEffects())
    member.write(b"PUT", b"a")
    member.send(Kind.WRITE, [b"LATE", b"b"])
    _, durable_id = due_ids(member)
    member.restart(WithEffects())
    assert names(member) == [(durable_id, (b"b",))]


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_new_leader_hands_out_a_large_outbox_in_slices_and_in_order(is_paused: bool) -> None:
    member = Alone(WithEffects())
    member.send(Kind.WRITE, *([b"LATE", b"%d" % number] for number in range(4500)))
    member.restart(WithEffects(), leads=False)
    effects, slices = member.replica.effects, []
    member.driver._effects = SimpleNamespace(on_input=lambda: slices.append(names(member)))
    set_paused, effects.set_paused = effects.set_paused, lambda _is_paused: None  # the member itself would resume
    set_paused(is_paused)
    member.send(Kind.WRITE, [b"LATE", b"4500"])
    member.advance(10)
    assert any(slices) != is_paused
    set_paused(False)
    member.run()
    assert max(map(len, slices)) == 1000
    assert [int(number) for each in slices for _, [number] in each] == [*range(4501)]


def test_a_member_that_does_not_lead_hands_out_no_effects() -> None:
    member = Alone(WithEffects())
    member.send(Kind.WRITE, [b"LATE", b"b"])
    member.write(b"PUT", b"c")
    member.restart(WithEffects(), leads=False)
    member.replica.apply()
    assert member.replica.applied == 3
    assert names(member) == []


def test_a_full_outbox_refuses_writes_and_loses_nothing() -> None:
    member = Alone(WithEffects(), outbox_max=2)
    late = member.send(Kind.WRITE, [b"LATE", b"a"], [b"LATE", b"b"])
    refused = member.write(b"PUT", b"c")
    assert isinstance(refused, Error)
    assert refused.text.startswith("BUSY The outbox is full")
    assert member.read(b"LAST") == b"b", "reads go on"
    for effect_id, _ in names(member):
        member.replica.effects.on_ended(effect_id, True)
    member.run()
    assert late.replies == [OK, OK]
    assert member.write(b"PUT", b"c") == OK


def test_the_outbox_is_still_full_after_a_restart_from_a_snapshot() -> None:
    class Sliced(WithEffects):
        def snapshot(self) -> Iterator[bytes]:
            yield b""

        def restore(self, slices: Iterator[bytes]) -> None:
            assert list(slices) == [b""]

        def state_hash(self) -> bytes:
            return b""

    member = Alone(Sliced(), outbox_max=1, snapshots=SnapshotSettings(log_entries_max=1))
    member.send(Kind.WRITE, [b"LATE", b"a"])
    member.tick_parts()
    member.do_jobs()
    member.restart(Sliced(), leads=False)
    assert member.replica.applied == 3
    assert member.replica.admission.outbox_is_full


def test_a_full_outbox_does_not_refuse_reads_in_a_pipeline_with_writes() -> None:
    member = Alone(WithEffects(), outbox_max=1)
    member.send(Kind.WRITE, [b"LATE", b"a"])
    refused, read = member.send(Kind.WRITE, [b"PUT", b"c"], [b"LAST"]).replies or []
    assert isinstance(refused, Error)
    assert not isinstance(read, Error)


def test_the_outbox_has_a_limit_in_bytes_too() -> None:
    member = Alone(WithEffects(), outbox_bytes_max=10_000)
    member.send(Kind.WRITE, [b"LATE", b"a" * 9_000])
    assert member.write(b"PUT", b"b") == OK
    member.send(Kind.WRITE, [b"LATE", b"c" * 1_000])
    refused = member.write(b"PUT", b"c")
    assert isinstance(refused, Error)
    for effect_id, _ in names(member):
        member.replica.effects.on_ended(effect_id, True)
    member.run()
    assert member.replica.system_machine.outbox.size_bytes == 0
    assert member.write(b"PUT", b"c") == OK


def test_an_entry_reports_at_most_a_thousand_ended_effects() -> None:
    member = Alone(WithEffects())
    member.send(Kind.WRITE, *([b"LATE", b"%d" % number] for number in range(2500)))
    last = member.replica.node.log.last_index
    for effect_id, _ in names(member):
        member.replica.effects.on_ended(effect_id, True)
    for _ in range(4):
        member.tick_parts()
    assert len(member.replica.system_machine.outbox) == 0
    assert member.replica.node.log.last_index == last + 3


def test_held_replies_are_released_when_the_member_closes() -> None:
    member = Alone(WithEffects())
    late = member.send(Kind.WRITE, [b"LATE", b"a"], [b"LATE", b"b"])
    member.replica.effects.release_all()
    assert late.replies == [OK, OK], "the writes were executed, so the clients must hear it"


def test_the_new_leader_gets_the_effects_of_handle_system_write() -> None:
    class LeaderSync(RecordingMachine):
        def handle_system_write(self, kind: str, content: Any, context: Context) -> None:
            context.add_effect(0, Effect(name="elected"))

    assert names(Alone(LeaderSync())) == [("1.0", ())]


def test_a_durable_effect_refuses_arguments_that_cannot_be_stored() -> None:
    context = Context(index=1, term=1, time_ms=0, seed=0)
    with pytest.raises(TypeError):
        context.add_effect(0, Effect(name="mail", arguments=(object(),), durable=True))
    with pytest.raises(msgspec.ValidationError):  # once, the outbox raised this, outside of the command
        context.add_effect(0, Effect(name=b"mail", durable=True))  # type: ignore[arg-type]
    context.add_effect(0, Effect(name="mail", arguments=(object(),)))
