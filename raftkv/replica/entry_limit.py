"""Keeps entries short if commands take longer than their weight says, as those of user code may.

An entry takes all requests that have arrived during the one before. In an overload, each would be longer than the last,
and the backlog would be in the log, where it cannot be shed (`parts/shedding.py`). So after a slow entry, a leader
limits the weight in flight, and a follower that of each `Forward`, which the leader cannot split.
"""

from collections.abc import Sequence
from typing import Final

from raftkv.replica.request import Request, apart

ENTRY_NS: Final = 200_000_000
"""An entry that takes this long to apply is slow."""

MEASURABLE_NS: Final = 1_000_000
"""The time of a shorter entry is mostly overhead."""


class EntryLimit:
    def __init__(self) -> None:
        self.weight = 0
        """The weight that takes about ENTRY_NS. 0: only the usual limit applies."""

    def on_applied(self, requests: Sequence[Request], taken_ns: int, usual_weight: int) -> None:
        """Adjust the limit after an entry that has taken at least ENTRY_NS, or after any entry while there is a limit.
        `requests`: those of the entry that this member knows."""
        if not self.weight and sum(len(request.commands) for request in requests) < 2:
            return
        weight = sum(request.weight for request in requests)
        limit = 2 * max(self.weight, weight)  # one quick entry says little about the requests that still wait
        if taken_ns >= MEASURABLE_NS:
            limit = min(limit, weight * ENTRY_NS // taken_ns + 1)
        self.weight = limit if limit < usual_weight else 0

    def split(self, requests: list[Request]) -> list[Request]:
        """Split the requests above the limit by client."""
        return [part for each in requests for part in (apart(each) if each.weight > self.weight else [each])]
