"""The replica that a member runs: that of its own group, and the way to all others."""

from collections.abc import Sequence
from typing import Any

from raftkv.raft.membership import Membership
from raftkv.replica.forwarding.leader_sync import LeaderSyncSender
from raftkv.replica.part import Part
from raftkv.replica.replica import Replica
from raftkv.sharding.groups import Groups
from raftkv.sharding.recovery.fence import Fence, FencedRouter
from raftkv.sharding.routing import Routing
from raftkv.sharding.scripts.messages import Publish
from raftkv.sharding.state_hook import ShardingHook
from raftkv.sharding.wait_timeouts import WaitTimeouts


class ShardedReplica(Replica):
    """A `Replica` that also reaches the other groups.

    `submit` and `waiting` reach only this group. Clients' commands go to `router`, which has both for any key.
    """

    def __init__(self, member_id: int, members: Membership, **arguments: Any) -> None:
        self.router: Replica | Routing | FencedRouter = self
        """With one group this is the replica itself, so sharding costs a command nothing."""

        self.on_script_messages: Publish = lambda _: None
        """The front end provides it. An event would come too late: the client's next PUBLISH could overtake it."""

        super().__init__(member_id, members, state_hook=ShardingHook, more_parts=self._make_parts, **arguments)
        self.groups.follow_state()

    def _make_parts(self, sync_sender: LeaderSyncSender) -> Sequence[Part]:
        fence = Fence(self, self._refuse_all)
        self.groups: Groups = Groups(self, self._proposer, sync_sender, self._queue, fence, on_routing=self._use_router)
        self.wait_timeouts = WaitTimeouts(self, lambda request: self.router.submit(request))
        return [self.groups, fence, self.wait_timeouts]

    def _refuse_all(self, router: FencedRouter) -> None:
        self.router = router

    def _use_router(self, routing: Routing) -> None:
        if not self.groups.fenced:
            self.router = routing
        self.keys.limit_to(routing.ownership)
        routing.scripts.publish = lambda messages: self.on_script_messages(messages)

    def wind_down(self) -> bool:
        """The member is about to end. Propose only what open cross-shard commits need, and return whether all that this
        member has begun is finished. Call this repeatedly.

        A leader without a successor must not end between a commit and its outcome for another shard."""
        self.replica_context.is_winding_down = True
        self.replica_context.is_stopping = not self.groups.has_open_commit
        return self.replica_context.is_stopping and not self._proposer.proposals.waiting

    def on_link_down(self, peer: int) -> None:
        if peer in self.groups.foreign:
            self.groups.on_link_down(peer)
        else:
            super().on_link_down(peer)
