"""Commands of operators that change the members or the leader. The leader executes them, and answers when they are
done.

Such a command is a request of kind ADMIN. Another member sends it to the leader like a write. It names a *state to be
reached* ("member 4 is a voter"). So repeating it is harmless, also when its leader was lost::

    RAFT.NODE ADD 4 host:port           4 gets the log, and becomes a voter once it has caught up
    RAFT.NODE ADD 4 host:port LEARNER   4 gets the log
    RAFT.NODE PROMOTE 4                 4, a learner, becomes a voter once it has caught up
    RAFT.NODE DEMOTE 4                  4, a voter, becomes a learner
    RAFT.NODE REMOVE 4                  4 is no member any more, and its number is never used again
    RAFT.TRANSFER_LEADER [4]            4 leads, or the voter that lacks least

Each turn looks at every waiting command. If its state is reached and committed, the command is answered. If not, and no
change is in progress, the change is proposed. So several commands are executed one after another.

Followers also ask this way how far the members are, for WAIT (`request.MATCHES`).
"""

from collections.abc import Callable, Container
from typing import Final

import msgspec

from raftkv.addresses import split_address
from raftkv.commands.failures import CHANGE_UNKNOWN, LEADERSHIP_LOST, NO_SUCH_MEMBER
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import OK, Error, Reply, Simple
from raftkv.errors import InvalidMembership, InvalidRequest, LastServer, NotDone, RaftkvError, UnstableLeader
from raftkv.raft.membership import Membership, are_enough, voter_sets_of
from raftkv.raft.node import Node
from raftkv.raft.reads import silent_members
from raftkv.raft.state import Role
from raftkv.replica.part import Applied, Part, ReplicaContext, Tick
from raftkv.replica.request import BAD_ADDRESS, MATCHES, Request
from raftkv.replica.system.commands import SYNTAX
from raftkv.settings import ID_MAX

MEMBERS_MAX: Final = 100
"""Every member connects to every other, and each change writes all members into the log."""

BAD_ID: Final = Error("ERR invalid member id: a number from 1 on is wanted")

Goal = Callable[[Membership], Membership]
"""Makes the wanted membership from the present one. Returns the same membership if nothing is missing but time."""


class _MembershipChange(msgspec.Struct, eq=False):
    """A waiting command.

    member_id, goal: the member, and the role that it shall get. `goal` is None for RAFT.TRANSFER_LEADER and MATCHES.
    target: the member that shall lead.
    is_reached: tells whether a membership fulfils the request. This membership is committed and not joint.
    """

    request: Request
    goal: Goal | None = None
    is_reached: Callable[[Membership], bool] = lambda membership: True  # noqa: ARG005
    target: int | None = None
    member_id: int = 0
    address: str = ""
    """The address that the member gets, with RAFT.NODE ADD."""
    begun: bool = False
    awaits_holder: bool = False
    """Whether the leader listens for the member that has the address. That may take longer than a request may wait."""
    position: tuple[int, int] | None = None
    """How far the member had caught up at the last look. It moved last at `moved_ms`."""
    moved_ms: int = 0


class Members(Part):
    def __init__(
        self, replica_context: ReplicaContext, snapshot_offset: Callable[[int], int], blank: Container[int]
    ) -> None:
        """`snapshot_offset` tells how many bytes of a snapshot a member has got. `blank`: see `HealthExchange`."""
        super().__init__(replica_context)
        self._patience_ms = replica_context.settings.joining_patience_ms
        self._snapshot_offset = snapshot_offset
        self._blank = blank
        self.changes: list[_MembershipChange] = []
        """The commands that wait for their state to be reached."""

    # ---- requests

    def take(self, request: Request) -> None:
        """Take in a command on the leader. A malformed one is answered at once."""
        change = _parse(request)
        if isinstance(change, Error):
            request.responder.on_replies([change] * len(request.commands), 0, len(request.commands))
        else:
            self.changes.append(change)
            self.wake()

    def on_applied(self, applied: Applied) -> None:
        if self.changes:
            self.wake()

    def poll(self) -> bool:
        """Answer the commands that are done, and propose what is missing."""
        node = self.replica_context.node
        changes, self.changes = self.changes, []
        # All answers come before any proposal. If two commands want the opposite, the first one would otherwise undo
        # again and again what the second one has reached, and fill the log for ever.
        for change in [each for each in changes if _is_reached(each, node)]:
            changes.remove(change)
            _answer(change.request, OK)
        for change in changes:
            if change.goal is not None:
                reply = self._change_membership(change, change.goal, node)
            elif change.request.commands == [[MATCHES]]:
                reply = _matches(node)
            else:
                reply = self._transfer(change, node)
            if reply is None:
                self.changes.append(change)
            else:
                _answer(change.request, reply)
        return bool(self.changes)

    def _change_membership(self, change: _MembershipChange, goal: Goal, node: Node) -> Reply | None:
        present, change.awaits_holder = node.membership, False
        if node.role is not Role.LEADER:
            return CHANGE_UNKNOWN if change.begun else LEADERSHIP_LOST
        if not _is_settled(node) or not node.leads_and_is_ready:
            return None
        if change.member_id in present.joining and self._is_stuck(change, node):
            return _comes_no_further(change.member_id, self._patience_ms, node)
        same = {member for member, address in present.addresses.items() if address == change.address}
        holders = sorted(same - {change.member_id})
        if holders and not change.begun:
            # The member with this address may be gone for ever, and a new one may be there. So see whether it answers.
            since_ms = change.request.since_ms
            for holder in holders:
                if holder == node.id or node.progress[holder].heard_ms > since_ms:
                    return Error(f"ERR {change.address} is the address of member {holder}, which is alive")
            if node.now_ms - since_ms < node.settings.election_timeout_ms_max:
                change.awaits_holder = True
                return None
        try:
            wanted = goal(present)
            if wanted.voters != present.voters:
                _check_voters_answer(node, wanted, self._blank)
            if wanted != present:
                node.propose_membership(wanted)
            change.begun = True  # also when somebody else has asked for it: it is on its way
        except NotDone:
            return None  # another change, or not yet ready: next turn
        except InvalidRequest as error:
            return Error(f"ERR {error}")
        return None

    def _is_stuck(self, change: _MembershipChange, node: Node) -> bool:
        position = node.progress[change.member_id].match, self._snapshot_offset(change.member_id)
        if position != change.position:
            change.position, change.moved_ms = position, node.now_ms
        return node.now_ms - change.moved_ms >= self._patience_ms

    def _transfer(self, change: _MembershipChange, node: Node) -> Reply | None:
        target, leader_id = change.target, node.leader_id
        if change.begun and leader_id is not None and leader_id != node.id and node.transferring is None:
            return OK if target in (None, leader_id) else _not_handed_over(leader_id)
        if node.role is not Role.LEADER:
            return None if change.begun else LEADERSHIP_LOST
        if target == node.id:
            return OK
        if change.begun:
            return _not_handed_over(node.id) if node.transferring is None else None
        if not node.leads_and_is_ready or node.transferring is not None:
            return None
        try:
            node.transfer_leadership(target)
        except RaftkvError as error:
            return Error(f"ERR {error}")
        change.begun = True
        return None

    def on_tick(self, tick: Tick) -> None:
        """Answer late commands that have not begun, for instance because this leader has no quorum.
        They are certainly not executed."""
        waiting = (each for each in self.changes if not each.begun and not each.awaits_holder)
        late = [each for each in waiting if each.request.since_ms < tick.timed_out_ms]
        self.changes = [each for each in self.changes if each not in late]
        for each in late:
            each.request.responder.on_not_done(LEADERSHIP_LOST)


def _is_settled(node: Node) -> bool:
    return node.membership_is_committed and not node.membership.outgoing


def _matches(node: Node) -> Reply | None:
    """The reply to MATCHES. None: a new leader does not know yet what is committed."""
    if not node.leads_and_is_ready:
        return None if node.role is Role.LEADER else LEADERSHIP_LOST
    matches = (node.progress[peer].match for peer in node.peers if peer in node.members)
    return Simple(" ".join(map(str, (node.commit_bound, *matches))))


def _is_reached(change: _MembershipChange, node: Node) -> bool:
    return change.goal is not None and _is_settled(node) and change.is_reached(node.membership)


def _check_voters_answer(node: Node, wanted: Membership, blank: Container[int]) -> None:
    """Raise InvalidMembership if too few voters of `wanted` answer. Nobody could complete this change before they are
    back, or decide anything else. Raise UnstableLeader if some have not answered this leader yet.

    A blank voter counts only once it has all that is committed. It does not vote before, so no next leader could be
    elected, and without a leader it never catches up."""
    silent, commit = set(silent_members(node)), node.log.commit
    answering = {
        peer for peer, each in node.progress.items() if each.match >= (commit if peer in blank else 1)
    } - silent
    missing = {*wanted.voters} - answering - {node.id}
    if not missing or are_enough(voter_sets_of(wanted, node.id, node.settings.min_majority), answering):
        return
    if not missing <= silent:
        raise UnstableLeader("it does not know yet which voters are there")
    raise InvalidMembership(
        f"the cluster would stop, because too few of the remaining voters answer. Start member"
        f" {' and '.join(map(str, sorted(missing)))} first, or remove what is lost for ever"
    )


def _comes_no_further(member_id: int, patience_ms: int, node: Node) -> Error:
    is_heard = node.now_ms - node.progress[member_id].heard_ms < patience_ms
    return Error(
        f"TIMEOUT Member {member_id} is a learner, but {'came no further' if is_heard else 'was not heard'} for"
        f" {patience_ms // 1000} s{': see its log' if is_heard else ''}; once it has caught up it becomes a voter by"
        f" itself. RAFT.NODE REMOVE {member_id} takes it back, for ever"
    )


def _not_handed_over(leader_id: int) -> Error:
    """The successor may have been told to stand for election, and may do so late."""
    return Error(f"ERR leadership was not handed over in time; member {leader_id} leads, but that may still change")


def _answer(request: Request, reply: Reply) -> None:
    request.responder.on_replies([reply], 0, 1)


def _parse(request: Request) -> _MembershipChange | Error:
    if len(request.commands) != 1 or not request.commands[0]:
        return SYNTAX  # of no member of ours, which sends each alone
    [[name, *args]] = request.commands
    if name == MATCHES and not args:
        return _MembershipChange(request)
    name = name.lower()
    if name == b"raft.transfer_leader":
        target = _member_id(args[0]) if args else None
        return BAD_ID if args and target is None else _MembershipChange(request, target=target)
    action = args[0].lower() if args else b""
    member_id = _member_id(args[1]) if len(args) > 1 else None
    if member_id is None:
        return BAD_ID if len(args) > 1 else SYNTAX
    if action == b"add":
        return _parse_add(request, member_id, args[2:])
    if len(args) != 2 or action not in _CHANGES:
        return SYNTAX
    goal, is_reached = _CHANGES[action]
    return _MembershipChange(
        request,
        lambda present: goal(present, member_id),
        lambda present: is_reached(present, member_id),
        member_id=member_id,
    )


def _parse_add(request: Request, member_id: int, args: list[bytes]) -> _MembershipChange | Error:
    as_learner = [arg.lower() for arg in args[1:]] == [b"learner"]
    if not args or (len(args) > 1 and not as_learner):
        return SYNTAX
    address = args[0].decode(errors="replace")
    try:
        split_address(address)
    except ValueError:
        return BAD_ADDRESS

    def goal(present: Membership) -> Membership:
        _check_not_removed(present, member_id)
        if len(present.members | {member_id}) > MEMBERS_MAX:
            raise InvalidMembership(f"a cluster has at most {MEMBERS_MAX} members")
        addresses = {**present.addresses, member_id: address}
        if member_id in present.voters:
            return msgspec.structs.replace(present, addresses=addresses)
        # A learner at this address is gone (`_change_membership`), and nobody needs its vote meanwhile.
        for gone in [each for each in present.learners if each != member_id and present.addresses.get(each) == address]:
            present = _remove(present, gone)
        return msgspec.structs.replace(
            present,
            learners=_with(present.learners, member_id),
            joining=present.joining if as_learner else _with(present.joining, member_id),
            addresses=addresses,
        )

    def is_reached(present: Membership) -> bool:
        there = present.addresses.get(member_id) == address
        return there and (member_id in present.voters or (as_learner and member_id in present.learners))

    return _MembershipChange(request, goal, is_reached, member_id=member_id, address=address)


def _member_id(arg: bytes) -> int | None:
    number = parse_integer(arg)
    return number if number is not None and 1 <= number <= ID_MAX else None


def _with(ids: tuple[int, ...], member_id: int) -> tuple[int, ...]:
    return tuple(sorted({*ids, member_id}))


def _without(ids: tuple[int, ...], member_id: int) -> tuple[int, ...]:
    return tuple(each for each in ids if each != member_id)


def _check_not_removed(present: Membership, member_id: int) -> None:
    if member_id in present.removed:
        raise InvalidMembership(f"member {member_id} was removed once, and its number is never used again")


def _no_such_member(member_id: int) -> InvalidMembership:
    return InvalidMembership(NO_SUCH_MEMBER.format(member=member_id).text.removeprefix("ERR "))


def _remove(present: Membership, member_id: int) -> Membership:
    if member_id not in present.voters and member_id not in present.learners:
        raise _no_such_member(member_id)
    if present.voters == (member_id,):
        raise LastServer("the only voter cannot be removed")
    return msgspec.structs.replace(
        present,
        voters=_without(present.voters, member_id),
        learners=_without(present.learners, member_id),
        joining=_without(present.joining, member_id),
    )


def _promote(present: Membership, member_id: int) -> Membership:
    _check_not_removed(present, member_id)
    if member_id not in present.learners:
        raise InvalidMembership(f"there is no learner {member_id}")
    return msgspec.structs.replace(present, joining=_with(present.joining, member_id))


def _demote(present: Membership, member_id: int) -> Membership:
    _check_not_removed(present, member_id)
    if member_id in present.learners:
        return msgspec.structs.replace(present, joining=_without(present.joining, member_id))
    if member_id not in present.voters:
        raise _no_such_member(member_id)
    if present.voters == (member_id,):
        raise LastServer("the only voter cannot be made a learner")
    return msgspec.structs.replace(
        present, voters=_without(present.voters, member_id), learners=_with(present.learners, member_id)
    )


_CHANGES: Final[dict[bytes, tuple[Callable[[Membership, int], Membership], Callable[[Membership, int], bool]]]] = {
    b"remove": (_remove, lambda present, member_id: member_id in present.removed),
    b"promote": (_promote, lambda present, member_id: member_id in present.voters),
    b"demote": (
        _demote,
        lambda present, member_id: member_id in present.learners and member_id not in present.joining,
    ),
}
