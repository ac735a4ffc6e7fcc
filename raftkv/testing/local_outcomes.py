"""Executes the entries of a `Machine` outside of a member, by the rules of a leader that watches every write."""

from math import inf

from raftkv.commands.replies import Error
from raftkv.machine.declared.machine import Machine
from raftkv.machine.interface import Context
from raftkv.machine.outcomes.changes import ChangeCodec
from raftkv.machine.outcomes.draft import Drafts, EntryDraft
from raftkv.machine.outcomes.group import Outcome


class LocalOutcomes:
    def __init__(self, machine: Machine) -> None:
        self.refusal: Error | None = None
        """Why raftkv has refused a write of the last entry, if it has."""

        self._codec = ChangeCodec(machine)
        self._drafts = Drafts(machine, self._codec, clock_ns=lambda: 0, watches_all=True)

    def apply(self, context: Context, commands: list[list[bytes]], *, tells_members: bool = False) -> Outcome:
        """Execute an entry, and store its changes. `context` gets its effects and messages. Reads are left out."""
        with EntryDraft(self._drafts, context, bytes_max=inf) as draft:
            outcome = draft.open(tells_members=tells_members)
            outcome.groups += map(draft.execute, commands)
        self.refusal = draft.refusal
        self._codec.begin(context.time_ms, is_first=outcome.is_first)
        for position, group in [(0, outcome.opening), *enumerate(outcome.groups)]:
            if group is not None:
                self._codec.store(group.changes)
                context.effects += [(position, each) for each in group.requested]
                context.published += group.messages
        return outcome
