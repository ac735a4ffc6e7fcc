"""A member sends a vote or an acknowledgement only after its own disk has what the message promises.

The paper, figure 2, about term, vote and log: "Updated on stable storage before responding to RPCs". A member that
forgets a promise in a crash could break it after the restart: it could vote twice in a term, or lose an entry that the
leader counted.
"""

from raftkv.raft.messages import AppendReply, HeartbeatReply, SnapshotReply, VoteReply, VoteRequest
from raftkv.raft.state import FORGOTTEN
from raftkv.wire.peer import PeerMessage
from tests.simulator.invariants.base import Invariant
from tests.simulator.member import SimulatedMember


class DurablePromises(Invariant):
    name = "durable before promised"

    def on_send(self, member: SimulatedMember, peer: int, message: PeerMessage) -> None:
        if isinstance(message, VoteRequest) and not message.pre:
            self._require_vote(member, message.term, member.id)
        elif isinstance(message, VoteReply) and message.granted and not message.pre:
            self._require_vote(member, message.term, peer)
        elif isinstance(message, AppendReply):
            self._require_term(member, message.term)
            if message.accepted and message.match_index:
                self._require_entry(member, message.match_index, self._leaders_term(peer, message))
        elif isinstance(message, SnapshotReply):
            self._require_term(member, message.term)
            if message.installed:
                self._require_entry(member, message.index, None)
        elif isinstance(message, HeartbeatReply):
            self._require_term(member, message.term)

    def _require_vote(self, member: SimulatedMember, term: int, candidate: int) -> None:
        if member.disk.hard_state.term > term:
            return  # the disk already has a newer term, so the member can never vote in this term again
        durable = member.disk.votes.get(term)
        if durable == FORGOTTEN:
            return  # it has learned of its lost data right after it had voted. This mark forbids any further vote
        self.require(
            durable == candidate,
            f"member {member.id} votes for {candidate} in term {term}, but its disk has a vote for {durable}",
        )

    def _require_term(self, member: SimulatedMember, term: int) -> None:
        durable = member.disk.hard_state.term
        self.require(
            durable >= term, f"member {member.id} sends a message of term {term}, but its disk has term {durable}"
        )

    def _leaders_term(self, leader_id: int, reply: AppendReply) -> int | None:
        """Return the term of the acknowledged entry in the leader's log. Return None when the leader no longer leads
        that term."""
        leader = self.observed.members[leader_id]
        if leader.replica is None or leader.replica.node.term != reply.term or reply.match_index > len(leader.log):
            return None
        return leader.log[reply.match_index - 1].term

    def _require_entry(self, member: SimulatedMember, index: int, term: int | None) -> None:
        if term is None:
            has = any(found == index for found, _ in member.disk.ever_durable)
        else:
            has = (index, term) in member.disk.ever_durable
        self.require(
            has, f"member {member.id} acknowledges entry {index} of term {term}, but its disk does not have it"
        )
