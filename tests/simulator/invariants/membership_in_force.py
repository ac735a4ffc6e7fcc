"""A member uses the newest membership that is in its log.

The paper, section 6: "a server always uses the latest configuration in its log, regardless of whether the entry is
committed". So when the entry is cut from the log, the member must stop using its membership.
"""

from raftkv.raft.messages import EntryKind
from tests.simulator.invariants.base import Invariant
from tests.simulator.member import SimulatedMember


class MembershipInForce(Invariant):
    name = "membership in force"

    def after_step(self, member: SimulatedMember) -> None:
        assert member.replica is not None
        node = member.replica.node
        index = node.membership_index
        if index <= node.log.snapshot_index:
            return  # this membership came with the snapshot
        self.require(
            index <= len(member.log),
            f"member {member.id} uses the membership of entry {index}, which was cut from its log",
        )
        entry = member.log[index - 1]
        is_same = entry.kind == EntryKind.MEMBERSHIP and entry.data == node.membership.encode()
        self.require(is_same, f"member {member.id} uses {node.membership}, but entry {index} says something else")
