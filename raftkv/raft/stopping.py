"""A clean stop that leaves no entry in this member's log which others have applied, and this member has not.

A member with user code would execute such an entry at its next start, perhaps with edited code, and so with another
result. Under load, a follower always has such an entry, because it learns of a commit together with the next entry. So
a stopping follower takes no more entries (`RaftState.is_stopping`), and stays until its own log is committed.
"""

from collections.abc import Container

from msgspec.structs import replace

from raftkv.raft.membership import are_enough
from raftkv.raft.messages import Append
from raftkv.raft.state import Mode, RaftState, Role


def without_new_entries(state: RaftState, message: Append) -> Append:
    """Return what a stopping follower takes of an Append.

    It takes everything until it has an entry of the leader's term, because the leader can commit nothing without one.
    From then on, its whole log agrees with the leader's."""
    log = state.log
    if log.last_term != message.term:
        return message
    return replace(message, prev_index=log.last_index, prev_term=log.last_term, entries=[])


def may_leave(state: RaftState, connected: Container[int]) -> bool:
    """Whether a stopping member has nothing more to learn from the connected members, and nothing to tell them."""
    log = state.log
    is_settled = log.commit == log.last_index and log.last_term == state.term
    if state.role is Role.LEADER:
        followers = [each for peer, each in state.progress.items() if peer in connected]
        is_told = all(each.commit_told >= each.next - 1 for each in followers if each.mode is Mode.REPLICATE)
        return not followers or (is_settled and is_told)
    if state.leader_id in connected:
        return is_settled
    return not are_enough(state.voter_sets, connected)  # otherwise they elect a leader


def has_entries_in_doubt(state: RaftState) -> bool:
    """Whether a leader may have committed this member's last entry without telling it. A leader's own entries count
    only if it has announced them. Otherwise only a successor can commit them, whose log is longer then."""
    log = state.log
    are_own = state.vote == state.id and log.last_term == state.term
    return log.commit < (state.announcements.highest if are_own else log.last_index)
