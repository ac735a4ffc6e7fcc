"""A rolling upgrade under load. Members start with the data format of the last release, and restart one by one.
With an even
seed, one member holds the upgrade. Then a member is rolled back, and leaders crash during the finalization.

  held               No member activates the new version before the operator finalizes it.
  upgraded           In the end, every member knows that all shards have the newest version.

All members run today's code. The fault tests upgrade from the released code itself.
"""

from typing import Final

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.command import Kind
from raftkv.replica.system.formats import MINIMUM_FORMAT, NEWEST_FORMAT
from tests.simulator.member import SimulatedMember
from tests.simulator.workloads.base import POLL_MS, Steps, Testbed, Workload

INTERRUPTED_FINALIZATIONS: Final = 3


class RollingUpgrade(Workload):
    kind = "upgrade"
    expected_errors = ("ERR the upgrade cannot be finalized",)

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed)
        self._members = list(self.clients.members.values())
        for member in self._members:
            member.data_format = MINIMUM_FORMAT
        self._is_held = self.scenario.seed % 2 == 0
        self.random.choice(self._members).holds_upgrade = self._is_held

    def start(self) -> None:
        self.spawn(self._upgrade())

    def _upgrade(self) -> Steps[None]:
        """Half of the load is left for the switch and the time after it. A hold needs more."""
        restarts_ms = self.scenario.duration_ms / (8 if self._is_held else 2)
        for member in self.random.sample(self._members, len(self._members)):
            yield from self.sleep(restarts_ms / len(self._members))
            _restart(member, NEWEST_FORMAT)
        if self._is_held:
            yield from self._roll_back_and_forward(self.random.choice(self._members))
            for _ in range(INTERRUPTED_FINALIZATIONS):
                yield from self._interrupt_finalization()

    def _roll_back_and_forward(self, member: SimulatedMember) -> Steps[None]:
        for data_format in (MINIMUM_FORMAT, NEWEST_FORMAT):
            yield from self._settle()
            early = [each.id for each in self._members if _format_at(each) > MINIMUM_FORMAT]
            self.require(not early, "held", f"members {early} have activated the new version")
            _restart(member, data_format)

    def _interrupt_finalization(self) -> Steps[None]:
        """The leader of group 1 crashes around its decision, and the others while they follow it."""
        yield from self._settle()
        self.spawn(self._finalize())
        for group in sorted(self.testbed.groups):
            if group != FIRST_GROUP:
                yield from self.wait_for(self._is_decided, self.scenario.replica.raft.election_timeout_ms_max)
            yield from self.sleep_about_a_commit()
            for member in self.members_of(group):
                if member.leads and self._outdated():
                    self.checks["leaders crashed during finalization"] += 1
                    _restart(member, NEWEST_FORMAT)

    def _settle(self) -> Steps[None]:
        return self.sleep(2 * self.scenario.replica.raft.election_timeout_ms_max)

    def _finalize(self) -> Steps[None]:
        answer = yield from self.call(Kind.ADMIN, "RAFT.UPGRADE FINALIZE")
        if answer.reply == b"OK":
            self._is_held = False

    def _is_decided(self) -> bool:
        return any(_format_at(member) > MINIMUM_FORMAT for member in self._members)

    def _outdated(self) -> list[int]:
        return [member.id for member in self._members if _format_at(member) < NEWEST_FORMAT]

    def verify(self) -> Steps[None]:
        while self._is_held:
            yield from self._finalize()
            yield from self.sleep(POLL_MS)
        is_done = yield from self.wait_for(lambda: not self._outdated(), self.scenario.converge_ms_max / 2)
        self.require(is_done, "upgraded", f"members {self._outdated()} have an old version in force")


def _restart(member: SimulatedMember, data_format: int) -> None:
    member.crash()
    member.data_format = data_format
    member.start()


def _format_at(member: SimulatedMember) -> int:
    return 0 if member.replica is None else member.replica.system_machine.format
