"""Only for data format 12, in which every member executes the writes of a `Machine`: the leader tries them before they
enter the log (`machine/determinism/trial.py`).

A method with a finding is tried at each call, after the commands that precede it in the log, because the state may
decide whether it reaches its mistake. Any other method is sampled on the applied state: all calls at a low rate, and
few under load.
"""

import logging
from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from raftkv.commands.replies import Error
from raftkv.errors import WrongMachine
from raftkv.machine.batch import Batch
from raftkv.machine.declared.machine import Machine
from raftkv.machine.determinism.mistakes import Mistake
from raftkv.machine.determinism.trial import FINALIZE, Trials, WriteMethod, refusals_before_outcomes
from raftkv.machine.determinism.watched_writes import Sampling
from raftkv.machine.interface import Context
from raftkv.machine.transactions import commands_inside
from raftkv.replica.part import Part, ReplicaContext, Tick
from raftkv.replica.request import Request
from raftkv.replica.system.formats import FORMAT_0_18

_log: Final = logging.getLogger("raftkv.machine")

SLOW_NS: Final = 25_000_000
"""A sample executes a slower write only once."""


class TrialsAtLoad(Part):
    """Stops a member whose code cannot be tried, and is not deterministic, while its data has format 12.

    formats: those of the machine records that the member has stored. They are read only if the code has a finding.
    """

    def __init__(
        self, replica_context: ReplicaContext, machine: Machine, formats: Iterable[int], is_current: Callable[[], bool]
    ) -> None:
        super().__init__(replica_context)
        self._refusals = refusals_before_outcomes(machine)
        self._is_current = is_current
        if self._refusals:
            self._require_outcomes(max(formats, default=FORMAT_0_18 if replica_context.state.is_new else 0))

    def on_tick(self, tick: Tick) -> None:
        """A member without data learns the format from its leader."""
        if self._refusals and not self.replica_context.state.is_new and self._is_current():
            self._require_outcomes(self.replica_context.state.system_machine.format)

    def _require_outcomes(self, data_format: int) -> None:
        if data_format < FORMAT_0_18:
            raise WrongMachine(
                f"data format {data_format}, in which every member executes this code",
                f"{'. '.join(self._refusals)}. {FINALIZE}",
            )


class WriteTrials:
    def __init__(
        self, replica_context: ReplicaContext, machine: Machine, in_flight: Callable[[], Iterable[Batch]]
    ) -> None:
        self._replica_context = replica_context
        self._system_machine = replica_context.state.system_machine
        self._in_flight = in_flight
        self._trials = Trials(machine)
        self._samplings: defaultdict[WriteMethod, Sampling] = defaultdict(Sampling)
        self._logged: set[Mistake] = set()
        self._count = 0

    def admit(self, requests: list[Request]) -> list[Request]:
        """Like `Admission.admit`, for the commands that it has let through."""
        if self._system_machine.has_outcomes:
            return requests
        commands = [
            (request, position, command)
            for request in requests
            for position, command in enumerate(request.commands)
            if not request.refusals or position not in request.refusals
        ]
        refusals = self._refusals([command for _, _, command in commands])
        if not refusals:
            return requests
        of_request: defaultdict[int, dict[int, Error]] = defaultdict(dict)
        for at, refusal in refusals.items():
            request, position, _ = commands[at]
            of_request[id(request)][position] = refusal
        return [each for each in requests if self._replica_context.admission.refuse(each, of_request[id(each)])]

    def refusal(self, command: list[bytes]) -> Error | None:
        """Like `admit`, for one command that does not come as a request. Return its error, or None."""
        is_needed = self._replica_context.may_propose and not self._system_machine.has_outcomes
        return self._refusals([command]).get(0) if is_needed else None

    def _refusals(self, commands: list[list[bytes]]) -> dict[int, Error]:
        """Return the refusals by position."""
        refusals: dict[int, Error] = {}
        ahead = [command for batch in self._in_flight() for command in batch.commands]
        assumed = 0
        try:
            for position, command in enumerate(commands):
                writes = self._writes_in(command)
                if any(write.suspected for write, _ in writes):
                    self._assume(ahead[assumed:])
                    assumed = len(ahead)
                    refusal = self._try_in_order(command, writes)
                else:
                    refusal = self._sample(command, writes)
                if refusal is None or self._is_repeat(command, ahead):
                    ahead.append(command)
                else:
                    refusals[position] = refusal
        finally:
            self._trials.roll_back()
        return refusals

    def _writes_in(self, command: list[bytes]) -> list[tuple[WriteMethod, list[bytes]]]:
        """Return the writes of a transaction, or else the command itself, without its session."""
        command = self._system_machine.inner(command) or command
        if write := self._trials.write_of(command):
            return [(write, command)]
        inside = commands_inside(self._system_machine.machine, command)
        return [(write, argv) for argv in inside if (write := self._trials.write_of(argv))]

    def _is_repeat(self, command: list[bytes], ahead: list[list[bytes]]) -> bool:
        """Whether this command repeats one of its session. It is not executed again, and a refusal would deny its first
        execution."""
        is_in_session = self._system_machine.inner(command) is not None
        return is_in_session and (command in ahead or not self._system_machine.is_new(command))

    def _assume(self, commands: list[list[bytes]]) -> None:
        for command in commands:
            for write, argv in self._writes_in(command):
                self._trials.assume(write, argv, self._new_context(command))

    def _try_in_order(self, command: list[bytes], writes: list[tuple[WriteMethod, list[bytes]]]) -> Error | None:
        kept = self._trials.kept
        try:
            for write, argv in writes:
                if refusal := self._try(command, write, argv, is_slow=lambda: False):
                    return refusal
                if len(writes) > 1:
                    self._trials.assume(write, argv, self._new_context(command))
        finally:
            self._trials.roll_back(kept)
        return None

    def _sample(self, command: list[bytes], writes: list[tuple[WriteMethod, list[bytes]]]) -> Error | None:
        now_ms, meter = self._replica_context.node.now_ms, self._replica_context.state.meter
        for write, argv in writes:
            sampling = self._samplings[write]
            if sampling.takes_call(now_ms) or self._replica_context.settings.watches_all_writes:
                began_ns = meter.begin_long()
                refusal = self._try(command, write, argv, is_slow=partial(self._is_slow, began_ns))
                sampling.on_sampled(now_ms, meter.taken_ns(began_ns) / 1e6, len(self._samplings))
                if refusal is not None:
                    return refusal
        return None

    def _is_slow(self, began_ns: int) -> bool:
        return self._replica_context.state.meter.taken_ns(began_ns) > SLOW_NS

    def _try(
        self, command: list[bytes], write: WriteMethod, argv: list[bytes], is_slow: Callable[[], bool]
    ) -> Error | None:
        self._count += 1
        mistake = self._trials.mistake_in(write, argv, partial(self._new_context, command), is_slow)
        if mistake is None:
            return None
        refusal = write.refusal(mistake)
        if mistake not in self._logged:
            self._logged.add(mistake)
            _log.warning("%s", refusal.text.removeprefix("ERR "))
        return refusal

    def _new_context(self, command: list[bytes]) -> Context:
        state, node = self._replica_context.state, self._replica_context.node
        return Context(
            index=node.log.last_index + 1,
            term=node.term,
            time_ms=state.time.now_ms,
            date_ms=state.present_ms,
            seed=self._count,
            members=state.voters,
            session=int(command[1]) if self._system_machine.inner(command) else 0,
            version=self._system_machine.own_version,
        )
