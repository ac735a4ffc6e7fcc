"""Handing over leadership (thesis, 3.10): wait until the target has all entries, then tell it to stand for election.

The target's election is an ordinary one in a new term. The only differences: the target does not wait for a timeout,
and voters answer although they hear a leader. So nothing can go wrong that could not go wrong in any election. If the
target does not stand, or does not win, the leader goes on after an election timeout.

Two kinds of leaders must go, and hand over first if they can (`leave`): a leader that is no voter any more, and a
leader whose own disk does not answer. The latter could still commit by the disks of the others, but it can promise
nothing.
"""

from raftkv.errors import NotLeader, NotVoter
from raftkv.raft.election import become_candidate, become_follower
from raftkv.raft.messages import TimeoutNow
from raftkv.raft.state import RaftState, Role


def start(state: RaftState, target: int | None) -> None:
    """Begin to hand over to `target`, or to the best successor (`Node.transfer_leadership`)."""
    if state.role is not Role.LEADER:
        raise NotLeader(state.leader_id)
    if target is None:
        target = _best(state)
    if target is None or target not in state.voters:
        raise NotVoter(
            f"leadership cannot go to member {target}: it has no vote in this cluster"
            if target
            else "no other voter has been heard lately"
        )
    if target != state.id and state.transferring != target:
        state.transferring = target
        state.transfer_told = False
        state.transfer_due_ms = state.now_ms + state.settings.election_timeout_ms_max


def _best(state: RaftState) -> int | None:
    """The best successor among the voters that were heard lately. During a change of the members, one of the
    new voters."""
    limit_ms = state.settings.election_timeout_ms_min
    heard = [peer for peer in state.voter_sets[0].peers if state.now_ms - state.progress[peer].heard_ms <= limit_ms]
    return state.best_successor(heard)


def hand_over_when_equal(state: RaftState) -> None:
    """Tell the target to stand once it has all entries. Called with each output while `transferring`."""
    target = state.transferring
    assert target is not None
    assert target in state.voter_peers
    if not state.transfer_told and state.progress[target].match == state.log.last_index:
        state.lease_is_over = True  # the target's election waits for no lease
        state.send(target, TimeoutNow(state.term))
        state.transfer_told = True


def on_heartbeat_due(state: RaftState) -> None:
    """Repeat the message to the target, since it may be lost. Give up a transfer that takes too long. Begin one if this
    leader must go."""
    state.transfer_told = False
    if state.transferring is not None and state.now_ms >= state.transfer_due_ms:
        state.transferring = None
        if _must_go(state):
            become_follower(state, state.term, None)
    elif state.transferring is None and _must_go(state):
        leave(state)


def _must_go(state: RaftState) -> bool:
    is_gone = state.id not in state.voters and state.membership_is_committed
    return is_gone or (state.disk_is_stalled and len(state.voters) > 1)


def leave(state: RaftState) -> None:
    """Hand over if there is somebody to hand over to. Otherwise step down."""
    target = _best(state)
    if target is None:
        become_follower(state, state.term, None)
    else:
        start(state, target)


def on_timeout_now(state: RaftState, sender: int, _message: TimeoutNow) -> None:
    if state.leader_id in (None, sender) and state.may_campaign:
        become_candidate(state, forced=True)
