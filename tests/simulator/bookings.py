"""Checks what the clients of bank_clients.py have seen. Their commands have several keys, so linearizability.py cannot.

Each account has two keys: its balance, and its journal. A *booking* appends a token to the journal, and may change the
balance. So the journals tell in the end which writes took effect, and in which order. No search is needed:

  exactly once       A write is in the journals of all its accounts once, or in none. If it was answered, it is there.
                     If it was refused, it is not. Each balance is the sum of its bookings.
  linearizability    Each step gets one moment between its request and its answer, for all its keys. A step that has
                     seen a value comes after the write of this value, and before the next write.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import accumulate, pairwise

from raftkv.testing.failure import RuleBroken
from tests.simulator.history import Operation, Outcome


def journal_of(account: bytes) -> bytes:
    return account.lower()


@dataclass(eq=False)
class BankStep:
    """A transaction or one command of `operation`.

    amounts: account -> what a write books there. It may be 0.
    seen: key -> the balance, or the length of the journal, right after this step.
    follows: the command before it in its pipeline.
    """

    operation: Operation
    outcome: Outcome
    token: bytes = b""
    amounts: Mapping[bytes, int] = field(default_factory=dict)
    seen: Mapping[bytes, int] = field(default_factory=dict)
    follows: BankStep | None = None

    def __repr__(self) -> str:
        return f"operation {self.operation.number} ({self.outcome.value}: {self.token!r} {self.amounts}, {self.seen})"


_Versions = list[tuple[BankStep, int]]
"""The writes of a key in their order, each with the value that it leaves."""


def check_bookings(steps: Sequence[BankStep], journals: Mapping[bytes, bytes], balances: Mapping[bytes, int]) -> None:
    """`journals` and `balances`: what each account has in the end."""
    writes = {step.token: step for step in steps if step.token}
    booked = {account: [writes[token] for token in re.findall(b"<.*?>", text)] for account, text in journals.items()}
    done = _check_once(writes, booked)
    versions: dict[bytes, _Versions] = {}
    for account, in_order in booked.items():
        paying = [step for step in in_order if step.amounts[account]]
        sums = [0, *accumulate(step.amounts[account] for step in paying)]
        if sums[-1] != balances[account]:
            raise RuleBroken("exactly once", f"{account!r} has {balances[account]}, but its bookings give {sums[-1]}")
        versions[account] = [*zip(paying, sums[1:], strict=True)]
        versions[journal_of(account)] = [*zip(in_order, accumulate(len(step.token) for step in in_order), strict=True)]
    _check_moments(_earlier_steps([step for step in steps if step in done or step.outcome is Outcome.OK], versions))


def _check_once(writes: Mapping[bytes, BankStep], booked: Mapping[bytes, list[BankStep]]) -> set[BankStep]:
    """Return the writes that took effect."""
    found = defaultdict[BankStep, Counter[bytes]](Counter)
    for account, in_order in booked.items():
        for step in in_order:
            found[step][account] += 1
    for step in writes.values():
        is_whole = found.get(step) == dict.fromkeys(step.amounts, 1)
        if (not is_whole or step.outcome is Outcome.NOT_DONE) if step in found else step.outcome is Outcome.OK:
            raise RuleBroken("exactly once", f"{step} is in these journals: {dict(found[step])}")
    return set(found)


def _earlier_steps(steps: Sequence[BankStep], versions: Mapping[bytes, _Versions]) -> dict[BankStep, list[BankStep]]:
    """Return for each step those that must come before it."""
    earlier: dict[BankStep, list[BankStep]] = {step: [] for step in steps}
    for of_key in versions.values():
        for (first, _), (second, _) in pairwise(of_key):
            earlier[second].append(first)
    for step in steps:
        if step.follows is not None and step.follows in earlier:
            earlier[step].append(step.follows)
        for key, value in step.seen.items():
            of_key = versions[key]
            counts = [count for count, (_, left) in enumerate([(step, 0), *of_key]) if left == value]
            is_writer = any(writer is step for writer, _ in of_key)
            if not counts or (is_writer and (step, value) not in of_key):
                raise RuleBroken("linearizability", f"{step}: {key!r} did not have this value then: {of_key}")
            if counts[0] and not is_writer:
                earlier[step].append(of_key[counts[0] - 1][0])
            if counts[-1] < len(of_key):
                earlier[of_key[counts[-1]][0]].append(step)
    return earlier


def _check_moments(earlier: Mapping[BankStep, list[BankStep]]) -> None:
    """A step takes effect as early as it can: when it and all earlier ones are sent."""
    try:
        in_order = list(TopologicalSorter(earlier).static_order())
    except CycleError as cycle:
        raise RuleBroken("linearizability", f"each of these comes before the next: {cycle.args[1]}") from cycle
    sent_last: dict[BankStep, BankStep] = {}
    for step in in_order:
        last = sent_last[step] = max((step, *map(sent_last.__getitem__, earlier[step])), key=_sent_us)
        if step.outcome is Outcome.OK and _sent_us(last) > step.operation.returned_us:
            raise RuleBroken("linearizability", f"{step} comes after {last}, but was answered before that was sent")


def _sent_us(step: BankStep) -> int:
    return step.operation.invoked_us
