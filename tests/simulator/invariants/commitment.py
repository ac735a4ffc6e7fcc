"""An entry is committed only when a majority has it on disk, and a committed entry never changes.

The paper, section 5.3: "A log entry is committed once the leader that created the entry has replicated it on a majority
of the servers". Section 5.4.2 explains which entries a leader may count. We also check that a member's commit index
never goes back while its process lives, and that a leader's `commit_bound` covers what its followers commit first.

This invariant fills `ObservedCluster.committed`.
"""

from tests.simulator.invariants.base import Invariant, ObservedCluster
from tests.simulator.member import SimulatedMember


class Commitment(Invariant):
    name = "commitment"

    def __init__(self, observed: ObservedCluster) -> None:
        super().__init__(observed)
        self._commit: dict[int, int] = {}
        """Member -> its commit index after the last step."""

    def on_start(self, member: SimulatedMember) -> None:
        # Start at 0 again, so that everything the member considered committed before the restart is compared once more.
        self._commit[member.id] = 0

    def after_step(self, member: SimulatedMember) -> None:
        assert member.replica is not None
        before, commit = self._commit[member.id], member.replica.node.log.commit
        self.require(commit >= before, f"member {member.id}: the commit index went back from {before} to {commit}")
        self._commit[member.id] = commit
        for index in range(before + 1, commit + 1):
            self._compare(member, index)

    def _compare(self, member: SimulatedMember, index: int) -> None:
        committed, entry = self.observed.committed, member.log[index - 1]
        if index <= len(committed):
            self.require(
                committed[index - 1] == entry,
                f"member {member.id} commits entry {index} of term {entry.term}, but the committed entry has term"
                f" {committed[index - 1].term}",
            )
            return
        disks = {other.id: other.disk for other in self.observed.members.values()}
        position = (index, entry.term)
        holders = {member_id for member_id, disk in disks.items() if disk.has(*position) or position in disk.lost}
        self.require(
            self.observed.is_quorum(holders),
            f"member {member.id} commits entry {index} of term {entry.term}, but only members {sorted(holders)} have it"
            " on disk",
        )
        self._check_bound(member, index)
        self.observed.note_committed(entry)

    def _check_bound(self, member: SimulatedMember, index: int) -> None:
        assert member.replica is not None
        for other in self.observed.members.values():
            if other.replica is not None and other.leads and other.replica.node.term == member.replica.node.term:
                bound = other.replica.node.commit_bound
                self.require(index <= bound, f"member {member.id} commits entry {index}, but its leader allows {bound}")
