"""The time in the log never goes back, whatever the members' clocks do and whoever leads.

This rule is raftkv's own (docs/decisions/reads-and-writes.md#time-in-the-log); the paper does not have it.
Keys expire by the log's time, so an expired key never comes back.
"""

import msgspec

from raftkv.machine.batch import Batch
from raftkv.raft.messages import EntryKind
from tests.simulator.invariants.base import Invariant, ObservedCluster
from tests.simulator.member import SimulatedMember

_decode_batch = msgspec.msgpack.Decoder(Batch).decode


class LogTimeIsMonotonic(Invariant):
    name = "log time"

    def __init__(self, observed: ObservedCluster) -> None:
        super().__init__(observed)
        self._checked = 0
        self._time_ms = 0

    def after_step(self, member: SimulatedMember) -> None:
        committed = self.observed.committed
        for entry in committed[self._checked :]:
            if entry.kind == EntryKind.COMMANDS:
                time_ms = _decode_batch(entry.data).time_ms
                self.require(
                    time_ms >= self._time_ms, f"entry {entry.index} goes back from {self._time_ms} to {time_ms} ms"
                )
                self._time_ms = time_ms
        self._checked = len(committed)
