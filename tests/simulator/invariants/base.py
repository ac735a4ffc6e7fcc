"""The base class of all invariants, and what the simulator has seen of a group.

The simulator reports every disk write, message and step to the invariants. An invariant raises `RuleBroken` at the
first event that breaks its rule.

"The paper" is Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", extended version.
"""

from typing import ClassVar, NoReturn

from raftkv.raft.membership import Membership, decode_membership, majority
from raftkv.raft.messages import Entry, EntryKind
from raftkv.storage.interface import Write
from raftkv.testing.failure import RuleBroken
from tests.simulator.member import Observer, SimulatedMember
from tests.simulator.scenario import Scenario
from tests.simulator.schedule import Schedule


class ObservedCluster(Observer):
    """Everything that one group has done so far. No single member knows this much.

    members    all members, by id
    committed  the committed entries; the first has index 1
    leaders    term -> id of the member that led it
    """

    def __init__(self, founders: Membership, scenario: Scenario, schedule: Schedule) -> None:
        self.scenario = scenario
        self.settings = scenario.replica
        self.schedule = schedule
        self.founders = founders
        self.memberships = [founders]
        """Every membership that any member ever had in its log."""
        self.members: dict[int, SimulatedMember] = {}
        self.committed: list[Entry] = []
        self.committed_memberships = [founders]
        self.leaders: dict[int, int] = {}

    def note_committed(self, entry: Entry) -> None:
        self.committed.append(entry)
        if entry.kind == EntryKind.MEMBERSHIP:
            self.committed_memberships.append(decode_membership(entry.data))

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        written = (decode_membership(entry.data) for entry in write.entries if entry.kind == EntryKind.MEMBERSHIP)
        self.memberships += [membership for membership in written if membership not in self.memberships]

    def is_quorum(self, ids: set[int]) -> bool:
        """Return whether these members are a quorum in any membership that ever was in a log. Which membership counted
        at that moment is checked by the tests of the consensus core."""
        return any(self.is_quorum_of(membership, ids) for membership in self.memberships)

    def is_quorum_of(self, membership: Membership, ids: set[int]) -> bool:
        return all(
            len(ids.intersection(voters)) >= majority(len(voters), self.settings.raft.min_majority)
            for voters in (membership.voters, membership.outgoing)
            if voters
        )


class Invariant(Observer):
    """An observer that checks one rule."""

    name: ClassVar[str]

    def __init__(self, observed: ObservedCluster) -> None:
        self.observed = observed

    def require(self, condition: bool, what: str) -> None:
        """Raise RuleBroken with the text `what` unless `condition` holds."""
        if not condition:
            self.fail(what)

    def fail(self, what: str) -> NoReturn:
        raise RuleBroken(self.name, what)
