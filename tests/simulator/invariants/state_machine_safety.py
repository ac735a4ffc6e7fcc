"""All members apply the same entries in the same order.

The paper, figure 3, State Machine Safety: "if a server has applied a log entry at a given index to its state machine,
no other server will ever apply a different log entry for the same index".

We check the result: members that have applied the same number of entries have the same state and the same membership.
We also check that a member applies only committed entries, and that its applied index never goes back.
"""

from raftkv.machine.declared.machine import Machine
from tests.simulator.invariants.base import Invariant, ObservedCluster
from tests.simulator.member import SimulatedMember


class StateMachineSafety(Invariant):
    name = "state machine safety"

    def __init__(self, observed: ObservedCluster) -> None:
        super().__init__(observed)
        self._applied: dict[int, int] = {}
        self._hashes: dict[int, bytes] = {}

    def on_start(self, member: SimulatedMember) -> None:
        self._applied[member.id] = 0

    def after_step(self, member: SimulatedMember) -> None:
        replica = member.replica
        assert replica is not None
        before, applied = self._applied[member.id], replica.applied
        if applied == before:
            return
        self.require(applied > before, f"member {member.id}: the applied index went back from {before} to {applied}")
        self.require(
            applied <= replica.node.log.commit, f"member {member.id} applied entry {applied}, which is not committed"
        )
        self._applied[member.id] = applied
        machine = replica.machine
        is_local = isinstance(machine, Machine) and not machine.time_ms  # the outcome of `setup()` is still to come
        state = b"" if is_local else machine.state_hash()
        state += replica.system_machine.digest() + replica.state.membership.encode()
        first = self._hashes.setdefault(applied, state)
        self.require(
            first == state, f"after entry {applied} the state of member {member.id} differs from that of other members"
        )
