"""Fencing: a member refuses all keys, because other groups may own them. Two kinds of handshakes prove that.

- Another group says that this one was removed. It was declared lost, and has returned.
- A member of group 1 is dialled by a group that its log does not list. A group begins only when group 1 has committed
  it, so group 1 has lost data. This member may also just be behind, so a linearizable read comes first.

The fence lasts until the member restarts. It is not stored, so a stray member of an earlier cluster with the same id
does no permanent harm.

After a start, a member of another group must not acknowledge writes before that handshake. So as a leader, it holds all
requests until a majority of group 1 has let it in, or it has tried each member of group 1 once. One member is not
enough, because it may have missed the removal.
"""

from collections.abc import Callable
from functools import partial

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.command import Kind
from raftkv.commands.failures import FENCED, Failure
from raftkv.raft.state import Role
from raftkv.replica.deferral import give_replies
from raftkv.replica.events import GroupDamaged, WaitEnded
from raftkv.replica.forwarding.remote_replies import RemoteResponder
from raftkv.replica.part import Part
from raftkv.replica.read_index import read_index_request
from raftkv.replica.replica import Replica
from raftkv.replica.request import Request
from raftkv.sharding.state import shard_state
from raftkv.wire.peer import Forward


class Fence(Part):
    def __init__(self, replica: Replica, use_router: Callable[[FencedRouter], None]) -> None:
        super().__init__(replica.replica_context)
        self.reason = ""
        """Why this member is fenced, and what to do. Empty: it is not."""

        self.router: FencedRouter | None = None
        self._replica = replica
        self._use_router = use_router
        self._reads: dict[int, int | None] = {}
        """Unlisted group -> the read index from after its handshake. None: the leader has not answered yet."""

        self._tried: set[int] = set()
        """While requests are held: the members with which a handshake has ended, in any way."""

    def hold_requests(self) -> None:
        """Called before the first handshake."""
        self.replica_context.awaits_first_group = self.replica_context.settings.group != FIRST_GROUP

    def awaits(self, peer: int) -> bool:
        """Whether requests may wait for a handshake with this member."""
        return self.replica_context.awaits_first_group and peer not in self._tried and peer in self._first_members()

    def on_handshake_ended(self, peer: int) -> None:
        """Call this after `on_told_removed`, or when the link is up."""
        if self.replica_context.awaits_first_group:
            self._tried.add(peer)
            self._release_if_due()

    def on_lead(self) -> None:
        self._release_if_due()

    def _release_if_due(self) -> None:
        replica_context, node = self.replica_context, self.replica_context.node
        has_newest_addresses = node.role is Role.LEADER and replica_context.state.applied >= node.term_start
        if not (replica_context.awaits_first_group and has_newest_addresses) or self.reason:
            return
        members = self._first_members()
        if members <= self._tried or 2 * len(members & replica_context.links.foreign.keys()) > len(members):
            replica_context.awaits_first_group = False
            replica_context.ask_turn()

    def _first_members(self) -> set[int]:
        """Return the members of group 1. Empty in a new group, which has no keys yet."""
        table = shard_state(self.replica_context.state.system_machine).groups
        return set() if table is None else set(table.groups[FIRST_GROUP].addresses)

    def on_told_removed(self, peer: int) -> None:
        self._close(f"member {peer} says that group {self.replica_context.settings.group} was removed from the cluster")

    def on_dialled_by(self, number: int) -> None:
        """A member of this other group of the same cluster has begun a handshake."""
        if (
            self.replica_context.settings.group != FIRST_GROUP
            or self.reason
            or number in self._reads
            or self._lists(number)
        ):
            return
        self._reads[number] = None
        # After a failure, the group dials again.
        request = read_index_request(partial(self._on_index, number), lambda _: self._reads.pop(number, None))
        self._replica.submit(request)
        self.wake()

    def _on_index(self, number: int, index: int | None) -> None:
        if number in self._reads:
            self._reads[number] = self.replica_context.state.applied if index is None else index

    def poll(self) -> bool:
        for number, index in list(self._reads.items()):
            if self.reason or self._lists(number):
                del self._reads[number]
            elif index is not None and index <= self.replica_context.state.applied:
                self._close(f"group 1 has lost data: the cluster has a group {number}, which its log does not list")
        return bool(self._reads)

    def _lists(self, number: int) -> bool:
        table = shard_state(self.replica_context.state.system_machine).groups
        return table is not None and number in table.groups

    def _close(self, cause: str) -> None:
        if self.reason:
            return
        self.reason = f"This member is fenced, because {cause}. See docs/operations/lost-shard.md#fenced-members"
        failure = FENCED.format(cause=cause)
        self.router = FencedRouter(self._replica, failure)
        self.replica_context.parts = [*self.replica_context.parts, self.router]
        self._use_router(self.router)
        self.replica_context.admission.checks.append(lambda _kind, _argv: failure)  # for writes that are queued already
        if self.replica_context.awaits_first_group:
            for request in self.replica_context.pending.take_all():
                self.router.submit(request)
        self.replica_context.handlers[Forward] = self.router.on_forward
        self.replica_context.events.append(GroupDamaged("member_fenced", self.reason))
        self.replica_context.ask_turn()


class FencedRouter(Part):
    """Replaces `ShardedReplica.router` and its `waiting`. Only commands about members pass."""

    def __init__(self, replica: Replica, failure: Failure) -> None:
        super().__init__(replica.replica_context)
        self.waiting = self
        self._replica = replica
        self._failure = failure
        self._refused: list[Request] = []
        self._take_forward = replica.replica_context.handlers[Forward]

    def on_forward(self, sender: int, message: Forward) -> None:
        """Other members may not know yet. A follower needs the read index to find out."""
        if message.kind == Kind.ADMIN or not message.commands:
            self._take_forward(sender, message)
        else:
            give_replies(
                RemoteResponder(self.replica_context, sender, message), [self._failure] * len(message.commands)
            )

    def submit(self, request: Request) -> None:
        if request.kind is Kind.ADMIN:
            self._replica.submit(request)
        else:
            self._refused.append(request)  # no responder is called before `submit` has returned
            self.wake()

    def poll(self) -> bool:
        refused, self._refused = self._refused, []
        for request in refused:
            request.responder.on_not_done(self._failure)
        return bool(self._refused)

    def begin(self, ticket: int, _database: int, _command: list[bytes]) -> None:
        self.replica_context.events.append(WaitEnded(ticket, self._failure))
        self.wake()

    def stop(self, ticket: int) -> None:
        if ticket in self._replica.waiting.tickets:
            self._replica.waiting.stop(ticket)
