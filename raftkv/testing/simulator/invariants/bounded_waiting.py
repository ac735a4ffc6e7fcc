"""Every request to a running member is answered within a bounded time, if only with an error.

This rule is raftkv's own; the paper has no such sentence. The bound is generous: a command may wait for a leader,
travel to that leader, wait there, and do all of this a second time. While a leader is busy, clients wait. They also
wait while only its liveness heartbeats arrive, because their member cannot tell these two cases apart.
"""

from __future__ import annotations

from raftkv.testing.simulator.invariants.base import Invariant, ObservedCluster
from raftkv.testing.simulator.member import SimulatedMember


class BoundedWaiting(Invariant):
    name = "bounded waiting"

    def __init__(self, observed: ObservedCluster) -> None:
        super().__init__(observed)
        self._waited: dict[int, tuple[int, int, int]] = {}
        """Member -> number of its oldest open request, for how long this request has been the oldest (ms), and how long
        the member had been awake at the last look. The time while the leader is busy does not count."""
        settings = observed.settings
        self._limit_ms = 2 * (settings.no_leader_wait_ms + settings.request_timeout_ms) + 1000

    def on_start(self, member: SimulatedMember) -> None:
        self._waited.pop(member.id, None)

    def after_step(self, member: SimulatedMember) -> None:
        oldest = next(iter(member.open_requests), None)
        if oldest is None:
            self._waited.pop(member.id, None)
            return
        number, waited_ms, seen_ms = self._waited.get(member.id, (oldest, 0, member.awake_ms))
        leader = self.observed.members.get(member.replica.leader_id or 0) if member.replica else None
        if number != oldest:
            waited_ms = 0
        elif leader is None or not (leader.is_busy or member.is_delayed_from(leader.id)):
            waited_ms += member.awake_ms - seen_ms
        self._waited[member.id] = oldest, waited_ms, member.awake_ms
        self.require(waited_ms <= self._limit_ms, f"operation {oldest} has waited {waited_ms} ms at {member.id}")
