"""The checks of the conformance suite. Each applies the log in another way and compares the results.

How an entry with several commands is compared with its commands one by one: a machine may use the entry's index and its
random numbers. So giving each command an entry of its own would rightly change the result. Instead all commands share
the context of the entry, and each gets its part of it (`Context.part`; raftkv itself cuts long entries in the same
way). The parts have the same index, time and database, and share one random generator. Then the results must be equal.

Some commands may answer differently after a restore, because their replies depend on more than the state (in Redis:
RANDOMKEY, KEYS, SCAN). Their specs have a tip "nondeterministic_output...". Their replies are not compared after a
restore, nor when reads were mixed in.
"""

import itertools
from collections.abc import Callable, Iterator
from functools import cached_property, partial
from random import Random
from typing import Any, Final

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error
from raftkv.errors import Unsupported
from raftkv.machine.declared.machine import Machine, declared_machine, next_deadline_ms
from raftkv.machine.digests import HASH_MODULUS
from raftkv.machine.interface import ReadContext, StateMachine
from raftkv.machine.return_values import definition_mistakes, snapshot_slices
from raftkv.machine.strict import guarded, watch
from raftkv.testing.conformance_log import Argv, LoggedCommands, make_reads, spec_of
from raftkv.testing.conformance_run import (
    RIGHT_FORM,
    ContractBroken,
    EntryOutcome,
    MachineFactory,
    apply_entry,
    apply_log,
    apply_log_in_new_process,
    begin_entry,
    call_system_write,
    call_without_result,
    call_write,
    check_replies,
    execute_entry,
    must_not_raise,
    new_machine,
    outcome_of,
    result_of_reads,
    right_form,
    store_outcome,
)
from raftkv.testing.local_outcomes import LocalOutcomes

SAMPLES: Final = 12
"""At how many entries a snapshot is restored. Each one costs two runs of the rest of the log."""

DEADLINES_MAX: Final = 1000
"""How many deadlines are followed, one after the other. A log of this length creates fewer. The limit ends the check of
a machine that always has another deadline."""


class ConformanceChecks:
    """All checks of one log. Entry n is `log[n - 1]`, and its expected result is `expected[n - 1]`."""

    def __init__(self, factory: MachineFactory, log: list[LoggedCommands], seed: int) -> None:
        self.factory, self.log, self.seed = factory, log, seed
        self.expected: list[EntryOutcome] = []
        self.machine = new_machine(factory)
        count = min(SAMPLES, len(log))
        self.samples = sorted(Random(seed).sample(range(1, len(log) + 1), count))

    def checks(self, *, strict: bool, processes: int) -> list[Callable[[], None]]:
        """Return the checks in the order in which they must be called. Each raises ContractBroken."""
        return [
            self._definition,
            # This one comes early, because it names the forbidden call that makes all other results differ.
            *([self._watched] if strict else []),
            self._reference,
            self._twice_here,
            *(partial(self._elsewhere, hash_seed) for hash_seed in range(1, processes + 1)),
            self._without_replies,
            self._one_by_one,
            self._errors_change_nothing,
            self._reads_change_nothing,
            *(partial(self._deadlines_pass, index) for index in self.samples),
            self._snapshot_everywhere,
            *(partial(self._snapshot_at, index) for index in self.samples),
        ]

    def _definition(self) -> None:
        if mistake := next(definition_mistakes(self.machine), None):
            raise ContractBroken(RIGHT_FORM, 0, mistake)

    # ---- ways to apply the log

    def _watched(self) -> None:
        machine = watch(new_machine(self.factory))
        apply_log(machine, self.log)
        self._read(machine, len(self.log))

    def _reference(self) -> None:
        self.expected = apply_log(self.machine, self.log)

    def _twice_here(self) -> None:
        self._compare("the same log gives the same", apply_log(new_machine(self.factory), self.log))

    def _elsewhere(self, hash_seed: int) -> None:
        self._compare("a fresh process does the same", apply_log_in_new_process(self.factory, self.log, hash_seed))

    def _without_replies(self) -> None:
        silent = apply_log(new_machine(self.factory), self.log, wants_replies=False)
        self._compare("wants_replies changes nothing", silent, replies=False)

    def _one_by_one(self) -> None:
        machine = new_machine(self.factory)
        self._compare("a batch equals its commands one by one", [self._parts(machine, at) for at in self._indices()])

    def _parts(self, machine: StateMachine, index: int) -> EntryOutcome:
        entry = self.log[index - 1]
        if not entry.commands:
            return apply_entry(machine, entry, index)
        whole = begin_entry(machine, entry, index)
        cut = [(whole.part(at, at + 1), [argv]) for at, argv in enumerate(entry.commands)]
        replies = [reply for part, commands in cut for reply in call_write(machine, part, commands)]
        return outcome_of(machine, replies, whole)

    def _errors_change_nothing(self) -> None:
        machine = new_machine(self.factory)
        for index in self._indices():
            entry = self.log[index - 1]
            whole = begin_entry(machine, entry, index)
            if entry.members is not None:
                call_system_write(machine, entry, whole)
            # The passing of time may change the state, and must do so before the comparison.
            call_write(machine, whole.part(0, 0), [])
            for at, argv in enumerate(entry.commands):
                before = machine.state_hash()
                [reply] = call_write(machine, whole.part(at, at + 1), [argv])
                if isinstance(reply, Error) and machine.state_hash() != before:
                    what = f"{argv} changed data and then failed with {reply.text!r}. Check before the first write"
                    raise ContractBroken("an error leaves the state as it was", index, what)

    def _reads_change_nothing(self) -> None:
        machine, outcomes = new_machine(self.factory), list[EntryOutcome]()
        for index in self._indices():
            outcomes.append(apply_entry(machine, self.log[index - 1], index))
            self._read(machine, index)
        self._compare("reads change nothing", outcomes, every_reply=False)

    def _read(self, machine: StateMachine, index: int) -> None:
        """Call everything that raftkv may call between two entries. None of it may change the state."""
        before = (machine.state_hash(), _deadline_ms(machine, index))
        time_ms, random = self.log[index - 1].time_ms, Random(f"{self.seed}:{index}")

        def ask(what: Any, call: Callable[[], Any]) -> Any:
            with must_not_raise("every argv is answered", index, what):
                answer = call()
            if (machine.state_hash(), _deadline_ms(machine, index)) != before:
                raise ContractBroken("reads change nothing", index, f"{what} has changed the state")
            return answer

        for argv in make_reads(machine, random, time_ms):
            context = ReadContext(time_ms + random.choice((0, 1, 10_000)))
            replies = ask(argv, partial(machine.handle_read, context, [list(argv)]))
            check_replies("handle_read", replies, [argv], index)
        for argv in self.log[index - 1].commands:
            spec = spec_of(machine, argv)
            if spec is not None and spec.kind is Kind.WRITE:
                ask(f"is_command({argv})", partial(machine.is_command, list(argv)))
        ask("transition", lambda: machine.transition(random.choice(("follower", "candidate", "leader"))))
        ask("info", machine.info)

    # ---- time

    def _deadlines_pass(self, index: int) -> None:
        machine = self._machine_at(index)
        execute, log_time_ms = self._executing(machine), self.log[index - 1].time_ms
        stuck = 0
        for number in range(1, DEADLINES_MAX + 1):
            deadline_ms = _deadline_ms(machine, index)
            if deadline_ms is None:
                return
            before = machine.state_hash()
            log_time_ms = max(log_time_ms, deadline_ms)
            empty = LoggedCommands(log_time_ms, number, [], {}, version=self.log[index - 1].version)
            execute(empty, index + number)
            after_ms = _deadline_ms(machine, index)
            stuck = stuck + 1 if after_ms is not None and after_ms <= log_time_ms else 0
            if stuck and (stuck == DEADLINES_MAX or machine.state_hash() == before) and after_ms == deadline_ms:
                what = f"an entry at {log_time_ms} ms leaves deadline_ms() at {after_ms}: reads would wait for ever"
                raise ContractBroken("deadlines pass", index, what)

    def _executing(self, machine: StateMachine) -> Callable[[LoggedCommands, int], object]:
        """Return what applies an entry that is not in the log."""
        return partial(apply_entry, machine)

    # ---- snapshots

    @cached_property
    def _has_snapshots(self) -> bool:
        try:
            next(_slices(self._machine_at(1), 1), None)
        except Unsupported:
            return False
        return True

    def _snapshot_everywhere(self) -> None:
        """Restore a snapshot after every entry and compare the state. The rest of the log is applied only at the
        samples, because that takes long."""
        if not self._has_snapshots:
            return
        machine, rule = new_machine(self.factory), "a restored machine is the same"
        for index in self._indices():
            apply_entry(machine, self.log[index - 1], index)
            restored = new_machine(self.factory)
            call_without_result(restored, "restore", index, iter(list(_slices(machine, index))))
            if restored.state_hash() != self.expected[index - 1].state:
                raise ContractBroken(rule, index, "after restore() the state_hash() differs")
            if (sum(restored.digests()) - sum(machine.digests())) % HASH_MODULUS:
                raise ContractBroken(rule, index, "after restore() the sum of digests() differs")

    def _snapshot_at(self, index: int) -> None:
        if not self._has_snapshots:
            return
        rule = "a restored machine is the same"
        self._restored(rule, index, list(_slices(self._machine_at(index), index)))
        machine, slices, later = self._machine_at(index), list[bytes](), iter(range(index + 1, len(self.log) + 1))
        outcomes: list[EntryOutcome] = []
        for slice_ in _slices(machine, index):
            slices.append(slice_)
            outcomes += [apply_entry(machine, self.log[at - 1], at) for at in itertools.islice(later, 1)]
        self._compare("a snapshot does not disturb writes", outcomes, index + 1, every_reply=False)
        self._restored("writes between slices do not show", index, slices)

    def _restored(self, rule: str, index: int, slices: list[bytes]) -> None:
        # The machine has another state before. restore() must replace all of it.
        machine = self._machine_at(len(self.log))
        call_without_result(machine, "restore", index, iter(slices))
        if machine.state_hash() != self.expected[index - 1].state:
            raise ContractBroken(rule, index, f"after restore() the state_hash() differs ({len(slices)} slices)")
        self._compare(rule, apply_log(machine, self.log[index:], index + 1), index + 1, every_reply=False)

    # ---- helpers

    def _indices(self) -> range:
        return range(1, len(self.log) + 1)

    def _machine_at(self, index: int) -> StateMachine:
        machine = new_machine(self.factory)
        apply_log(machine, self.log[:index])
        return machine

    def _compare(
        self, rule: str, outcomes: list[EntryOutcome], first: int = 1, *, replies: bool = True, every_reply: bool = True
    ) -> None:
        """Compare with the reference run, from entry `first` on. Raises ContractBroken at the first difference."""
        for index, got in enumerate(outcomes, first):
            expected = self.expected[index - 1]
            if replies:
                for at, argv in self._comparable_replies(index, every_reply):
                    if got.replies[at] != expected.replies[at]:
                        what = f"{argv} was answered {got.replies[at]}; in the first run {expected.replies[at]}"
                        raise ContractBroken(rule, index, what)
            if got.effects != expected.effects:
                raise ContractBroken(rule, index, f"the effects are {got.effects}; in the first run {expected.effects}")
            if got.state != expected.state:
                commands = self.log[index - 1].commands
                what = f"the state_hash() differs from that of the first run after {commands}"
                raise ContractBroken(rule, index, what)

    def _comparable_replies(self, index: int, every_reply: bool) -> Iterator[tuple[int, Argv]]:
        """Yield (position, argv) of the commands whose replies must be equal."""
        for at, argv in enumerate(self.log[index - 1].commands):
            spec = spec_of(self.machine, argv)
            if every_reply or spec is None or not any(tip.startswith("nondeterministic_output") for tip in spec.tips):
                yield at, argv


def _slices(machine: StateMachine, index: int) -> Iterator[bytes]:
    with right_form(index):
        yield from snapshot_slices(machine)


def _deadline_ms(machine: StateMachine, index: int) -> int | None:
    with must_not_raise("deadlines pass", index, "deadline_ms()"):
        return next_deadline_ms(machine)


class OutcomeChecks(ConformanceChecks):
    """The checks for a `Machine`. One instance executes the writes, and all others get only their outcomes."""

    def checks(self, *, strict: bool, processes: int) -> list[Callable[[], None]]:
        return [
            self._definition,
            self._reference,
            *([self._watched] if strict else []),
            self._twice_here,
            *(partial(self._elsewhere, hash_seed) for hash_seed in range(1, processes + 1)),
            self._reads_change_nothing,
            *(partial(self._deadlines_pass, index) for index in self.samples),
            self._snapshot_everywhere,
            *(partial(self._snapshot_at, index) for index in self.samples),
        ]

    def _reference(self) -> None:
        declared, log = _declared(self.machine), self.log
        outcomes, self.log = LocalOutcomes(declared), []
        for index, entry in enumerate(log, 1):
            self.log.append(execute_entry(declared, outcomes, entry, index))
            self.expected.append(result_of_reads(self.machine, entry, index))

    def _watched(self) -> None:
        """Every member runs the migrations and `__post_init__`."""
        declared = _declared(new_machine(self.factory))
        store = guarded(f"a migration or __post_init__ of {type(declared).__name__}", store_outcome)
        for index, entry in enumerate(self.log, 1):
            with must_not_raise("nothing from outside", index, "a follower"):
                store(declared, entry, index)

    def _elsewhere(self, hash_seed: int) -> None:
        """A read may depend on the order of a set."""
        outcomes = apply_log_in_new_process(self.factory, self.log, hash_seed)
        self._compare("a fresh process does the same", outcomes, replies=False)

    def _executing(self, machine: StateMachine) -> Callable[[LoggedCommands, int], object]:
        return partial(execute_entry, _declared(machine), LocalOutcomes(_declared(machine)))


def _declared(machine: StateMachine) -> Machine:
    declared = declared_machine(machine)
    assert declared is not None
    return declared
