"""The leader tries writes of a `Machine` before they enter the log (`machine/determinism/trial.py`).

A method with a finding is tried at each call, after the commands that precede it in the log, because the state may
decide whether it reaches its mistake. Any other method is sampled on the applied state: all calls at a low rate, and
few under load.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from raftkv.commands.replies import Error
from raftkv.machine.declared.machine import Machine
from raftkv.machine.determinism.mistakes import Mistake
from raftkv.machine.determinism.trial import Trials, WriteMethod
from raftkv.machine.interface import Batch, Context
from raftkv.machine.transactions import commands_inside
from raftkv.replica.part import ReplicaContext
from raftkv.replica.request import Request

_log: Final = logging.getLogger("raftkv.machine")

TIME_FACTOR: Final = 100
"""The samples of all methods together take one part in so many of the time."""

CREDIT_MS: Final = 2000
"""A method may save up its part of this much time, for a burst of calls."""

SAMPLE_MS_MIN: Final = 0.1
QUICK_MS: Final = 5
"""After a longer sample, a method skips one call for each millisecond. So a slow write is rarely executed twice, even
if it is rarely called."""

SLOW_NS: Final = 25_000_000
"""A sample executes a slower write only once."""


class Sampling:
    """When one method is tried next."""

    def __init__(self) -> None:
        self._due_ms = float("-inf")
        self._calls_to_skip = 0

    def takes_call(self, now_ms: int) -> bool:
        self._calls_to_skip -= 1
        return self._calls_to_skip < 0 and now_ms >= self._due_ms

    def on_sampled(self, now_ms: int, duration_ms: float, methods: int) -> None:
        pause_ms = max(duration_ms, SAMPLE_MS_MIN) * TIME_FACTOR * methods
        self._due_ms = max(self._due_ms, now_ms - CREDIT_MS) + pause_ms
        self._calls_to_skip = int(duration_ms) if duration_ms > QUICK_MS else 0


class WriteTrials:
    def __init__(self, group: ReplicaContext, machine: Machine, in_flight: Callable[[], Iterable[Batch]]) -> None:
        self._group = group
        self._system_machine = group.state.system_machine
        self._in_flight = in_flight
        self._trials = Trials(machine)
        self._samplings: defaultdict[WriteMethod, Sampling] = defaultdict(Sampling)
        self._logged: set[Mistake] = set()
        self._count = 0

    def admit(self, requests: list[Request]) -> list[Request]:
        """Like `Admission.admit`, for the commands that it has let through. Hot."""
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
        return [each for each in requests if self._group.admission.refuse(each, of_request[id(each)])]

    def refusal(self, command: list[bytes]) -> Error | None:
        """For a command that does not come as a request."""
        return self._refusals([command]).get(0) if self._group.may_propose else None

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
        """A session does not execute a command again, and a refusal would deny its first execution."""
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
        now_ms, meter = self._group.node.now_ms, self._group.state.meter
        for write, argv in writes:
            sampling = self._samplings[write]
            if sampling.takes_call(now_ms) or self._group.settings.tries_all_writes:
                began_ns = meter.begin_long()
                refusal = self._try(command, write, argv, is_slow=partial(self._is_slow, began_ns))
                sampling.on_sampled(now_ms, meter.taken_ns(began_ns) / 1e6, len(self._samplings))
                if refusal is not None:
                    return refusal
        return None

    def _is_slow(self, began_ns: int) -> bool:
        return self._group.state.meter.taken_ns(began_ns) > SLOW_NS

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
        state, node = self._group.state, self._group.node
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
