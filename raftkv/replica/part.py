"""The base class of the replica's *parts*, and the context that they share. A part implements one capability, such as
eviction or blocked clients.

`parts/` has the parts that a group could do without. Those that it needs, such as `Proposer`, are beside this file.

`Replica` keeps all parts in one list, and tells them what happens, in the order of this list. Writes and reads do not
pass through the list. A part costs them nothing while it sleeps::

    asleep  -- wake() -->  awake: `poll` in each turn, `work` after each apply, a tick every few milliseconds
       ^------------------ `poll` returns False
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from random import Random
from typing import Any, NamedTuple

import msgspec

from raftkv.commands.failures import Failure
from raftkv.commands.replies import Reply
from raftkv.machine.interface import Context
from raftkv.raft.node import Node
from raftkv.raft.state import LEADER, Role
from raftkv.replica.abandoned import OldWrites
from raftkv.replica.admission import Admission
from raftkv.replica.entry_limit import EntryLimit
from raftkv.replica.events import Event
from raftkv.replica.hooks import OtherGroups, OwnerCheck
from raftkv.replica.log_time import Report
from raftkv.replica.moments import MomentClock
from raftkv.replica.outbound import Outbound
from raftkv.replica.permissions import Permissions
from raftkv.replica.request import PendingRequests, Request
from raftkv.replica.settings import GroupSettings
from raftkv.replica.state import ReplicatedState
from raftkv.wire.peer import PeerMessage

Handlers = Mapping[type, Callable[[int, Any], None]]
"""Type of a message -> the function that takes its sender and the message. It may raise ProtocolError."""

WriteFilter = Callable[[list[Request]], list[Request]]
"""Takes writes that are about to enter the log, and returns those that continue. It answers or queues the others."""


class ReplicaContext(msgspec.Struct, kw_only=True, eq=False):
    """What all parts of one replica share.

    stored_index: the last entry that was in the log when this member started.
    ask_turn: makes sure that a turn follows soon.
    events: the events since the last `Replica.take_events`.
    write_filters: what the writes pass at the leader, in this order (`Proposer.propose_requests`).
    awake: the parts that are awake, as keys.
    handlers: type of a peer's message -> the function that handles it (`Part.messages`).
    barrier_index: this leader proposes nothing until this entry is applied, because it decides what may follow.
    awaits_first_group: this member proposes nothing, because its group may have been removed (`Fence`).
    is_winding_down: this member begins no further cross-shard commit (`ShardedReplica.wind_down`).
    is_stopping: this member proposes nothing more (`Snapshots.stop_proposing`).
    gets_entries: whether this member gets entries as usual. Otherwise its reads would wait for long, so the leader
        answers them.
    lagging: at the leader, the members that do not keep up with the log (`parts/lagging.py`).
    is_catching_up: whether this member has a backlog (`parts/backlog.py`). The leader then answers, too.
    doubts_state, is_outvoted: whether this member's state may be wrong, so that the leader answers its clients; and
        whether it differs from that of a majority (`changes/comparison.py`).
    views_are_behind: whether writes have to wait for the views of extensions (`parts/view_upkeep.py`).
    views_delay_move: the same for the next portion of a move.
    named_group: the number that errors name. 0: the cluster has one group.
    owner_check, other_groups: see `hooks.py`.
    executing: with several groups, the requests that the machine is executing.
    before_entry: gets the moment of each entry before it is applied, while a snapshot waits for one.
    announcing_pause: surrounds work during which the followers must wait for this leader, even without heartbeats.
    unrecorded_since_ms: since when this leader refuses writes of an unrecorded schema (`parts/edited_code.py`).
    """

    node: Node
    state: ReplicatedState
    admission: Admission
    settings: GroupSettings
    random: Random
    report: Report
    stored_index: int
    ask_turn: Callable[[], None]
    links: Outbound
    moments: MomentClock
    pending: PendingRequests = msgspec.field(default_factory=PendingRequests)
    permissions: Permissions = msgspec.field(default_factory=Permissions)
    entry_limit: EntryLimit = msgspec.field(default_factory=EntryLimit)
    old_writes: OldWrites = msgspec.field(default_factory=OldWrites)
    events: list[Event] = []
    parts: list[Part] = []
    write_filters: list[WriteFilter] = []
    awake: dict[Part, None] = {}
    handlers: dict[type, Callable[[int, Any], None]] = {}
    barrier_index: int = 0
    awaits_first_group: bool = False
    is_winding_down: bool = False
    is_stopping: bool = False
    gets_entries: bool = True
    lagging: frozenset[int] = frozenset()
    is_catching_up: bool = False
    doubts_state: bool = False
    is_outvoted: bool = False
    views_are_behind: bool = False
    views_delay_move: Callable[[], bool] = lambda: False
    named_group: int = 0
    owner_check: OwnerCheck | None = None
    other_groups: OtherGroups | None = None
    executing: Sequence[Request] = ()
    before_entry: Callable[[int], None] | None = None
    announcing_pause: Callable[[], AbstractContextManager[None]] = nullcontext
    unrecorded_since_ms: int | None = None

    @property
    def may_propose(self) -> bool:
        """Whether this member leads, knows which entries are committed and which commands the cluster has, and is not
        about to step down."""
        node = self.node
        return (
            node.role is LEADER
            and self.state.applied >= node.term_start
            and self.state.applied >= self.barrier_index
            and node.transferring is None
            and not self.awaits_first_group
            and not self.is_outvoted
            and not self.is_stopping
        )

    @property
    def is_replaying(self) -> bool:
        """Whether committed entries that this member had at its start are still to be applied."""
        return self.state.applied < min(self.stored_index, self.node.log.commit)

    @property
    def is_outdated(self) -> bool:
        """Whether this member's state may be seconds old."""
        return self.is_catching_up or not self.gets_entries

    @property
    def lacks_announced(self) -> bool:
        """Whether this leader has not applied an announced entry, whose writes a follower may have acknowledged."""
        return self.state.applied < self.node.announcements.highest

    def keeps_up(self, member: int) -> bool:
        """Whether this leader can count on a member of its group to get the next entry at once, and to apply it. A
        member that is being removed may not."""
        node = self.node
        stays = member in node.membership.voters or member in node.membership.learners
        return stays and member not in self.lagging and member not in node.behind and not node.has_full_window(member)

    def requeue_allowed(self, requests: list[Request]) -> None:
        """Queue requests again that were in flight, and certainly not executed. Refuse those whose clients have lost a
        permission meanwhile (`permissions.py`)."""
        self.pending.requeue(self.permissions.enforce(requests))

    def without_old_writes(self, requests: list[Request]) -> list[Request]:
        """Shed the old writes of clients that have left, and return the other requests (`OldWrites`)."""
        return self.old_writes.shed_from(requests, self.state.time.read_clock())

    def attach(self, owner_check: OwnerCheck, other_groups: OtherGroups, parts: Sequence[Part]) -> None:
        """Install the hooks and parts of `sharding/`, because the cluster has several groups from now on. The new
        `parts` get all calls but `on_applied`."""
        self.named_group, self.owner_check, self.other_groups = self.settings.group, owner_check, other_groups
        self.admission.named_group = self.named_group
        self.write_filters = [owner_check.check_writes, *self.write_filters]  # only the owner may judge a write
        self.parts = [*self.parts, *parts]
        for part in parts:
            self.handlers.update(part.messages())

    def let_parts_work(self) -> bool:
        """Call `Part.work` of the parts that are awake. Returns whether any has more work."""
        has_more = False
        for part in list(self.awake):
            has_more = part.work() or has_more
        return has_more

    def named(self, error: Failure) -> Failure:
        """Return an error about the leader or the quorum, with the number of the group if there are several."""
        return error.in_group(self.named_group) if self.named_group else error

    def send(self, member: int, message: PeerMessage) -> None:
        """Send a message to a member, which may be this one. So the leader's own clients need no separate code."""
        if member == self.node.id:
            self.handlers[type(message)](member, message)
        else:
            self.links.send(member, message)


class Tick(NamedTuple):
    """The times that `Part.on_tick` gets.

    timed_out_ms: requests that arrived before this time have waited too long for a majority.
    leaderless_ms: the same for requests that wait for a leader.
    """

    now_ms: int
    timed_out_ms: int
    leaderless_ms: int


class Applied(msgspec.Struct):
    """An entry that has just been applied.

    requests: those of its requests that are answered here. A part that answers them itself empties this list.
    is_system: whether the entry may have changed raftkv's own state.
    is_own: whether this member has proposed the entry.
    """

    context: Context
    replies: list[Reply]
    requests: list[Request]
    is_system: bool
    is_own: bool


class Part:
    """One capability of the replica. A subclass overrides only the methods that it needs."""

    def __init__(self, replica_context: ReplicaContext) -> None:
        self.replica_context = replica_context

    def messages(self) -> Handlers:
        """Return the messages of other members that this part handles."""
        return {}

    def wake(self) -> None:
        """Have this part polled in each turn, until `poll` returns False."""
        self.replica_context.awake[self] = None
        self.replica_context.ask_turn()

    def poll(self) -> bool:
        """Do this turn's work, before the waiting writes and reads are handled. Return whether to stay awake."""
        return False

    def work(self) -> bool:
        """Do a few milliseconds of long work, when clients have their replies. Return whether to go on at once."""
        return False

    def on_tick(self, tick: Tick) -> None:
        """Time has passed: half a second at most, 50 ms while requests wait, or a few while any part is awake."""

    def on_link(self, peer: int, *, is_up: bool) -> None:
        """There is a new link to another member, or its link is gone."""

    def on_role(self, entered: Sequence[Role]) -> None:
        """This member has entered these roles since the last turn. If there are none, it has another leader."""

    def on_lead(self) -> None:
        """This member leads from now on, and has applied all entries of earlier terms."""

    def on_applied(self, applied: Applied) -> None:
        """An entry was applied. While all parts sleep, this is called only for entries that have changed raftkv's own
        state, asked for effects, served waiting clients, removed keys by themselves or raised exceptions."""

    def on_restored(self) -> None:
        """A snapshot of the leader has replaced the state. `on_applied` is not called for the entries that it
        covers."""

    def on_settings(self) -> None:
        """`ReplicaContext.settings` has changed."""
