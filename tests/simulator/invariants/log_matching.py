"""Two logs that have an entry with the same index and term are equal up to this entry. A leader only appends.

The paper, figure 3, Log Matching: "if two logs contain an entry with the same index and term, then the logs are
identical in all entries up through the given index". Leader Append-Only: "a leader never overwrites or deletes entries
in its log; it only appends new entries".

We check Log Matching by induction, as section 5.3 proves it: whenever any member writes the entry (index, term), its
content is the same, and so is the term of the entry before it.
"""

from zlib import crc32

from raftkv.raft.messages import Entry
from raftkv.raft.state import Role
from raftkv.storage.interface import Write
from tests.simulator.invariants.base import Invariant, ObservedCluster
from tests.simulator.member import SimulatedMember


class LogMatching(Invariant):
    name = "log matching"

    def __init__(self, observed: ObservedCluster) -> None:
        super().__init__(observed)
        self._known: dict[tuple[int, int], tuple[int, int, int]] = {}
        """(index, term) of an entry -> term of the entry before it, kind, and checksum of its data."""

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        assert member.replica is not None
        if not write.entries:
            return
        first = write.entries[0].index
        self.require(
            1 <= first <= len(member.log) + 1,
            f"member {member.id} writes entry {first}, but its log ends at {len(member.log)}",
        )
        node = member.replica.node
        if node.role is Role.LEADER and node.term_start < first:
            self.require(first == len(member.log) + 1, f"leader {member.id} overwrites its entry {first}")
        previous_term = member.log[first - 2].term if first > 1 else 0
        for entry in write.entries:
            self._compare(member.id, entry, previous_term)
            previous_term = entry.term

    def _compare(self, member_id: int, entry: Entry, previous_term: int) -> None:
        self.require(
            entry.term >= previous_term, f"member {member_id}: entry {entry.index} has the lower term {entry.term}"
        )
        found = (previous_term, entry.kind, crc32(entry.data))
        known = self._known.setdefault((entry.index, entry.term), found)
        self.require(
            known == found,
            f"member {member_id}: entry {entry.index} of term {entry.term} is {found}, elsewhere {known}",
        )
