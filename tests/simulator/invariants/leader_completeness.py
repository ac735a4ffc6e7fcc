"""Every leader has all entries that were committed in earlier terms.

The paper, figure 3, Leader Completeness: "if a log entry is committed in a given term, then that entry will be present
in the logs of the leaders for all higher-numbered terms".

After each step every current leader is compared with the committed entries. So the rule is checked both when a leader
is elected and when an entry becomes committed.
"""

from raftkv.raft.state import Role
from tests.simulator.invariants.base import Invariant, ObservedCluster
from tests.simulator.member import SimulatedMember


class LeaderCompleteness(Invariant):
    name = "leader completeness"

    def __init__(self, observed: ObservedCluster) -> None:
        super().__init__(observed)
        self._checked: dict[tuple[int, int], int] = {}
        """(term, leader) -> index up to which this leader's log has been compared."""

        self._committed_in: list[int] = []
        """The term in which each entry was committed. A leader commits entries of earlier terms together with one of
        its own, so this is the term of the last entry that becomes committed at the same moment."""

    def after_step(self, member: SimulatedMember) -> None:
        committed = self.observed.committed
        if len(committed) > len(self._committed_in):
            self._committed_in += [committed[-1].term] * (len(committed) - len(self._committed_in))
        for leader in self.observed.members.values():
            if leader.replica is not None and leader.replica.node.role is Role.LEADER:
                self._compare(leader, leader.replica.node.term)

    def _compare(self, leader: SimulatedMember, term: int) -> None:
        committed = self.observed.committed
        start = self._checked.get((term, leader.id), 0)
        for entry in committed[start:]:
            if self._committed_in[entry.index - 1] > term:
                return  # a newer leader exists, and this one does not know it yet
            has = entry.index <= len(leader.log) and leader.log[entry.index - 1].term == entry.term
            self.require(
                has, f"member {leader.id} leads term {term} without committed entry {entry.index} of term {entry.term}"
            )
            self._checked[term, leader.id] = entry.index
