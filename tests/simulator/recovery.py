"""Tells a slow recovery from a livelock.

Only a new high-water mark counts as progress, and each mark has a ceiling. So a cluster can make progress only a finite
number of times: endless elections and a snapshot transfer that restarts for ever both run out of it.
"""

from collections import Counter
from collections.abc import Collection, Iterator

from tests.simulator.member import SimulatedMember


class RecoveryProgress:
    """Watches the entries that the logs have when it is created. `members` may grow, because a member can be replaced
    after the last fault."""

    def __init__(self, members: Collection[SimulatedMember]) -> None:
        self._members = members
        self._last_index = max(len(member.log) for member in self._members)
        self._marks: Counter[tuple[int, str]] = Counter()

    def has_advanced(self) -> bool:
        """Return whether a member has come further than at any earlier call."""
        has_advanced = False
        for member in self._members:
            for name, value in self._measure(member):
                if value > self._marks[member.id, name]:
                    self._marks[member.id, name] = value
                    has_advanced = True
        return has_advanced

    def _measure(self, member: SimulatedMember) -> Iterator[tuple[str, int]]:
        if member.replica is None:
            return
        yield "applied index", min(member.replica.applied, self._last_index)
        transfer = member.replica.snapshots.receiver.progress
        if transfer is not None:
            received_bytes, size_bytes = transfer
            yield "percent of a snapshot", 100 * received_bytes // size_bytes
