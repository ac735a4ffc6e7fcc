"""Members compare their chains (`chain.py`), and search for the first entry at which they differ.

Each member asks all others for their chains after some entries that it has applied, and judges only itself:

    just started              It is not ready and runs no effects until it has caught up and compared.
    differs from the leader   The leader answers its clients, as it does for a member that has just started.
    differs from a majority   It is *outvoted*: it also refuses local reads, hands over leadership, and takes no
                              snapshots. It keeps voting and storing entries.
    differs since a restart   If it differs from the leader under which it has restarted, it exits. Otherwise a rolling
                              restart with edited code would outvote the member that has acknowledged the writes.

A majority is a quorum with the same chain at one entry. Chains that differ never meet again, so an outvoted member
belongs to no later majority, and a quorum remains. Only a member whose state is replaced can change sides. If its old
votes then leave no quorum, the votes are counted again. Without a majority, nobody is outvoted.

Members also know hashes of each other's code, so they need not wait for the first write that differs. One with other
code than the leader lets the leader answer. A leader hands over if a majority agrees on other code, because the cluster
would keep their results, and not those that it acknowledges. Its successor must have the same data so far.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftkv.machine.user_code import user_code_of
from raftkv.raft.membership import are_enough
from raftkv.raft.state import Role
from raftkv.replica.changes.chain import differing_commands
from raftkv.replica.changes.recorder import ChangeRecorder
from raftkv.replica.events import DiffersSinceRestart, Divergence
from raftkv.replica.forwarding.leader_sync import LeaderSyncReceiver
from raftkv.replica.part import Handlers, Part, ReplicaContext, Tick
from raftkv.replica.parts.effects import Effects
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.wire.peer import ChainQuery, ChainReply, ChainSample

INTERVAL_MS: Final = 250
STARTING_INTERVAL_MS: Final = 20
PATIENCE_MS: Final = 2000
"""How long a member that has caught up waits for answers that decide its first comparison."""

OUTVOTED: Final = "the data of this member differs from that of a majority"


@dataclass
class _Difference:
    """A binary search for the first entry at which a peer differs.

    latest: the newest entry that was compared.
    low, high: the chains differ after `high`. After `low`, they are equal (`is_exact`) or unknown.
    commands: those whose digests differ at `high`.
    """

    latest: int
    high: int
    commands: list[str]
    low: int = 0
    is_exact: bool = True

    @property
    def is_found(self) -> bool:
        return self.high - self.low <= 1

    @property
    def middle(self) -> int:
        return (self.low + self.high) // 2


@dataclass
class _Peer:
    """What this member knows of another member's chain.

    chains: its last reply, by index. equal_at: the newest entry after which it had this member's chain.
    """

    chains: dict[int, int] = field(default_factory=dict)
    difference: _Difference | None = None
    is_outvoted: bool = False
    equal_at: int = -1


class ChainComparison(Part):
    def __init__(
        self,
        replica_context: ReplicaContext,
        recorder: ChangeRecorder,
        snapshots: Snapshots,
        effects: Effects,
        sync_receiver: LeaderSyncReceiver,
    ) -> None:
        super().__init__(replica_context)
        self.divergence: Divergence | None = None
        self._has_user_code = user_code_of(replica_context.state.machine) is not None
        self.is_starting = self._has_user_code
        """Whether the first comparison is still to come."""

        self._recorder = recorder
        self._snapshots = snapshots
        self._effects = effects
        self._sync_receiver = sync_receiver
        self._peers: dict[int, _Peer] = {}
        self._linked_at: dict[int, int] = {}
        """Peer -> the last entry that this member had applied when their link came up."""

        self._majority: set[int] = set()
        """The members that have outvoted this one. Their votes also count while they are down."""

        self._asked: list[int] = []
        self._due_ms = 0
        self._caught_up: tuple[int, int] | None = None
        """While starting: the index and the time at which this member had caught up."""

        self._term_at_start = replica_context.node.term
        self._executed_at_start = max(recorder.replay_end, replica_context.state.applied)
        self._must_exit = False

        self._restrict()

    @property
    def _has_chain(self) -> bool:
        chain = self.replica_context.state.changes
        return bool(chain.value or chain.last_index) and self.replica_context.state.records_changes

    # ---- asking

    def on_role(self, entered: Sequence[Role]) -> None:
        if self.is_starting:
            self.wake()
        self._restrict()

    def poll(self) -> bool:
        return self.is_starting and self.replica_context.node.leader_id is not None

    def work(self) -> bool:
        has_caught_up = self._sync_receiver.is_current and self._sync_receiver.is_settled
        if self.is_starting and self._caught_up is None and has_caught_up:
            self._caught_up = self.replica_context.state.applied, self.replica_context.node.now_ms
            self._ask_all()
            self._judge()
        return False

    def on_tick(self, tick: Tick) -> None:
        if tick.now_ms >= self._due_ms and self._has_chain:
            self._ask_all()
            self._judge()
        elif self._has_user_code:
            self._restrict()
            self._leave_to_other_code()

    def _ask_all(self) -> None:
        """Under load, members are never at the same entry. But those that differ have all applied the oldest of the
        entries that they have told, so their votes can be counted there."""
        replica_context = self.replica_context
        self._due_ms = replica_context.node.now_ms + (INTERVAL_MS if self._caught_up is None else STARTING_INTERVAL_MS)
        self._asked = [replica_context.state.applied, *(each.latest for each in self._differences().values())]
        if self._caught_up is not None:
            self._asked.append(self._caught_up[0])
        for member in sorted(replica_context.links.connected & replica_context.node.members):
            if self._has_chain:
                self._ask(member)

    def _ask(self, member: int) -> None:
        indexes = {*self._asked}
        difference = self._differences().get(member)
        if difference is not None and not difference.is_found:
            indexes.add(difference.middle)
        self.replica_context.links.send(member, ChainQuery(sorted(indexes)))

    def messages(self) -> Handlers:
        return {ChainQuery: self._on_query, ChainReply: self._on_reply}

    def _on_query(self, sender: int, query: ChainQuery) -> None:
        recorder, applied = self._recorder, self.replica_context.state.applied
        indexes = sorted({min(index, applied) for index in query.indexes})
        samples = [ChainSample(index, recorder.chain_at(index), recorder.digests_at(index)) for index in indexes]
        self.replica_context.links.send(sender, ChainReply(samples, self.replica_context.is_outvoted))
        if (
            self._has_chain
            and self.replica_context.node.role is Role.LEADER
            and sender in self._majority_with_other_code()
        ):
            self._ask_all()  # it may just have caught up, and each write until the handover is at risk

    def on_link(self, peer: int, *, is_up: bool) -> None:
        self._peers.pop(peer, None)  # it may come back with other code or data
        self._linked_at[peer] = self.replica_context.state.applied

    def on_restored(self) -> None:
        self._peers, self._majority, self._caught_up = {}, set(), None
        self._judge()

    # ---- comparing with one peer

    def _on_reply(self, sender: int, reply: ChainReply) -> None:
        if not self._asked or any(each.index > self.replica_context.state.applied for each in reply.samples):
            return  # this incarnation has not asked for it
        peer = self._peers.setdefault(sender, _Peer())
        peer.chains = {each.index: each.chain for each in reply.samples if each.chain is not None}
        peer.is_outvoted = reply.is_outvoted
        has_progressed = False
        for sample in reply.samples:
            has_progressed |= self._compare(sender, sample)
        if has_progressed and peer.difference is not None and not peer.difference.is_found:
            self._ask(sender)
        if peer.is_outvoted and peer.difference is not None:
            # Its rebuild needs a snapshot. With nondeterministic code, a replay would differ again.
            self.replica_context.node.unreadable = max(self.replica_context.node.unreadable, peer.difference.high)
        self._judge()

    def _compare(self, member: int, sample: ChainSample) -> bool:
        """Return whether the search has made progress."""
        peer, index = self._peers[member], sample.index
        own, difference = self._recorder.chain_at(index), peer.difference
        is_known = own is not None and sample.chain is not None
        if is_known and own != sample.chain:
            commands = differing_commands(self._recorder.digests_at(index), sample.digests)
            if difference is None:
                peer.difference = _Difference(index, index, commands)
                return True
            difference.latest = max(difference.latest, index)
            if difference.low < index < difference.high:
                difference.high, difference.commands = index, commands
                return True
        elif difference is not None and difference.low < index < difference.high:
            difference.low, difference.is_exact = index, is_known
            return True
        elif is_known:
            self._on_equal(member, index)
        return False

    def _on_equal(self, member: int, index: int) -> None:
        """A member that is equal after a difference has been repaired."""
        peer = self._peers[member]
        peer.equal_at = max(peer.equal_at, index)
        if peer.difference is not None and index >= peer.difference.high:
            peer.difference = None
        if self.divergence is not None and index >= self.divergence.index:
            self._majority.discard(member)

    def _differences(self) -> dict[int, _Difference]:
        members = self.replica_context.node.members
        return {
            member: peer.difference for member, peer in self._peers.items() if peer.difference and member in members
        }

    # ---- the verdict

    def _judge(self) -> None:
        if not self._is_quorum(self._majority) or not self._leaves_quorum():
            self._majority = self._opposing_majority()
        if self._caught_up is not None and self._is_decided(*self._caught_up):
            self.is_starting, self._caught_up = False, None
        self._restrict()
        self._report(self._describe())
        self._exit_if_changed_by_restart()
        if self._majority:
            self._hand_over(self._majority)
        else:
            self._leave_to_other_code()

    def _is_quorum(self, members: Iterable[int]) -> bool:
        node, counted = self.replica_context.node, {*members}
        return bool(counted) and are_enough(node.voter_sets, counted, with_self=node.id in counted)

    def _leaves_quorum(self) -> bool:
        """Whether a quorum remains if this member is outvoted."""
        node = self.replica_context.node
        outvoted = {member for member, peer in self._peers.items() if peer.is_outvoted}
        return self._is_quorum(node.members - outvoted - {node.id})

    def _opposing_majority(self) -> set[int]:
        for member in self._differences():
            for index, chain in self._peers[member].chains.items():
                agreeing = {other for other, peer in self._peers.items() if peer.chains.get(index) == chain}
                if self._recorder.chain_at(index) not in (None, chain) and self._is_quorum(agreeing):
                    return agreeing
        return set()

    def _is_decided(self, index: int, since_ms: int) -> bool:
        """Whether the first comparison, at the entry `index`, is over."""
        node, own = self.replica_context.node, self._recorder.chain_at(index)
        if not self._has_chain or self._majority or node.now_ms >= since_ms + PATIENCE_MS:
            return True
        answers = {member: peer.chains[index] for member, peer in self._peers.items() if index in peer.chains}
        agreeing = [member for member, chain in answers.items() if chain == own]
        return self._is_quorum([node.id, *agreeing]) or node.members <= {node.id, *answers}

    def _restrict(self) -> None:
        replica_context, is_outvoted = self.replica_context, bool(self._majority)
        if is_outvoted != replica_context.is_outvoted:
            replica_context.is_outvoted = is_outvoted
            self._snapshots.refusal = OUTVOTED if is_outvoted else ""
            if is_outvoted:
                self._snapshots.interrupt(OUTVOTED)
            else:
                self._recorder.void_from(None)
        leader = replica_context.node.leader_id
        differs = leader in self._differences() or self._code_of(leader) != self._code_of(replica_context.node.id)
        replica_context.doubts_state = self.is_starting or is_outvoted or differs
        self._effects.set_paused(self.is_starting or is_outvoted)

    def _hand_over(self, successors: set[int]) -> None:
        node = self.replica_context.node
        able = [
            each for each in node.voter_peers if each in successors and each in self.replica_context.links.connected
        ]
        if able and node.leads_and_is_ready and node.transferring is None:
            node.transfer_leadership(node.best_successor(able))

    def _describe(self) -> Divergence | None:
        if self._majority and self.divergence is not None and self.divergence.is_outvoted:
            return self.divergence
        differences = self._differences()
        members = sorted(self._majority or differences)
        found = [differences[each] for each in members if each in differences and differences[each].is_found]
        if not found:
            return None
        first = min(found, key=lambda each: each.high)
        newest = self._snapshots.newest
        return Divergence(
            index=first.high,
            commands=first.commands if first.is_exact else [],
            members=members,
            is_outvoted=bool(self._majority),
            has_answered=bool(self._majority) and self._recorder.answered >= first.high,
            can_replay=bool(self._majority) and first.is_exact and (newest is None or newest.meta.index < first.high),
        )

    def _report(self, divergence: Divergence | None) -> None:
        if divergence is not None and divergence != self.divergence:
            self.replica_context.events.append(divergence)
            if divergence.can_replay and not divergence.has_answered:
                self._recorder.void_from(divergence.index)  # so that it can restart with the code of the majority
        self.divergence = divergence

    def _exit_if_changed_by_restart(self) -> None:
        """The hashes of the code play no part, because configuration also changes results."""
        node = self.replica_context.node
        found = self._differences().get(node.leader_id or 0)
        if self._must_exit or found is None or not (found.is_found and found.is_exact):
            return
        if node.term == self._term_at_start and found.high > self._executed_at_start:
            self._must_exit = True
            self.replica_context.events.append(DiffersSinceRestart(found.high, found.commands))

    # ---- other code

    def _code_of(self, member: int | None) -> str:
        """A member counts as having the code of this one until its offer arrives. So does one with other extensions,
        because these are used only when all members have them. With outcomes, no member runs another's writes."""
        offers = self.replica_context.admission.versions.offers
        if (
            own := offers.get(self.replica_context.node.id)
        ) is None or self.replica_context.state.system_machine.has_outcomes:
            return ""
        offer = offers.get(member or 0, own)
        if offer.extensions.keys() != own.extensions.keys():
            offer = own
        return offer.logic_hash

    def _majority_with_other_code(self) -> set[int]:
        node = self.replica_context.node
        codes = {member: self._code_of(member) for member in node.members & self.replica_context.links.connected}
        for code in {*codes.values()} - {self._code_of(node.id)}:
            if self._is_quorum(agreeing := {member for member, each in codes.items() if each == code}):
                return agreeing
        return set()

    def _leave_to_other_code(self) -> None:
        if self.replica_context.node.role is Role.LEADER:
            self._hand_over(set(filter(self._has_same_data, self._majority_with_other_code())))

    def _has_same_data(self, member: int) -> bool:
        """Whether a peer has reached this member's state, also for the entries that it had missed."""
        peer = self._peers.get(member, _Peer())
        is_equal = peer.difference is None and peer.equal_at >= self._linked_at.get(member, 0)
        return is_equal or not self._has_chain
