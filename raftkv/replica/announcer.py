"""Which entries the leader announces, so that a follower can commit them first (`raft/follower_commit.py`).

An announcement saves a round trip for the writes that a follower has forwarded and answers itself. The leader decides
that when it proposes an entry, and makes none while it would do harm:

- The leader judges writes by its applied state, which must not be older than what a client knows. That matters while a
  system entry is uncommitted, such as a new session or a change of users, and while `Admission` may refuse writes.
- A follower's reads wait until it has committed the announced entry. So the disks of all followers with waiting
  clients must be about as fast as the leader's.
- While one follower lags, all reads would wait if the other one failed with an open announcement.
- Until the upgrade is finalized, a follower may ignore announcements, and its reads would wait for the leader's commit.
"""

from typing import Final

from raftkv.replica.disk_speed import DiskSpeed
from raftkv.replica.forwarding.remote_replies import RemoteResponder
from raftkv.replica.part import ReplicaContext
from raftkv.replica.request import Request

SLOWER_US_MAX: Final = 1000
SLOWER_TRIPS_MAX: Final = 0.25
"""A follower's disk is slow if its syncs exceed the leader's by this time plus this share of a round trip."""

GAINING_TRIP_MS_MIN: Final = 1
"""With a shorter round trip, a closed loop of several clients is CPU-bound, and announcements would slow it."""


class Announcer:
    """The leader's policy for announcements."""

    def __init__(self, replica_context: ReplicaContext, disk_speed: DiskSpeed) -> None:
        self._slow_disks: set[int] = set()
        """The followers whose disks were slow when they last forwarded anything."""

        self._replica_context = replica_context
        self._disk_speed = disk_speed
        self._system_index = 0
        """The last system entry that this member has proposed."""

    def on_forward(self, member: int, sync_us: int) -> None:
        slack_us = SLOWER_US_MAX + SLOWER_TRIPS_MAX * 1000 * self._replica_context.pending.writes.pace.trip_ms
        if sync_us > self._disk_speed.sync_us + slack_us:
            self._slow_disks.add(member)
        else:
            self._slow_disks.discard(member)

    def on_proposed(self, index: int, requests: list[Request], *, is_system: bool) -> None:
        """Decide whether to announce the new entry `index`. Followers that have writes in it learn of its commit at
        once in any case."""
        node, responders = self._replica_context.node, (request.responder for request in requests)
        forwarded = [each for each in responders if isinstance(each, RemoteResponder) and not each.is_foreign]
        for each in forwarded:
            node.on_asked(each.member)  # a tick or a quiet moment may have ended the first `on_asked`
        if is_system:
            self._system_index = index
        elif any(map(self._gains, forwarded)) and self._may_announce:
            node.announcements.wanted = index

    def _gains(self, writes: RemoteResponder) -> bool:
        """Whether an announcement speeds up these writes."""
        pace = self._replica_context.pending.writes.pace
        return not writes.needs_replies and (
            writes.forward.is_of_one_client or not pace.waits or pace.trip_ms >= GAINING_TRIP_MS_MIN
        )

    @property
    def _may_announce(self) -> bool:
        replica_context = self._replica_context
        return (
            self._system_index <= replica_context.node.log.commit
            and not replica_context.admission.may_refuse
            and self._slow_disks.isdisjoint(replica_context.node.awaiting_commit)
            and not replica_context.lagging
        )
