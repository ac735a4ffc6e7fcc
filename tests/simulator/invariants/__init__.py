"""Rules that must hold at every moment of every simulated run. Each file has one rule, and quotes the sentence of the
Raft paper that it checks."""

from tests.simulator.invariants.base import Invariant
from tests.simulator.invariants.bounded_waiting import BoundedWaiting
from tests.simulator.invariants.commitment import Commitment
from tests.simulator.invariants.durable_promises import DurablePromises
from tests.simulator.invariants.election_safety import ElectionSafety
from tests.simulator.invariants.leader_completeness import LeaderCompleteness
from tests.simulator.invariants.log_matching import LogMatching
from tests.simulator.invariants.log_time import LogTimeIsMonotonic
from tests.simulator.invariants.membership_in_force import MembershipInForce
from tests.simulator.invariants.read_index import ReadIndex
from tests.simulator.invariants.state_machine_safety import StateMachineSafety
from tests.simulator.invariants.time_to_live import TimeToLive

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
