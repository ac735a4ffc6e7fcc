"""Changes of the members, as the leader executes them (paper, section 6; thesis, chapter 4).

::

    C --propose--> C,new (joint) --committed--> new --committed--> done          when the voters change
    C --propose--> new --committed--> done                                       when only learners or addresses change

Only one change is in progress at a time. None begins before the leader has committed an entry of its own term: until
then, a change that an earlier leader left unfinished may be in some logs, and its majority need not overlap with ours.
(That was the bug in the thesis's changes of one server at a time, found in 2015.) Every leader finishes the change that
it finds in its log.

A removed member still gets the log, until it has answered after it was told that the membership without it is
committed. Otherwise it would never learn of its removal, and would ask for votes for ever.

The leader makes a `joining` learner a voter once the learner has caught up. As in the thesis (4.2.1), this is measured
in rounds. A round begins with the leader's last index, and ends when the learner has that entry. If a round takes no
longer than an election timeout, a majority that includes the learner will not keep clients waiting.

A learner with the address of another member replaces this member: one change gives the learner its vote, and removes
the other one. The leader waits for that until the other one is silent, so it never drops a member that is connected.
"""

import msgspec

from raftkv.errors import HandingOver, NotLeader, UnstableConfig, UnstableLeader
from raftkv.raft import reads
from raftkv.raft.membership import Membership, check_target, first_step
from raftkv.raft.replication import append_membership
from raftkv.raft.state import CatchUpRound, RaftState, Role


def propose(state: RaftState, target: Membership) -> int:
    """Begin to change the members to `target`. `Node.propose_membership` describes the result and the errors."""
    if state.role is not Role.LEADER:
        raise NotLeader(state.leader_id)
    if state.transferring is not None:
        raise HandingOver(f"leadership goes to member {state.transferring}")
    if not state.leads_and_is_ready:
        raise UnstableLeader(f"leader {state.id} has not committed an entry of its term {state.term} yet")
    now = state.membership
    if now.is_joint or not state.membership_is_committed:
        raise UnstableConfig(f"the change at {state.membership_index} is not finished")
    check_target(now, target, state.settings.min_majority)
    step = first_step(now, target)
    return state.membership_index if step == now else append_membership(state, step)


def on_heartbeat_due(state: RaftState) -> None:
    if state.being_removed:
        _notify_removed(state)
    if state.membership.joining:
        _promote_learners(state)


def _notify_removed(state: RaftState) -> None:
    """Stop replicating to each removed member once it knows of its removal, or its time limit has passed."""
    if not state.membership_is_committed:
        return
    for peer, notice in list(state.being_removed.items()):
        progress = state.progress[peer]
        if state.now_ms >= notice.until_ms or 0 < notice.round <= progress.round:
            del state.being_removed[peer]
            state.keep_peers()
        elif not notice.round and progress.match >= state.membership_index:
            # The next heartbeats carry this round, and the commit index that tells the removal.
            notice.round = reads.begin_round(state)


def _promote_learners(state: RaftState) -> None:
    """Make voters of the learners that have caught up."""
    ready = [peer for peer in state.membership.joining if peer != state.id and _has_caught_up(state, peer)]
    is_free = state.leads_and_is_ready and state.membership_is_committed and not state.membership.is_joint
    if ready and is_free and state.transferring is None:
        silent = set(reads.silent_members(state))
        ready = [peer for peer in ready if _replaced_by(state.membership, [peer]) <= silent]
        if ready:
            propose(state, _promoted(state.membership, ready))


def _replaced_by(membership: Membership, learners: list[int]) -> set[int]:
    """Return the members that these learners replace, because they have the same addresses."""
    addresses = membership.addresses
    taken = {addresses[learner] for learner in learners if learner in addresses}
    return {member for member, address in addresses.items() if address in taken} - set(learners)


def _has_caught_up(state: RaftState, peer: int) -> bool:
    """Whether a learner has finished its round in time. If it was too slow, begin another round. The learner must have
    answered during the round, because it may have failed since an earlier answer."""
    progress, now_ms = state.progress[peer], state.now_ms
    round_ = state.catching_up.setdefault(peer, CatchUpRound(state.log.last_index, now_ms))
    if progress.match < round_.index or progress.heard_ms <= round_.begun_ms:
        return False
    if now_ms - round_.begun_ms <= state.settings.election_timeout_ms_max:
        return True
    state.catching_up[peer] = CatchUpRound(state.log.last_index, now_ms)
    return False


def _promoted(membership: Membership, ready: list[int]) -> Membership:
    replaced = _replaced_by(membership, ready)
    return msgspec.structs.replace(
        membership,
        voters=tuple(sorted({*membership.voters, *ready} - replaced)),
        learners=tuple(peer for peer in membership.learners if peer not in {*ready, *replaced}),
        joining=tuple(peer for peer in membership.joining if peer not in {*ready, *replaced}),
    )
