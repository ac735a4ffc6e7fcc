"""The part of ``raftkv check-code`` that tells what a member would refuse (`machine/determinism/`)."""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import Final

from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.determinism.load_check import refusals_at_load
from raftkv.machine.determinism.mistakes import Mistake
from raftkv.machine.determinism.trial import Trials, WriteMethod
from raftkv.machine.interface import Context, StateMachine
from raftkv.machine.transactions import commands_inside
from raftkv.replica.state import LoggedEntry, ReplicatedState

TRIALS_MAX: Final = 100
"""For each command."""


class DeterminismCheck:
    """Scans the code, and tries some of the logged writes before they are replayed."""

    def __init__(self) -> None:
        self._at_load: list[str] = []
        self._is_certain: dict[Mistake, bool] = {}
        self._trials: Trials | None = None
        self._counts: Counter[WriteMethod] = Counter()

    @property
    def problems(self) -> list[str]:
        return [*self._at_load, *(each.text() for each, is_certain in self._is_certain.items() if is_certain)]

    @property
    def warnings(self) -> list[str]:
        doubtful = (each for each, is_certain in self._is_certain.items() if not is_certain)
        return [f"unless only the entries of earlier versions reach that line, {each.text()}" for each in doubtful]

    def scan(self, machine: StateMachine) -> None:
        """Call this for each new machine, before its `init`."""
        self._at_load = refusals_at_load(machine)
        if (declared := declared_machine(machine)) is not None:
            self._trials = Trials(declared)
            for write in self._trials.writes.values():
                for mistake in write.suspected:
                    self._is_certain.setdefault(mistake, machine.version == 1)

    def try_writes(self, state: ReplicatedState, archived: LoggedEntry) -> None:
        batch, trials, version = archived.batch, self._trials, state.system_machine.own_version
        if batch is None or trials is None or version < state.machine.version:
            return
        new_context = partial(
            Context,
            index=archived.entry.index,
            term=archived.entry.term,
            time_ms=batch.time_ms,
            date_ms=batch.date_ms,
            seed=batch.seed,
            members=state.voters,
            version=version,
        )
        for command in batch.commands:
            for argv in commands_inside(state.machine, state.system_machine.inner(command) or command):
                if (write := trials.write_of(argv)) is not None and self._counts[write] < TRIALS_MAX:
                    self._counts[write] += 1
                    if mistake := trials.mistake_in(write, argv, new_context):
                        self._is_certain[mistake] = True
