"""A rolling upgrade under load. Members start with the machine version of the last release, and restart one by one.

  upgraded           In the end, every member knows that all shards have the newest version.

All members run today's code. The fault tests upgrade from the released code itself.
"""

from __future__ import annotations

from typing import Final

from raftkv.redis.machine import RedisMachine
from raftkv.testing.simulator.member import SimulatedMember
from raftkv.testing.simulator.workloads.base import Steps, Testbed, Workload

RELEASED_VERSION: Final = 12


class RollingUpgrade(Workload):
    kind = "upgrade"

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed)
        self._members = list(self.clients.members.values())
        for member in self._members:
            member.machine_version = RELEASED_VERSION

    def start(self) -> None:
        self.spawn(self._upgrade())

    def _upgrade(self) -> Steps[None]:
        """Half of the load is left for the switch and the time after it."""
        for member in self.random.sample(self._members, len(self._members)):
            yield from self.sleep(self.scenario.duration_ms / 2 / len(self._members))
            member.crash()
            member.machine_version = None
            member.start()

    def _outdated(self) -> list[int]:
        return [member.id for member in self._members if _cluster_version_at(member) < RedisMachine.version]

    def verify(self) -> Steps[None]:
        is_done = yield from self.wait_for(lambda: not self._outdated(), self.scenario.converge_ms_max / 2)
        self.require(is_done, "upgraded", f"members {self._outdated()} have an old version in force")


def _cluster_version_at(member: SimulatedMember) -> int:
    table = None if member.replica is None else member.replica.groups.table
    return 0 if table is None else table.cluster_version
