"""Follower commit: a follower that is a quorum together with the leader commits an entry before the leader does.

The follower knows what its own disk has. The leader *announces* what the leader's disk has, in `Append.synced`::

    follower                          leader
       │ <─────────────────────── entry ─ │ sync
    sync <──────────────── announcement ─ │
       │ commits, applies, replies        │
       │ ── acknowledgement ────────────> │ commits

The layer above chooses the entries that are worth it (`replica/announcer.py`).

**The entry is committed.** It is of the present term, and a quorum had it on disk before any of them took a later term.
So every later leader has it (paper, 5.4.2). The leader would commit it on the acknowledgement, and an announcement
that is lost or ignored only costs time. The membership is committed, so a later one follows the entry in the log, and
needs a quorum of the present voters first.

**The leader is not the first to know.** A client may have its reply while `log.commit` at the leader is lower. Only
announced entries can be in that state, so `RaftState.commit_bound` covers all acknowledged writes. An announcement is
*open* until the leader has committed its entry. These rules keep reads linearizable, and writes durable:

- A read round must learn what the followers with open announcements had committed when it began. Their answers to the
  round carry their commit indexes, so a read waits for no disk.
- An answer proves nothing about an announcement on an earlier link. The follower may have replied to its client,
  restarted, and forgotten its commit index. Only the leader's own commit settles that announcement. A restart always
  replaces the link before the leader gets another answer.
- A member that has lost its data may have committed announced entries before. It has caught up only when it has those,
  too (`Append.announced`). Otherwise it could help to elect a leader without them.

A lease lets the leader read without asking anybody, so a leader with leases announces nothing.
"""

from raftkv.raft.membership import are_enough
from raftkv.raft.messages import Append, HeartbeatReply
from raftkv.raft.state import RaftState


def is_due(state: RaftState, peer: int) -> bool:
    """Whether the leader may announce a wanted entry to `peer`, and has not done so yet."""
    index = min(state.announcements.wanted, state.log.synced)
    return (
        index > state.log.commit
        and index > state.announcements.sent.get(peer, 0)
        and index >= state.term_start
        and not state.settings.lease_drift_percent_max
        and state.membership_is_committed
        and are_enough(state.voter_sets, (peer,))
        and index < state.progress[peer].next
    )


def announce(state: RaftState, peer: int) -> int:
    """Return the index to announce to `peer`, and note it as open. 0: there is none."""
    if not is_due(state, peer):
        return 0
    announcements = state.announcements
    announcements.sent[peer] = announcements.highest = min(announcements.wanted, state.log.synced)
    return announcements.highest


def on_link_reset(state: RaftState, peer: int) -> None:
    """Note that the announcements to `peer` were made on an earlier link, so its answers no longer settle them."""
    announcements = state.announcements
    announcements.on_earlier_link = max(announcements.on_earlier_link, announcements.sent.pop(peer, 0))


def reported_commit(state: RaftState, reply: HeartbeatReply) -> int:
    """Return the index up to which the sender has committed announced entries."""
    return min(reply.commit, state.announcements.highest)


def is_settled(state: RaftState, announced: int, round_number: int) -> bool:
    """Whether `log.commit` covers all that followers had committed when this read round began. `announced`: the highest
    announced index at that time."""
    announcements, commit = state.announcements, state.log.commit
    open_peers = [peer for peer, index in announcements.sent.items() if index > commit]
    have_answered = all(state.progress[peer].round >= round_number for peer in open_peers)
    return announced <= commit or (have_answered and announcements.on_earlier_link <= commit)


def has_all_acknowledged(message: Append, match: int) -> bool:
    """Whether a log that agrees with the leader's up to `match` has every write that a client may have seen."""
    return match >= max(message.commit, message.announced)


def committable(state: RaftState) -> int:
    """Return the last entry that the disks of both this member and the leader have, if this member may commit it.
    Otherwise 0. An entry of the present term is the leader's, and so are all entries before it (paper, 5.3).

    A member that has lost its data commits nothing by itself, because it may have forgotten a later term."""
    log = state.log
    index = min(state.announcements.received, log.synced)
    return index if index > log.commit and log.term(index) == state.term and not state.is_blank else 0
