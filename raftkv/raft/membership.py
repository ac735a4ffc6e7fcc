"""The members of the cluster, and how many of them are enough to decide (paper, section 6; thesis, chapter 4).

Each membership is an entry of the log. The newest membership in the log is in force, whether it is committed or not: at
the leader from the moment it appends the entry, at a follower from the moment it accepts the entry. If the entry is cut
from the log, the previous membership is in force again. So `Memberships` keeps all memberships of the log, and the one
that was in force where the log begins.

Usually one *voter set* decides. While `outgoing` is not empty, there are two, the new voters and the old ones, and
every decision needs enough members of each (joint consensus). So the old and the new voters can never decide without
each other.

`min_majority` applies to each set. It promises on how many disks a committed entry is, also during a change. A set with
fewer voters than `min_majority` could decide nothing, so such a change is refused.
"""

from bisect import bisect_right
from collections.abc import Container, Iterable, Mapping
from typing import Final

import msgspec

from raftkv.errors import InvalidMembership, LastServer, ProtocolError
from raftkv.raft.messages import EntryKind
from raftkv.wording import counted

MEMBERSHIP: Final = int(EntryKind.MEMBERSHIP)
"""The kind of an entry with a membership. A plain number, because the kind of every entry is compared with it."""


class Membership(msgspec.Struct, array_like=True, frozen=True):
    """The members at one moment. All ids are in ascending order.

    voters: the members that elect the leader and commit entries. During a change of the voters, the new ones.
    outgoing: during a change of the voters, the old ones. Otherwise empty.
    learners: members that get the log, but do not vote.
    joining: the learners that the leader makes voters as soon as they have caught up.
    addresses: member id -> peer address, host:port.
    removed: ids of former members. They are never used again: a late message of the old holder would be taken for a
        message of the new one.
    tokens: member id -> the token of the data directory that holds it (`directories.py`).
    retired: the tokens that were replaced, oldest first.
    """

    voters: tuple[int, ...]
    outgoing: tuple[int, ...] = ()
    learners: tuple[int, ...] = ()
    joining: tuple[int, ...] = ()
    addresses: dict[int, str] = {}
    removed: tuple[int, ...] = ()
    tokens: dict[int, int] = {}
    retired: tuple[int, ...] = ()

    @classmethod
    def founding(cls, addresses: Mapping[int, str]) -> Membership:
        """The membership of a new cluster: all members are voters."""
        return cls(tuple(sorted(addresses)), addresses=dict(sorted(addresses.items())))

    @property
    def is_joint(self) -> bool:
        return bool(self.outgoing)

    @property
    def all_voters(self) -> frozenset[int]:
        """Everybody who may vote now. While the membership is joint, these are the new and the old voters."""
        return frozenset(self.voters + self.outgoing)

    @property
    def members(self) -> frozenset[int]:
        return frozenset(self.voters + self.outgoing + self.learners)

    def encode(self) -> bytes:
        """Equal memberships give equal bytes, because `_following` sorts the addresses by id. Without tokens, these
        are the bytes of releases before 0.17.0."""
        fields = msgspec.structs.astuple(self)
        return _encoder.encode(fields if self.tokens or self.retired else fields[:-2])

    def has_new_tokens(self, before: Membership) -> bool:
        """Whether this membership lists tokens that the one before it lacks. Then nothing else differs."""
        return not self.tokens.items() <= before.tokens.items()


_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final = msgspec.msgpack.Decoder(Membership)


def decode_membership(data: bytes) -> Membership:
    """Return the membership in an entry. Raises ProtocolError if there is none, because a correct leader never appends
    such an entry."""
    try:
        return _decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"an entry's membership is not decodable: {error}") from error


def first_step(now: Membership, target: Membership) -> Membership:
    """The first membership to append on the way from `now` to `target`: a joint one if the voters differ, and otherwise
    `target` itself. Neither `now` nor `target` is joint. Its removed ids and its tokens are worked out here."""
    if target.voters == now.voters:
        return _following(now, target)
    return _following(now, msgspec.structs.replace(target, outgoing=now.voters))


def last_step(joint: Membership) -> Membership:
    """The membership to append once `joint` is committed: the same without the old voters."""
    return _following(joint, msgspec.structs.replace(joint, outgoing=()))


def _following(now: Membership, then: Membership) -> Membership:
    """Complete `then` as the successor of `now`, with its addresses, removed ids and tokens."""
    members = then.members
    addresses = {**now.addresses, **then.addresses}
    return msgspec.structs.replace(
        then,
        addresses={member: addresses[member] for member in sorted(members) if member in addresses},
        removed=tuple(sorted({*now.removed, *(now.members - members)})),
        tokens={member: token for member, token in now.tokens.items() if member in members},
        retired=now.retired,
    )


def check_target(now: Membership, target: Membership, min_majority: int) -> None:
    """Raises LastServer or InvalidMembership if the members must not change from `now` to `target`."""
    if not target.voters:
        raise LastServer("the last voter of a cluster cannot be removed from it")
    if len(target.voters) < min_majority:
        raise InvalidMembership(
            f"{counted(len(target.voters), 'voter')} would be fewer than cluster.min_majority = {min_majority}"
        )
    back = target.members & set(now.removed)
    if back:
        raise InvalidMembership(f"member {min(back)} was removed once, and its id is never used again: take a new id")
    both = set(target.voters) & set(target.learners)
    if both or not set(target.joining) <= set(target.learners):
        raise InvalidMembership("a member is voter or learner, not both, and only learners can be joining")
    for ids in (target.voters, target.learners, target.joining):
        if list(ids) != sorted(set(ids)):
            raise InvalidMembership(f"ids must be ascending, each once: {ids}")


class Memberships:
    """All memberships in the log, oldest first, after the one that was in force where the log begins."""

    def __init__(self, snapshot_index: int, first: Membership, later: Iterable[tuple[int, Membership]] = ()) -> None:
        self._indexes = [snapshot_index]
        self._memberships = [first]
        for index, membership in later:
            self.append(index, membership)

    @property
    def index(self) -> int:
        """The entry with the newest membership, or the place where the log begins."""
        return self._indexes[-1]

    @property
    def newest(self) -> Membership:
        return self._memberships[-1]

    @property
    def before_newest(self) -> Membership | None:
        return self._memberships[-2] if len(self._memberships) > 1 else None

    def at(self, index: int) -> Membership:
        """The membership that was in force right after the entry at `index` had been appended."""
        return self._memberships[bisect_right(self._indexes, index) - 1]

    def append(self, index: int, membership: Membership) -> None:
        self._indexes.append(index)
        self._memberships.append(membership)

    def cut_from(self, index: int) -> None:
        """The log was cut from `index` on. The first membership stays."""
        while len(self._indexes) > 1 and self._indexes[-1] >= index:
            self._indexes.pop()
            self._memberships.pop()

    def compact(self, index: int) -> None:
        """The log begins after `index` now. Of the memberships up to there, only the newest is still needed."""
        place = bisect_right(self._indexes, index) - 1
        if place > 0:
            del self._indexes[:place], self._memberships[:place]


class VoterSet(msgspec.Struct, frozen=True):
    """Voters that decide together, as one member sees them.

    peers: the voters without this member. has_self: whether this member is a voter. needed: how many must agree.
    """

    peers: tuple[int, ...]
    has_self: bool
    needed: int


def majority(voters: int, min_majority: int = 0) -> int:
    """More than half of the voters, or `min_majority` if that is larger.

    Two of four are no majority: when a network splits four members into two pairs, both pairs would elect a leader.
    """
    return max(voters // 2 + 1, min_majority)


def voter_sets_of(membership: Membership, member_id: int, min_majority: int) -> tuple[VoterSet, ...]:
    """The voter sets of `membership`, as `member_id` sees them. A member that is no voter only counts the others."""
    voter_sets = (membership.voters, membership.outgoing) if membership.is_joint else (membership.voters,)
    return tuple(
        VoterSet(
            tuple(voter for voter in voters if voter != member_id),
            member_id in voters,
            majority(len(voters), min_majority),
        )
        for voters in voter_sets
    )


def are_enough(voter_sets: Iterable[VoterSet], peers: Container[int], *, with_self: bool = True) -> bool:
    """Whether `peers`, together with this member if it is a voter, are enough in each set."""
    return all(
        (voter_set.has_self and with_self) + sum(peer in peers for peer in voter_set.peers) >= voter_set.needed
        for voter_set in voter_sets
    )
