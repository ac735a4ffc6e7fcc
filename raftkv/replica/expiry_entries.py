"""Empty entries, which the leader appends so that keys expire and timers fire.

The state machine removes keys only by the time of an applied entry (`log_time.py`). While clients write, their entries
advance that time. When no client writes, or more keys are due than one entry removes, the leader adds empty entries.
"""

from collections.abc import Callable, Sized
from typing import Final

from raftkv.machine.transactions import commands_inside
from raftkv.replica.part import Applied, ReplicaContext
from raftkv.replica.request import Request

REMOVAL_PAUSE_MS: Final = 5
"""If more keys have expired than one entry removes, further entries follow. Reads get this much time between them."""

BURST_REST_MS_MAX: Final = 50
"""In a burst of timers, every entry fires hundreds of them, even that of a short write. So the leader rests for as long
as it has worked, up to this time. Otherwise any slightly slower follower would fall behind, with its clients."""

ARGUMENTS_PER_REMOVAL: Final = 2000
REMOVALS_MAX: Final = 100
"""An entry removes 1,000 expired keys or fields, and creating one takes at least two arguments or cost units. So while
some are left, writes are followed by an empty entry for each 2,000, up to REMOVALS_MAX. Otherwise long pipelines would
create keys faster than they are removed."""


class ExpiryEntries:
    """Decides when the leader appends an entry only to advance the machine's time.

    append_empty: appends an entry without commands, and returns its index.
    in_flight: a live view of this member's proposals that are not applied yet.
    """

    def __init__(self, replica_context: ReplicaContext, append_empty: Callable[[], int], in_flight: Sized) -> None:
        self.read_ms = 0
        """When reads have last been begun, here or for another member."""

        self.backlog_ms = 0
        """When the last entry was applied, if it has removed expired keys and left others. Otherwise 0."""

        self.rest_end_ms = 0
        """When the next entry may be proposed. 0 outside of a burst of timers."""

        self._append_empty = append_empty
        self._in_flight = in_flight
        self._node = replica_context.node
        self._state = replica_context.state
        self._time = replica_context.state.time
        self._pending = replica_context.pending

    @property
    def has_deadline_passed(self) -> bool:
        """Whether the machine may still hold something whose deadline has passed, such as an expired key."""
        if self.rest_end_ms:  # the timers are late anyway
            return self._time.deadline_due(with_timers=False) is not None
        return self.backlog_ms > 0 or self._time.deadline_due() is not None

    @property
    def rests(self) -> bool:
        """Whether the leader proposes no writes for a moment, in a burst of timers (BURST_REST_MS_MAX)."""
        return self._node.now_ms < self.rest_end_ms

    def on_applied(self, applied: Applied) -> None:
        """One entry removes only a limited number of expired keys. Note whether this one has left some."""
        deadline_ms = self._time.deadline_due() if applied.context.removed and applied.is_own else None
        self.backlog_ms = self.rest_end_ms = 0
        if deadline_ms is not None and deadline_ms <= self._time.applied_ms:
            self.backlog_ms = now_ms = self._time.read_clock()
            if self._time.has_timers:
                self.rest_end_ms = now_ms + min(now_ms - self._node.now_ms, BURST_REST_MS_MAX)

    def poll(self) -> None:
        """Like `advance_time_if_due`, but leave time for reads between the entries of a backlog (REMOVAL_PAUSE_MS)."""
        if self._node.now_ms >= min(self.backlog_ms, self.read_ms) + REMOVAL_PAUSE_MS:
            self.advance_time_if_due()

    def advance_time_if_due(self) -> None:
        """If a deadline of the machine has passed, or the date has changed, propose an entry that tells it the time.
        This is not needed if another entry is about to do so. A leader that hands over proposes nothing."""
        if self._in_flight or self._pending.writes.clients or self._node.transferring is not None:
            return
        if self._time.deadline_due() is not None or (self._time.is_date_outdated and self._state.adds_date_lag):
            self.advance_time()

    def index_after(self, deadline_ms: int) -> int:
        """Return the index of an entry whose time is at or after `deadline_ms`, and propose one if none is in flight.
        Reads wait for this entry. Otherwise they could find a key that has expired."""
        if self._in_flight and self._time.proposed_ms >= deadline_ms:
            return self._node.log.last_index  # an entry in flight carries a time that is late enough
        return self.advance_time()

    def keep_up_with(self, commands: list[list[bytes]], requests: list[Request]) -> None:
        """While expired keys are left, follow the commands of these requests with enough empty entries to expire as
        many keys as the commands can create (REMOVALS_MAX)."""
        if not self.backlog_ms:
            return
        inner, machine = self._state.system_machine.inner, self._state.machine
        cost = sum(request.cost for request in requests)
        with self._state.meter.contained("estimating costs"):
            cost += sum(len(part) for argv in commands for part in commands_inside(machine, inner(argv) or argv))
        for _ in range(min(cost // ARGUMENTS_PER_REMOVAL, REMOVALS_MAX)):
            self.advance_time()

    def advance_time(self) -> int:
        """Propose an empty entry to advance the machine's time. Return its index."""
        self._time.on_telling()
        return self._append_empty()
