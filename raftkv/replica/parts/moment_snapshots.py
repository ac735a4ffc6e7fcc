"""Snapshots of one moment in all groups (`replica/moments.py`), for `raftkv backup`.

The command names a moment a little ahead to a member of each group. This member begins its snapshot just before it
applies the first later entry. If no such entry comes by itself, it asks its leader for one.
"""

from typing import Final

import msgspec

from raftkv.commands.failures import MOMENT_MISSED, NO_LEADER
from raftkv.commands.refusals import snapshot_failed
from raftkv.commands.replies import Error
from raftkv.replica.moments import US_PER_MS
from raftkv.replica.part import Handlers, Part, ReplicaContext, Tick
from raftkv.replica.proposer import Proposer
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.wire.peer import KnownMoment

WAIT_MS_MAX: Final = 10_000
"""A member asks for an entry after this time at the latest. Its clock may be far behind."""

AGAIN_MS: Final = 500

TOO_FAR: Final = Error("ERR this moment is more than an hour ahead of the member's clock; no snapshot was taken")


class Planned(msgspec.Struct, eq=False):
    """A snapshot that waits for its moment.

    ask_ms, give_up_ms: when to ask for an entry, and when to stop waiting for it.
    number, index: once it has begun, for `Snapshots.outcome_of`, and its last entry.
    """

    moment_us: int
    ask_ms: int
    give_up_ms: int
    number: int = 0
    index: int = 0
    error: Error | None = None


class MomentSnapshots(Part):
    def __init__(self, replica_context: ReplicaContext, proposer: Proposer, snapshots: Snapshots) -> None:
        super().__init__(replica_context)
        self._proposer = proposer
        self._snapshots = snapshots
        self._planned: list[Planned] = []

    @property
    def now_us(self) -> int:
        return self.replica_context.moments.now_us

    def plan(self, moment_us: int) -> Planned:
        """Have a snapshot taken with exactly the entries up to this moment. Only with several groups."""
        replica_context, moments = self.replica_context, self.replica_context.moments
        ask_ms = replica_context.node.now_ms + min(max(0, moment_us - moments.now_us) // US_PER_MS, WAIT_MS_MAX)
        planned = Planned(moment_us, ask_ms, ask_ms + replica_context.settings.no_leader_wait_ms)
        if moments.is_too_late(moment_us):
            planned.error = TOO_FAR
        elif moments.applied_us > moment_us:
            planned.error = MOMENT_MISSED
        else:
            self._planned.append(planned)
            replica_context.before_entry = self._before_entry
            self.wake()
        return planned

    def outcome_of(self, planned: Planned) -> int | Error | None:
        """The last entry of the snapshot, or why there is none. None: it is not finished."""
        outcome = self._snapshots.outcome_of(planned.number) if planned.number else planned.error
        if isinstance(outcome, str):
            return snapshot_failed(outcome)
        return MOMENT_MISSED if isinstance(outcome, int) and outcome != planned.index else outcome

    def _before_entry(self, moment_us: int) -> None:
        if due := [each for each in self._planned if each.moment_us < moment_us]:
            number = self._snapshots.begin_at_once()
            for planned in due:
                planned.number, planned.index = number, self.replica_context.state.applied
            self._end(due, MOMENT_MISSED)

    def _end(self, ended: list[Planned], error: Error) -> None:
        """Remove snapshots from the plan. `error`: for those that have not begun."""
        for planned in ended:
            planned.error = error
        self._planned = [each for each in self._planned if each.error is None]
        if not self._planned:
            self.replica_context.before_entry = None

    def on_restored(self) -> None:
        self._end(self._planned, MOMENT_MISSED)

    def poll(self) -> bool:
        return bool(self._planned)

    def on_tick(self, tick: Tick) -> None:
        if not self._planned:
            return
        replica_context = self.replica_context
        self._end([each for each in self._planned if each.give_up_ms < tick.now_ms], replica_context.named(NO_LEADER))
        due = [each for each in self._planned if each.ask_ms <= tick.now_ms]
        if due and (leader_id := replica_context.node.leader_id) is not None:
            for planned in due:
                planned.ask_ms = tick.now_ms + AGAIN_MS
            replica_context.send(leader_id, KnownMoment(max(each.moment_us for each in due), wants_entry=True))

    def messages(self) -> Handlers:
        return {KnownMoment: self._on_known}

    def _on_known(self, _sender: int, known: KnownMoment) -> None:
        self.replica_context.moments.on_told(known.moment_us)
        if known.wants_entry and self.replica_context.may_propose:
            self._proposer.propose_system([])
