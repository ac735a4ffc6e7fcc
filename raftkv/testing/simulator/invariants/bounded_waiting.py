"""Every request to a running member is answered within a bounded time, if only with an error.

This rule is raftkv's own; the paper has no such sentence. The bound is generous: a command may wait for a leader,
travel to that leader, wait there, and do all of this a second time. While a leader is busy, clients wait, and so do
those of a leader while a voter is busy. They also wait while only its liveness heartbeats arrive, because their member
cannot tell these two cases apart.
"""

from __future__ import annotations

from raftkv.testing.simulator.invariants.base import Invariant, ObservedCluster
from raftkv.testing.simulator.member import SimulatedMember


def _seems_busy(other: SimulatedMember, member: SimulatedMember) -> bool:
    """A voter also gives no answers while the messages of its leader are late."""
    return other.is_busy or member.is_delayed_from(other.id) or (member.leads and other.is_delayed_from(member.id))


class BoundedWaiting(Invariant):
    name = "bounded waiting"

    def __init__(self, observed: ObservedCluster) -> None:
        super().__init__(observed)
        self._waited: dict[int, tuple[int, int, int]] = {}
        """Member -> number of its oldest open request, for how long this request has been the oldest (ms), and how long
        the member had been awake at the last look. The time while others are busy does not count."""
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
        if number != oldest:
            waited_ms = 0
        elif not any(_seems_busy(each, member) for each in self._awaited_by(member)):
            waited_ms += member.awake_ms - seen_ms
        self._waited[member.id] = oldest, waited_ms, member.awake_ms
        self.require(waited_ms <= self._limit_ms, f"operation {oldest} has waited {waited_ms} ms at {member.id}")

    def _awaited_by(self, member: SimulatedMember) -> list[SimulatedMember]:
        """The leader, or the voters if this member leads."""
        if member.replica is None:
            return []
        ids = member.replica.node.membership.all_voters if member.leads else [member.replica.leader_id or 0]
        return [self.observed.members[each] for each in ids if each in self.observed.members]
