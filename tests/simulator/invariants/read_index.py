"""A read index covers all that was committed before the question for it, and a quorum stands behind it.

A leader must make sure that no newer leader has been elected (thesis, section 6.4). So after a follower has sent its
question, enough voters must have shown that they are still in the leader's term: by an answer to a heartbeat, or by the
question itself, if its sender has not lost its data. With leases, clocks do this.

Without a quorum, the index is nearly always right all the same. So the clients' history would hardly ever show it.
"""

from collections import defaultdict

from raftkv.raft.membership import Membership
from raftkv.raft.messages import HeartbeatReply
from raftkv.storage.interface import Write
from raftkv.wire.peer import Forward, ForwardReply, PeerMessage
from tests.simulator.invariants.base import Invariant, ObservedCluster
from tests.simulator.member import SimulatedMember


class ReadIndex(Invariant):
    name = "read index"

    def __init__(self, observed: ObservedCluster) -> None:
        super().__init__(observed)
        self._moment = 0
        """Counts the messages."""

        self._questions: dict[tuple[int, int, int], tuple[int, int, int]] = {}
        """(asker, leader, number) -> its moment, how many entries were committed, and the term that it confirms."""

        self._answered: defaultdict[tuple[int, int], dict[int, int]] = defaultdict(dict)
        """(leader, term) -> member -> the moment of its last answer to a heartbeat."""

        self._views: defaultdict[int, list[tuple[int, int, Membership]]] = defaultdict(list)
        """Member -> each term and membership that it has had, after the moment from which it had them."""

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        self.after_step(member)

    def after_step(self, member: SimulatedMember) -> None:
        if member.replica is not None:
            views, view = self._views[member.id], (member.replica.node.term, member.replica.node.membership)
            if not views or views[-1][1:] != view:
                views.append((self._moment, *view))

    def on_send(self, member: SimulatedMember, peer: int, message: PeerMessage) -> None:
        assert member.replica is not None
        self._moment += 1
        if isinstance(message, HeartbeatReply):
            self._answered[peer, message.term][member.id] = self._moment
        elif isinstance(message, Forward):
            key, node = (member.id, peer, message.request_id), member.replica.node
            self._questions.pop(key, None)  # of a former incarnation
            if not message.commands:
                self._questions[key] = self._moment, len(self.observed.committed), 0 if node.is_blank else node.term
        elif isinstance(message, ForwardReply) and (
            question := self._questions.pop((peer, member.id, message.request_id), None)
        ):
            moment, committed, term = question
            index = int(message.replies[0])
            self.require(index >= committed, f"{peer} gets {index}, but {committed} was committed when it asked")
            if not self.observed.settings.raft.lease_drift_percent_max:
                self.after_step(member)
                self.require(self._has_quorum(member.id, peer, term, moment), f"no quorum confirms {index} for {peer}")

    def _has_quorum(self, leader: int, asker: int, asker_term: int, moment: int) -> bool:
        """Whether there was one in any term and membership that the leader has had since the question."""
        for since, term, membership in reversed(self._views[leader]):
            agreeing = {member for member, at in self._answered[leader, term].items() if at > moment}
            if self.observed.is_quorum_of(membership, agreeing | {leader, asker if asker_term == term else leader}):
                return True
            if since < moment:
                break
        return False
