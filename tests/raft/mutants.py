"""Bugs that are put back on purpose, to prove that the checkers find them.

Each bug is a function that takes pytest's `monkeypatch` and changes the product during one test. Its docstring
describes the bug. `MUTANTS` names the rules that the bug may break. Some schedule of a fixed set must report one of
them.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from typing import Any

import pytest

from raftkv.raft import changes, election, reads, replication, state
from raftkv.raft import membership as membership_module
from raftkv.raft import node as node_module
from raftkv.raft.log import Log
from raftkv.raft.membership import Membership, Memberships, check_target
from raftkv.raft.messages import (
    Append,
    AppendReply,
    Entry,
    EntryKind,
    HardState,
    Heartbeat,
    HeartbeatReply,
    RaftMessage,
)
from raftkv.raft.node import Node, Output
from raftkv.raft.replication import advance_commit
from raftkv.raft.state import Mode, Progress, Role, agreed

Mutant = Callable[[pytest.MonkeyPatch], None]


def acknowledges_before_sync(patch: pytest.MonkeyPatch) -> None:
    """Promises leave at once, whatever the disk is doing."""

    def send_after_sync(self: Node, peer: int, message: RaftMessage, *, needs_entries: bool = True) -> None:
        self.send(peer, message)

    patch.setattr(Node, "send_after_sync", send_after_sync)


def counts_itself_before_sync(patch: pytest.MonkeyPatch) -> None:
    """The leader counts its own entries as soon as it has them in memory."""

    def commit(node: Node) -> None:
        index = agreed(node.counted, attrgetter("match"), node.log.last_index)
        if index >= node.term_start:
            advance_commit(node, index)

    patch.setattr(replication, "commit_what_a_quorum_has", commit)


def commits_an_old_term_by_counting(patch: pytest.MonkeyPatch) -> None:
    """The figure 8 rule is missing."""

    def commit(node: Node) -> None:
        advance_commit(node, agreed(node.counted, attrgetter("match"), node.log.synced))

    patch.setattr(replication, "commit_what_a_quorum_has", commit)


def votes_without_persisting(patch: pytest.MonkeyPatch) -> None:
    """The term gets to the disk, the vote does not."""
    take_output = Node.take_output

    def forgetful(self: Node) -> Output:
        output = take_output(self)
        if output.hard_state is not None:
            output.hard_state = HardState(output.hard_state.term, 0, output.hard_state.commit)
        return output

    patch.setattr(Node, "take_output", forgetful)


def forgets_its_vote_when_stepping_down(patch: pytest.MonkeyPatch) -> None:
    """Following a leader of the same term clears the vote (ExRaft's E7)."""
    on_tick = Node.on_tick

    def forgetful(self: Node, now_ms: int) -> None:
        on_tick(self, now_ms)
        if self.role is Role.FOLLOWER:
            self.vote = 0

    patch.setattr(Node, "on_tick", forgetful)


def votes_for_outdated_logs(patch: pytest.MonkeyPatch) -> None:
    """The election restriction of 5.4.1 is missing."""
    patch.setattr(Log, "is_up_to_date", lambda self, last_index, last_term: True)


def compares_logs_by_length_alone(patch: pytest.MonkeyPatch) -> None:
    """A longer log wins, even if its last term is older."""
    patch.setattr(Log, "is_up_to_date", lambda self, last_index, last_term: last_index >= self.last_index)


def takes_half_for_a_majority(patch: pytest.MonkeyPatch) -> None:
    """ceil(n/2), ExRaft's E1: two of four."""
    patch.setattr(membership_module, "majority", lambda voters, min_majority=0: max((voters + 1) // 2, min_majority))


def vouches_for_a_cut_suffix(patch: pytest.MonkeyPatch) -> None:
    """Entries that were cut and written again count as durable because of their first copy (the ABA problem)."""

    def cut_from(self: Node, index: int) -> None:
        self.log.cut_from(index)
        self._unwritten = [entry for entry in self._unwritten if entry.index < index]

    patch.setattr(Node, "cut_from", cut_from)


def acknowledges_its_own_last_index(patch: pytest.MonkeyPatch) -> None:
    """The follower acknowledges its own last entry instead of the last entry of the message (ExRaft's E5)."""
    send_after_sync = Node.send_after_sync

    def boastful(self: Node, peer: int, message: RaftMessage, *, needs_entries: bool = True) -> None:
        if isinstance(message, AppendReply) and message.accepted:
            message = AppendReply(message.term, True, message.prev_index, self.log.last_index, 0, 0)
        send_after_sync(self, peer, message, needs_entries=needs_entries)

    patch.setattr(Node, "send_after_sync", boastful)


def commits_beyond_the_append(patch: pytest.MonkeyPatch) -> None:
    """The follower commits up to the leader's commit index, even where its log may differ (ExRaft's E6)."""
    on_append = replication.on_append

    def believing(node: Node, sender: int, message: Append) -> None:
        on_append(node, sender, message)
        advance_commit(node, min(message.commit, node.log.last_index))

    patch.setitem(node_module._HANDLERS, (Role.FOLLOWER, Append), believing)


def heartbeats_carry_the_whole_commit(patch: pytest.MonkeyPatch) -> None:
    """A heartbeat carries the leader's whole commit index. It should end where the follower is known to have the
    log."""

    def send_heartbeats(node: Node, peers: Iterable[int]) -> None:
        for peer in peers:
            node.progress[peer].commit_told = node.log.commit
            node.send(peer, Heartbeat(node.term, node.log.commit, node.round))

    patch.setattr(replication, "send_heartbeats", send_heartbeats)
    patch.setattr(reads, "send_heartbeats", send_heartbeats)


def cuts_without_conflict(patch: pytest.MonkeyPatch) -> None:
    """The log is cut after each message, so a late message removes acknowledged entries."""

    def on_append(node: Node, sender: int, message: Append) -> None:
        replication.follow(node, sender)
        if node.log.has(message.prev_index, message.prev_term):
            if message.prev_index < node.log.last_index:
                node.cut_from(message.prev_index + 1)
            node.accept(message.entries)
            match = message.prev_index + len(message.entries)
            advance_commit(node, min(message.commit, match))
            node.send_after_sync(sender, AppendReply(node.term, True, message.prev_index, match, 0, 0))
        else:
            node.send_after_sync(sender, replication._rejection(node, message))

    patch.setitem(node_module._HANDLERS, (Role.FOLLOWER, Append), on_append)


def skips_the_consistency_check(patch: pytest.MonkeyPatch) -> None:
    """Entries are accepted whatever comes before them, as long as there is no gap."""
    patch.setattr(replication, "_rejection", lambda node, message: _rejection_or_taken(node, message))


def _rejection_or_taken(node: Node, message: Append) -> AppendReply:
    if message.prev_index > node.log.last_index:
        return AppendReply(node.term, False, message.prev_index, 0, node.log.last_index, node.log.last_term)
    entries: Sequence[Entry] = message.entries
    if entries and entries[0].term >= node.log.term(message.prev_index):
        if message.prev_index < node.log.last_index:
            node.cut_from(message.prev_index + 1)
        node.accept(entries)
    return AppendReply(node.term, True, message.prev_index, message.prev_index + len(entries), 0, 0)


def confirms_reads_by_itself(patch: pytest.MonkeyPatch) -> None:
    """The leader believes that it still leads (ExRaft's E2)."""

    def begin_round(node: Node) -> int:
        node.round += 1
        node.confirmed_round = node.round
        return node.round

    patch.setattr(reads, "begin_round", begin_round)


def forgets_its_vote_when_an_election_is_triggered(patch: pytest.MonkeyPatch) -> None:
    """After an operator has triggered an election, the member may vote for another candidate in the same term (ExRaft's
    E7)."""

    def become_candidate(node: Node, *, forced: bool = False) -> None:
        election.become_candidate(node, forced=forced)
        node.vote = 0

    patch.setattr(node_module, "become_candidate", become_candidate)


def confirms_reads_by_any_answer(patch: pytest.MonkeyPatch) -> None:
    """Any answer to any heartbeat, also one sent before the round began, confirms the newest round."""

    def on_heartbeat_reply(node: Node, sender: int, reply: object) -> None:
        progress: Progress = node.progress[sender]
        progress.heard_ms = node.now_ms
        progress.round = node.round
        reads._count(node)

    patch.setitem(node_module._HANDLERS, (Role.LEADER, HeartbeatReply), on_heartbeat_reply)


def reads_before_its_first_commit(patch: pytest.MonkeyPatch) -> None:
    """A new leader takes its commit index for the newest one (ExRaft's E3)."""
    patch.setattr(Node, "leads_and_is_ready", property(lambda self: self.role is Role.LEADER))


def never_asks_for_lost_appends(patch: pytest.MonkeyPatch) -> None:
    """If the last message was lost, it is never sent again."""
    patch.setattr(replication, "look_for_lost_appends", lambda node: None)


# ---- bugs of memberships, snapshots and leadership transfer. Schedules with `changing=True` find them


def counts_only_the_new_voters(patch: pytest.MonkeyPatch) -> None:
    """During a joint membership, a majority of the new voters is enough."""
    patch.setattr(
        state, "voter_sets_of", lambda membership, me, least: membership_module.voter_sets_of(membership, me, least)[:1]
    )


def counts_a_leader_that_is_no_voter(patch: pytest.MonkeyPatch) -> None:
    """A leader that removes itself counts its own disk and vote."""

    def voter_sets_of(membership: Membership, me: int, least: int) -> tuple[membership_module.VoterSet, ...]:
        voter_sets = membership_module.voter_sets_of(membership, me, least)
        return tuple(membership_module.VoterSet(voter_set.peers, True, voter_set.needed) for voter_set in voter_sets)

    patch.setattr(state, "voter_sets_of", voter_sets_of)


def counts_learners(patch: pytest.MonkeyPatch) -> None:
    """Learners count as voters, but the necessary number stays the same."""

    def voter_sets_of(membership: Membership, me: int, least: int) -> tuple[membership_module.VoterSet, ...]:
        others = tuple(learner for learner in membership.learners if learner != me)
        voter_sets = membership_module.voter_sets_of(membership, me, least)
        return tuple(
            membership_module.VoterSet((*voter_set.peers, *others), voter_set.has_self, voter_set.needed)
            for voter_set in voter_sets
        )

    patch.setattr(state, "voter_sets_of", voter_sets_of)


def changes_before_its_first_commit(patch: pytest.MonkeyPatch) -> None:
    """There is no joint step, and the leader does not wait for an entry of its own term. (This bug of single-server
    changes was found in 2015.)"""

    def propose(node: Node, target: Membership) -> int:
        check_target(node.membership, target, 0)
        return node.append_own(EntryKind.MEMBERSHIP, target.encode())

    patch.setattr(changes, "propose", propose)


def skips_the_joint_step(patch: pytest.MonkeyPatch) -> None:
    """Any set of voters can replace any other in one step."""
    patch.setattr(changes, "first_step", lambda now, target: target)


def goes_by_a_membership_that_was_cut(patch: pytest.MonkeyPatch) -> None:
    """If a membership is cut from the log, the member continues to use it."""
    patch.setattr(Memberships, "cut_from", lambda self, index: None)


def forgets_to_leave_the_joint_membership(patch: pytest.MonkeyPatch) -> None:
    """Only the leader that began a change ends it."""
    on_elected = Node.on_elected

    def forgetful(node: Node) -> None:
        on_elected(node)
        node.is_changing = False

    patch.setattr(Node, "on_elected", forgetful)


def only_voters_of_the_newest_membership_stand(patch: pytest.MonkeyPatch) -> None:
    """A member that the newest membership leaves out never stands for election. It may have the only log with this
    membership, so that nobody else can be elected."""
    patch.setattr(Node, "may_campaign", property(lambda self: self.id in self.voters))


def lone_voter_leads_before_its_term_is_durable(patch: pytest.MonkeyPatch) -> None:
    """A lone voter leads at once, because it needs no other vote. But its term is not on disk yet, and there may be
    learners."""
    set_term_and_vote = Node.set_term_and_vote

    def hasty(self: Node, term: int, vote: int) -> None:
        set_term_and_vote(self, term, vote)
        self._durable_term = term

    patch.setattr(Node, "set_term_and_vote", hasty)


def keeps_a_conflicting_log_behind_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    """The log after a snapshot is kept, even if it differs from the snapshot."""
    patch.setattr(Node, "install_snapshot", _install_and_keep)


def _install_and_keep(node: Node, index: int, term: int, membership: Membership) -> bool:
    if index <= node.log.commit:
        return False
    if index < node.log.last_index:
        advance_commit(node, index)
        node.compact(index)
    else:
        node.reset_to_snapshot(index, term, membership)
    return True


def vouches_for_what_a_snapshot_replaced(patch: pytest.MonkeyPatch) -> None:
    """Entries that a snapshot has replaced count as durable because of their old writes (the ABA problem)."""

    def reset_to_snapshot(self: Node, index: int, term: int, membership: Membership) -> None:
        in_flight, self._unsynced = self._unsynced, deque()
        begin_behind_properly(self, index, term, membership)
        self._unsynced = in_flight

    begin_behind_properly = Node.reset_to_snapshot
    patch.setattr(Node, "reset_to_snapshot", reset_to_snapshot)


def writes_what_lies_below_the_base(patch: pytest.MonkeyPatch) -> None:
    """Pending entries are written although the log now begins after them."""

    def begin_behind(self: Node, index: int) -> None:
        self.memberships.compact(index)
        self._snapshot_position = (index, self.log.snapshot_term)

    patch.setattr(Node, "_begin_behind", begin_behind)


def snapshot_needs_no_term(patch: pytest.MonkeyPatch) -> None:
    """A member restarts with the term on its disk, although its snapshot has a later term."""
    init = Node.__init__

    def forgetful(self: Node, *arguments: Any, **named: Any) -> None:
        init(self, *arguments, **named)
        self.term = self._durable_term = named["hard_state"].term

    patch.setattr(Node, "__init__", forgetful)


# ---- bugs that the core's assertions stop


def keeps_progress_of_an_earlier_term(patch: pytest.MonkeyPatch) -> None:
    """A leader that is elected again still believes what the others acknowledged in its earlier term."""
    forget_leading = election._forget_leading

    def remembering(node: Node) -> None:
        progress = node.progress
        forget_leading(node)
        node.progress = progress

    patch.setattr(election, "_forget_leading", remembering)


def probes_below_the_match(patch: pytest.MonkeyPatch) -> None:
    """After a rejection or on a new link, the leader goes back to entries that are acknowledged."""

    def become_probe(self: Progress, next_index: int) -> None:
        self._begin(Mode.PROBE)
        self.next = max(next_index - 1, 1)

    patch.setattr(Progress, "become_probe", become_probe)


def leaks_its_window(patch: pytest.MonkeyPatch) -> None:
    """The bytes of Appends that may be lost still count as in flight."""
    begin = Progress._begin

    def leaking(self: Progress, mode: Mode) -> None:
        inflight_bytes = self.inflight_bytes
        begin(self, mode)
        self.inflight_bytes = inflight_bytes

    patch.setattr(Progress, "_begin", leaking)


def names_itself_after_stepping_down(patch: pytest.MonkeyPatch) -> None:
    """A leader that has lost its quorum still sends clients to itself."""
    patch.setattr(reads, "become_follower", lambda node, term, _: election.become_follower(node, term, node.leader_id))


SAFETY = frozenset(
    {
        "election safety",
        "one vote in a term",
        "log matching",
        "leader completeness",
        "only the own term is counted",
        "state machine safety",
        "committed is durable",
        "synced is durable",
        "the core's own invariant",
        "written behind the base",
        "the newest membership counts",
        "only voters lead",
    }
)

MUTANTS: list[tuple[Mutant, frozenset[str]]] = [
    (acknowledges_before_sync, SAFETY),
    (counts_itself_before_sync, SAFETY),
    (commits_an_old_term_by_counting, SAFETY),
    (votes_without_persisting, SAFETY),
    (forgets_its_vote_when_stepping_down, SAFETY),
    (forgets_its_vote_when_an_election_is_triggered, SAFETY),
    (votes_for_outdated_logs, SAFETY),
    (compares_logs_by_length_alone, SAFETY),
    (takes_half_for_a_majority, SAFETY),
    (vouches_for_a_cut_suffix, SAFETY),
    (acknowledges_its_own_last_index, SAFETY),
    (commits_beyond_the_append, SAFETY),
    (heartbeats_carry_the_whole_commit, SAFETY),
    (cuts_without_conflict, SAFETY),
    (skips_the_consistency_check, SAFETY),
    (confirms_reads_by_itself, frozenset({"no stale read"})),
    (reads_before_its_first_commit, frozenset({"no stale read"})),
    (never_asks_for_lost_appends, frozenset({"liveness"})),
]

CHANGING_MUTANTS: list[tuple[Mutant, frozenset[str]]] = [
    (counts_only_the_new_voters, SAFETY),
    (counts_a_leader_that_is_no_voter, SAFETY),
    (counts_learners, SAFETY),
    (changes_before_its_first_commit, SAFETY),
    (skips_the_joint_step, SAFETY),
    (goes_by_a_membership_that_was_cut, SAFETY),
    (forgets_to_leave_the_joint_membership, frozenset({"liveness"})),
    (keeps_a_conflicting_log_behind_a_snapshot, SAFETY),
]

ASSERTED_MUTANTS: list[tuple[Mutant, str]] = [
    (keeps_progress_of_an_earlier_term, "assert not state.progress"),
    (probes_below_the_match, "assert progress.match < progress.next"),
    (leaks_its_window, "assert self.inflight or not self.inflight_bytes"),
    (names_itself_after_stepping_down, "assert leader_id != state.id"),
    (forgets_its_vote_when_an_election_is_triggered, "assert state.vote == state.id"),
]
"""Each with the assertion that must stop it."""
