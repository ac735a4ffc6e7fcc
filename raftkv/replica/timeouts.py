"""How long requests wait: when they are given up, and when long ones have to let short ones go first.

Time does not count while this member was too busy to hear answers, or others too busy to give them. Otherwise clients
would get -UNKNOWN while the answers lie in the sockets. These times add up: a long command can keep the leader busy
first, and then its followers.
"""

from typing import Final

from raftkv.commands.failures import NO_LEADER, NO_QUORUM, OVERLOADED
from raftkv.raft.membership import are_enough
from raftkv.raft.state import Role
from raftkv.replica.part import Part, ReplicaContext, Tick
from raftkv.replica.parts.users import RequiredUsers
from raftkv.replica.reads import FollowerReads, LeaderReads
from raftkv.replica.request import Request

STALL_MS_MIN: Final = 300
"""After this time without a tick, the answers to waiting requests may still lie in the sockets."""

EXCUSED_MS: Final = 1000
EXCUSED_TIMEOUTS: Final = 1.25
"""Such a pause is an excuse for this time, or for this many of the longest election timeouts if that is longer. Further
pauses within it do not excuse the silence of others: a member that is always busy must notice a dead leader, too."""

CALM_MS: Final = 2000
"""When no member has been busy for this long, all time counts again. Requests that were held have had their turn."""

BUSY_NS_MIN: Final = 50_000_000
"""Commands that take this long together have kept the member busy."""

SHORT_LATELY_MS: Final = 2000
"""Long requests wait only if a short one has arrived within this time."""

HELD_MS_MAX: Final = 1000
"""The limit of the delay of long requests after one busy period. The delay restarts while a voter is busy."""

FOLLOWER_GRACE_MS: Final = 250
"""A follower waits this much longer than its leader, which knows why a request has timed out."""


class Timeouts(Part):
    def __init__(
        self,
        replica_context: ReplicaContext,
        reads: LeaderReads,
        follower_reads: FollowerReads,
        required_users: RequiredUsers,
    ) -> None:
        super().__init__(replica_context)
        now_ms = replica_context.node.now_ms
        self.short_ms = now_ms - SHORT_LATELY_MS
        """When the last short request has arrived."""

        self.held_until_ms = 0
        """Until when long requests wait. 0: they do not."""

        self._reads = reads
        self._follower_reads = follower_reads
        self._required_users = required_users
        self._batches = (replica_context.pending.writes, replica_context.pending.reads, follower_reads.waiting)
        self._ticked_ms = self._excused_until_ms = self._led_ms = now_ms
        self._uncounted_ms = self._busy_until_ms = self._held_ms = 0
        self._commit = self._committed_ms = 0
        """The commit index, and when it last rose or had no entry to wait for."""

    @property
    def patience_ms(self) -> int:
        """How long a request may be tried again and again."""
        return (
            self._uncounted_ms
            + self.replica_context.settings.no_leader_wait_ms
            + self.replica_context.settings.request_timeout_ms
        )

    @property
    def request_timeout_ms(self) -> int:
        node = self.replica_context.node
        follows = node.leader_id not in (None, node.id)
        return self.replica_context.settings.request_timeout_ms + (FOLLOWER_GRACE_MS if follows else 0)

    def waited_until(self, now_ms: int) -> int:
        """Return the time now, minus the time that does not count. Call this once for each tick."""
        node = self.replica_context.node
        pause_ms, self._ticked_ms = now_ms - self._ticked_ms, now_ms
        if pause_ms >= STALL_MS_MIN and now_ms > self._excused_until_ms:
            excused_ms = max(EXCUSED_MS, int(EXCUSED_TIMEOUTS * node.settings.election_timeout_ms_max))
            self._excused_until_ms = now_ms + excused_ms
            node.on_stalled(now_ms)
        follows = node.leader_id not in (None, node.id)  # otherwise `leader_busy_ms` is about a former leader
        busy_ms = max(pause_ms, node.leader_busy_ms if follows else 0)
        if busy_ms >= STALL_MS_MIN or self._is_voter_busy(now_ms):
            # The sum has a limit. Otherwise a member that is always busy would never give up a request.
            added_ms = min(self._uncounted_ms + pause_ms, 2 * self.replica_context.settings.stall_ms_max)
            self._uncounted_ms, self._busy_until_ms = max(self._uncounted_ms, added_ms, busy_ms), now_ms + CALM_MS
        elif now_ms > self._busy_until_ms:
            self._uncounted_ms = 0
        return now_ms - self._uncounted_ms

    def _is_voter_busy(self, now_ms: int) -> bool:
        """Whether this member leads, gets only liveness heartbeats from a voter, and has no quorum without it."""
        node = self.replica_context.node
        if node.role is not Role.LEADER:
            return False
        since_ms = now_ms - self.replica_context.settings.raft.election_timeout_ms_min
        return any(
            each.heard_ms < since_ms <= each.liveness_ms and member in node.membership.all_voters
            for member, each in node.progress.items()
        ) and not are_enough(
            node.voter_sets, [member for member, each in node.progress.items() if each.heard_ms >= since_ms]
        )

    def on_tick(self, tick: Tick) -> None:
        """Refuse late requests that are neither in the log nor on their way to another member."""
        for request in self._follower_reads.give_up_older_than(tick.timed_out_ms):
            request.responder.on_not_done(self.replica_context.named(NO_QUORUM))

        # A majority may still answer while its disks hang. The leader then stays, so it needs a timeout, too.
        node = self.replica_context.node
        if node.log.commit == node.log.last_index or node.log.commit > self._commit:
            self._commit, self._committed_ms = node.log.commit, tick.now_ms
        leads = node.role is Role.LEADER
        since_ms, error = (tick.timed_out_ms, NO_QUORUM) if leads else (tick.leaderless_ms, NO_LEADER)
        if node.leader_id is not None:
            self._led_ms = tick.now_ms
        elif self.replica_context.other_groups is not None and self._led_ms < tick.leaderless_ms:
            since_ms = tick.now_ms + 1  # this shard is down, and its clients need their connections for the others
        if not self._required_users.are_missing:  # otherwise `RequiredUsers.refuse_late` ends the wait
            for request in self.replica_context.pending.give_up_older_than(since_ms):
                request.responder.on_not_done(
                    self.replica_context.named(OVERLOADED if self._leads_a_working_quorum() else error)
                )
        for request in self._reads.give_up_older_than(since_ms):
            request.responder.on_not_done(self.replica_context.named(error))

    def _leads_a_working_quorum(self) -> bool:
        """Whether a quorum answers this leader, and commits its entries."""
        node, settings = self.replica_context.node, self.replica_context.settings
        if not self.replica_context.may_propose:
            return False
        lately_ms = node.now_ms - self._uncounted_ms - settings.request_timeout_ms // 2
        heard = [member for member, each in node.progress.items() if each.heard_ms >= lately_ms]
        return self._committed_ms >= lately_ms and are_enough(node.voter_sets, heard)

    def take_older_than(self, since_ms: int) -> list[Request]:
        """Take the requests that arrived before `since_ms`, and that have not left this member."""
        places = (self.replica_context.pending, self._reads, self._follower_reads)
        return [request for place in places for request in place.give_up_older_than(since_ms)]

    def hold_long(self, now_ms: int) -> None:
        """Begin, extend or end the delay of long requests.

        A member that was busy leaves as much time to short requests, if there are any. A short write needs five turns
        of several members. Otherwise each of these turns could wait for another long command. The followers often
        execute a long entry after their leader, so its time for short requests begins after theirs.
        """
        meter = self.replica_context.state.meter
        busy_ns, meter.longest_ns = meter.longest_ns, 0
        busy_ms = busy_ns // 1_000_000
        if busy_ns >= BUSY_NS_MIN and now_ms - busy_ms - self.short_ms < SHORT_LATELY_MS:
            self._begin_hold(now_ms, min(busy_ms, HELD_MS_MAX))
        elif self.held_until_ms and self._is_voter_busy(now_ms):
            self.held_until_ms = now_ms + self._held_ms
        if now_ms >= self.held_until_ms:
            self.held_until_ms = 0
        for batch in self._batches:
            batch.holds_long = self.held_until_ms > 0

    def _begin_hold(self, now_ms: int, hold_ms: int) -> None:
        """Delay long requests by `hold_ms`, minus the delay that the first in line has already had. Otherwise a batch
        job of short requests would renew the delay forever, and starve them."""
        waiting = [request for batch in self._batches if (request := batch.next_long) is not None]
        earlier_ms = max((request.held_ms for request in waiting), default=0)
        if hold_ms <= earlier_ms:
            return
        self._held_ms = hold_ms
        self.held_until_ms = max(self.held_until_ms, now_ms + hold_ms - earlier_ms)
        for request in waiting:
            request.held_ms = hold_ms
