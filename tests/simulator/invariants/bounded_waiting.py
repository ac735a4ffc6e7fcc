"""Every request to a running member is answered within a bounded time, if only with an error.

This rule is raftkv's own; the paper has no such sentence. The bound is generous: a command may wait for a leader,
travel to that leader, wait there, and do all of this a second time. While a leader is busy, clients wait, and so do
those of a leader while it has no quorum without a busy voter. They also wait while only its liveness heartbeats arrive,
because their member cannot tell these two cases apart. After that, and after a pause of their own member, they may wait
for CALM_MS more (`replica/timeouts.py`).

With several groups, each part of a pipeline has this time. A member does not know whether the leader of another group
is busy, so it waits as long as a leader may be.
"""

from raftkv.replica.timeouts import CALM_MS, STALL_MS_MIN
from tests.simulator.invariants.base import Invariant, ObservedCluster
from tests.simulator.member import SimulatedMember

PARTS_MAX = 4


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
        self._times: dict[int, tuple[int, int]] = {}
        """Member -> its clock at the last look, and from when on its time counts."""
        settings = observed.settings
        self._limit_ms = 2 * (settings.no_leader_wait_ms + settings.request_timeout_ms) + 1000
        if observed.scenario.groups > 1:
            self._limit_ms = PARTS_MAX * (self._limit_ms + 2 * settings.stall_ms_max)

    def on_start(self, member: SimulatedMember) -> None:
        self._waited.pop(member.id, None)

    def after_step(self, member: SimulatedMember) -> None:
        now_ms = member.clock.now_ms()
        looked_ms, calm_ms = self._times.get(member.id, (now_ms, 0))
        if now_ms - looked_ms >= STALL_MS_MIN - self.observed.scenario.tick_ms or self._awaits_busy(member):
            calm_ms = now_ms + CALM_MS
        self._times[member.id] = now_ms, calm_ms
        oldest = next(iter(member.open_requests), None)
        if oldest is None:
            self._waited.pop(member.id, None)
            return
        number, waited_ms, seen_ms = self._waited.get(member.id, (oldest, 0, member.awake_ms))
        if number != oldest:
            waited_ms = 0
        elif now_ms > calm_ms:
            waited_ms += member.awake_ms - seen_ms
        self._waited[member.id] = oldest, waited_ms, member.awake_ms
        self.require(waited_ms <= self._limit_ms, f"operation {oldest} has waited {waited_ms} ms at {member.id}")

    def _awaits_busy(self, member: SimulatedMember) -> bool:
        """Whether its leader seems busy, or voters without which it has no quorum."""
        assert member.replica is not None
        node, members = member.replica.node, self.observed.members
        awaited = node.membership.all_voters if member.leads else [node.leader_id or 0]
        busy = {each for each in awaited if each in members and _seems_busy(members[each], member)}
        if not busy or not member.leads:
            return bool(busy)
        since_ms = node.now_ms - node.settings.election_timeout_ms_min
        heard = {each for each, progress in node.progress.items() if progress.heard_ms >= since_ms}
        return not self.observed.is_quorum_of(node.membership, (heard | {member.id}) - busy)
