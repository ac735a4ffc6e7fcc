"""Which entries the leader announces, so that a follower can commit them first (`raft/follower_commit.py`).

An announcement saves a round trip for the writes that a follower has forwarded and answers itself. The leader decides
that when it proposes an entry, and makes none while it would do harm:

- The leader judges writes by its applied state, which must not be older than what a client knows. That matters while a
  system entry is uncommitted, such as a new session or a change of users, and while `Admission` may refuse writes.
- A follower's reads wait until it has committed the announced entry. So the disks of all followers with waiting
  clients must be about as fast as the leader's.
- While a member lags, an announcement to another one that then fails would hold up all reads.
- Until the upgrade is finalized, a follower may ignore announcements, and its reads would wait for the leader's commit.
"""

from __future__ import annotations

from typing import Final

from raftkv.group.forwarding.remote_replies import RemoteResponder
from raftkv.group.part import ReplicaContext
from raftkv.group.request import Request
from raftkv.group.system.formats import FORMAT_0_16

SLOWER_US_MAX: Final = 1000
SLOWER_TRIPS_MAX: Final = 0.25
"""A follower's disk is slow if its syncs take longer than the leader's by more than the sum of these two."""


class Announcer:
    """The leader's policy for announcements."""

    def __init__(self, group: ReplicaContext) -> None:
        self.slow_disks: set[int] = set()
        """The followers whose disks were slow when they last forwarded anything."""

        self._group = group
        self._system_index = 0
        """The last system entry that this member has proposed."""

    def on_forward(self, member: int, sync_us: int) -> None:
        group = self._group
        slack_us = SLOWER_US_MAX + SLOWER_TRIPS_MAX * 1000 * group.pending.writes.pace.trip_ms
        if sync_us > group.disk_speed.sync_us + slack_us:
            self.slow_disks.add(member)
        else:
            self.slow_disks.discard(member)

    def on_proposed(self, index: int, requests: list[Request], *, is_system: bool) -> None:
        if is_system:
            self._system_index = index
        elif any(map(_is_answered_by_follower, requests)) and self._may_announce:
            self._group.node.want_announced(index)

    @property
    def _may_announce(self) -> bool:
        group = self._group
        return (
            self._system_index <= group.node.log.commit
            and not group.admission.may_refuse
            and self.slow_disks.isdisjoint(group.node.awaiting_commit)
            and not group.lagging
            and group.state.system_machine.format >= FORMAT_0_16
        )


def _is_answered_by_follower(request: Request) -> bool:
    responder = request.responder
    return isinstance(responder, RemoteResponder) and not (responder.is_foreign or responder.needs_replies)
