"""Rules that must hold at every moment of every simulated run. Each file has one rule, and quotes the sentence of the
Raft paper that it checks."""

from __future__ import annotations

from raftkv.testing.simulator.invariants.base import Invariant
from raftkv.testing.simulator.invariants.bounded_waiting import BoundedWaiting
from raftkv.testing.simulator.invariants.commitment import Commitment
from raftkv.testing.simulator.invariants.durable_promises import DurablePromises
from raftkv.testing.simulator.invariants.election_safety import ElectionSafety
from raftkv.testing.simulator.invariants.leader_completeness import LeaderCompleteness
from raftkv.testing.simulator.invariants.log_matching import LogMatching
from raftkv.testing.simulator.invariants.log_time import LogTimeIsMonotonic
from raftkv.testing.simulator.invariants.membership_in_force import MembershipInForce
from raftkv.testing.simulator.invariants.read_index import ReadIndex
from raftkv.testing.simulator.invariants.state_machine_safety import StateMachineSafety
from raftkv.testing.simulator.invariants.time_to_live import TimeToLive

ALL_INVARIANTS: tuple[type[Invariant], ...] = (
    ElectionSafety,
    LogMatching,
    DurablePromises,
    Commitment,
    LeaderCompleteness,
    StateMachineSafety,
    LogTimeIsMonotonic,
    TimeToLive,
    MembershipInForce,
    ReadIndex,
    BoundedWaiting,
)
