"""Events: what a replica reports apart from replies to requests, such as a new leader (`Replica.take_events`).

A member takes the events after each turn, and passes them on to those that they concern. Every member applies every
entry, so each member gets the events of its own clients, in the order of the log.
"""

from collections.abc import Sequence

import msgspec

from raftkv.commands.replies import Error, Reply
from raftkv.errors import HOW_TO_DEPLOY, ConfigError
from raftkv.machine.batch import StreamPosition


class RoleChanged(msgspec.Struct, frozen=True, gc=False):
    """This member has another role, term or leader. `role`: see `GroupStatus`."""

    role: str
    term: int
    leader_id: int | None


class PeerConnected(msgspec.Struct, frozen=True, gc=False):
    """There is a new link to another member."""

    peer_id: int


class MembersChanged(msgspec.Struct, frozen=True, gc=False):
    """Another membership is in force, committed or not. Or the list of groups has changed."""


class SettingsChanged(msgspec.Struct, frozen=True, gc=False):
    """An entry has changed settings that all members share, or users."""


class ClientServed(msgspec.Struct, frozen=True, gc=False):
    """The state machine has answered a client that was waiting, while it executed a command of somebody else
    (`Context.serve`). `ticket`: names the waiting client, in the whole cluster."""

    ticket: int
    reply: Reply


class KeysChanged(msgspec.Struct, frozen=True, gc=False):
    """Keys have changed that clients of this member have cached (`Changes.report_changes`).

    keys: (key, ticket of the client that has changed it), in order. The key is None if any key may have changed. The
    ticket is nearly always 0: see `Context.origin`.
    """

    keys: list[tuple[bytes | None, int]]


class Published(msgspec.Struct, frozen=True, gc=False):
    """The state machine has published messages to channels (`Context.publish`), while it applied one entry. Every
    member gets this event, and tells its own clients.

    messages: as in `Context.published`. is_own: this member has proposed the entry, so it tells the other groups.
    index: of the entry. after: its `Batch.published_before`.
    """

    messages: list[tuple[bytes, bytes, bool]]
    is_own: bool = False
    index: int = 0
    after: Sequence[StreamPosition] = ()


class MessagesSkipped(msgspec.Struct, frozen=True, gc=False):
    """A snapshot has taken the place of the entries up to `index`, and of the messages that they may have published.

    has_own: this member has proposed some of them.
    """

    index: int
    has_own: bool


class WaitEnded(msgspec.Struct, frozen=True, gc=False):
    """A client no longer waits (`WaitingClients.begin`). It was certainly not served, and never will be.

    refusal: None if the client has stopped waiting itself (`WaitingClients.stop`). Otherwise the error for the client:
        why it cannot wait here.
    """

    ticket: int
    refusal: Error | None = None


class WaitLost(msgspec.Struct, frozen=True, gc=False):
    """A client no longer waits, and this member cannot tell whether it was served. `error` is for the client.

    If it turns out later that the client was served, there is a `ClientServed` as well.
    """

    ticket: int
    error: Error


class WrongClock(msgspec.Struct, frozen=True):
    """The clocks differ too much.

    offset_ms: how far this member's clock is ahead of the median of all clocks (negative: behind). None: only two
        clocks are known, and either may be wrong.
    offsets_ms: the same for each member whose clock is known.
    successor: the member to which this one hands over leadership because of its clock.
    """

    offset_ms: int | None
    offsets_ms: dict[int, int]
    successor: int | None


class ConsistencyVerdict(msgspec.Struct, frozen=True):
    """The result of a consistency check.

    index: the entry at which the states were compared. time_ms: when, as Unix time.
    digests: member -> its hash. b"": the member was busy, or has another version. None: it gave no answer.
    own_id: the member that has compared. majority: the hash of a quorum, if there is one.
    """

    index: int
    time_ms: int
    digests: dict[int, bytes | None]
    own_id: int
    majority: bytes | None

    @property
    def differing(self) -> list[int]:
        """The members whose state differs from the majority's. Without a majority, from the leader's; and if the leader
        was busy, from the first member's."""
        known = {member: digest for member, digest in sorted(self.digests.items()) if digest}
        expected = self.majority or known.get(self.own_id) or next(iter(known.values()), None)
        return [member for member, digest in known.items() if digest != expected]

    def reply(self) -> Reply:
        """The reply to RAFT.VERIFY."""
        members: list[Reply] = [
            {b"id": member, b"digest": (digest or b"").hex(), b"verdict": self._verdict_on(member, digest)}
            for member, digest in sorted(self.digests.items())
        ]
        return {
            b"index": self.index,
            b"time_ms": self.time_ms,
            b"equal": int(not self.differing),
            b"members": members,
        }

    def _verdict_on(self, member: int, digest: bytes | None) -> str:
        if not digest:
            return "no answer" if digest is None else "busy"
        return "differs" if member in self.differing else "equal"


class StateDifference(msgspec.Struct, frozen=True):
    """This member's hash at entry `index` differs from the majority's. The member must stop."""

    index: int
    own: bytes
    majority: bytes


class Divergence(msgspec.Struct, frozen=True):
    """User code has given the entry `index` another result here than at `members` (`changes/comparison.py`).

    commands: those that differ. Empty: the difference began at this entry or before, and its records are gone.
    is_outvoted: whether `members` are a majority that agrees. The other fields are only set in this case.
    has_answered: whether this member has answered writes since that entry.
    can_replay: whether its next start executes that entry again, because no snapshot contains it.
    """

    index: int
    commands: list[str]
    members: list[int]
    is_outvoted: bool = False
    has_answered: bool = False
    can_replay: bool = False


class DiffersSinceRestart(msgspec.Struct, frozen=True):
    """This follower has restarted, and gives `commands` in the entry `index` another result than its leader. It
    must exit."""

    index: int
    commands: list[str]

    def error(self, machine: str, *, can_replay: bool) -> ConfigError:
        repair = "start it" if can_replay else "rebuild it (--rebuild yes --join ADDRESS)"
        return ConfigError(
            "your code",
            "machine",
            machine,
            f"since its restart, this member gives {', '.join(self.commands)} another result than the leader, first in"
            f" entry {self.index}. The leader keeps the acknowledged data. Restart no other member, and {repair} with"
            f" the previous code and configuration. Then {HOW_TO_DEPLOY}",
        )


class ReplayAccepted(msgspec.Struct, frozen=True):
    """`machine.accept_replay` has let a replay go on, although it changes the result of these commands."""

    index: int
    commands: list[str]


class GroupDamaged(msgspec.Struct, frozen=True):
    """Another group has shown that this one has lost data (`sharding/recovery/`). name: of the log line."""

    name: str
    reason: str


class DowntimeAssumed(msgspec.Struct, frozen=True, gc=False):
    """No member knew the running time, so the new leader has advanced it by the wall clocks (`log_time.py`)."""

    duration_ms: int


class UsersOutdated(msgspec.Struct, frozen=True):
    """Commands of these clients have failed, because this member lacks the newest change of users."""

    clients: tuple[object, ...]


class ChosenForBackups(msgspec.Struct, frozen=True, gc=False):
    """This member writes the archive from now on (`parts/backups.py`)."""


class MoveChanged(msgspec.Struct, frozen=True, gc=False):
    """A move of so many `slots` between two groups has begun or ended. `reason`: why it has stopped early, or empty."""

    database: int
    source: int
    target: int
    slots: int
    has_ended: bool = False
    reason: str = ""
    prefix: str = ""


Event = (
    RoleChanged
    | MembersChanged
    | PeerConnected
    | SettingsChanged
    | UsersOutdated
    | ClientServed
    | WaitEnded
    | WaitLost
    | Published
    | MessagesSkipped
    | KeysChanged
    | WrongClock
    | DowntimeAssumed
    | ConsistencyVerdict
    | StateDifference
    | DiffersSinceRestart
    | Divergence
    | ReplayAccepted
    | GroupDamaged
    | ChosenForBackups
    | MoveChanged
)
