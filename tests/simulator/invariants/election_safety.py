"""At most one member leads in each term.

The paper, figure 3, Election Safety: "at most one leader can be elected in a given term". The reason is in section 5.2:
"Each server will vote for at most one candidate in a given term". We check both, across all restarts of all members.
"""

from raftkv.raft.messages import VoteReply, VoteRequest
from raftkv.raft.state import Role
from raftkv.wire.peer import PeerMessage
from tests.simulator.invariants.base import Invariant, ObservedCluster
from tests.simulator.member import SimulatedMember


class ElectionSafety(Invariant):
    name = "election safety"

    def __init__(self, observed: ObservedCluster) -> None:
        super().__init__(observed)
        self._votes: dict[tuple[int, int], int] = {}

    def after_step(self, member: SimulatedMember) -> None:
        assert member.replica is not None
        node = member.replica.node
        if node.role is Role.LEADER:
            leader = self.observed.leaders.setdefault(node.term, member.id)
            self.require(leader == member.id, f"both {leader} and {member.id} lead term {node.term}")

    def on_send(self, member: SimulatedMember, peer: int, message: PeerMessage) -> None:
        if isinstance(message, VoteReply) and message.granted and not message.pre:
            self._check_vote(member.id, message.term, peer)
        elif isinstance(message, VoteRequest) and not message.pre:
            self._check_vote(member.id, message.term, member.id)

    def _check_vote(self, voter: int, term: int, candidate: int) -> None:
        earlier = self._votes.setdefault((voter, term), candidate)
        self.require(earlier == candidate, f"member {voter} voted for {earlier} and for {candidate} in term {term}")
