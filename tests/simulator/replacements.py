"""Members whose place a new process with an empty directory takes, while the old process is only paused or down.

When the cluster has retired its token (`raft/directories.py`), the old process wakes up, or starts from its directory.
It then competes with the new one for each link. No invariant watches it, so whatever it helps to commit is on too few
disks. Meanwhile the other members crash, and let it dial first.
"""

from collections import Counter
from collections.abc import Callable, Collection
from random import Random

from raftkv.raft.membership import Membership
from tests.simulator.invariants.base import ObservedCluster
from tests.simulator.member import SimulatedMember
from tests.simulator.network import Network

LOOK_US = 50_000


class Replacements:
    def __init__(
        self,
        observed: ObservedCluster,
        random: Random,
        network: Network,
        make_member: Callable[[int, Membership], SimulatedMember],
    ) -> None:
        self._observed, self._random, self._network, self._make_member = observed, random, network, make_member
        self._old: SimulatedMember | None = None
        self._voters_before: Collection[int] = ()
        self.cases: Counter[str] = Counter()
        """A circumstance of a replacement -> how often that has happened."""

    @property
    def voters(self) -> Collection[int]:
        return self._observed.committed_memberships[-1].all_voters

    def may_replace(self, member: SimulatedMember) -> bool:
        return self._old is None and self._observed.committed_memberships[-1].tokens.get(member.id) == member.token

    def replace(self, old: SimulatedMember, strike: Callable[[SimulatedMember], None]) -> None:
        """`strike`: gives another member a fault when the old process returns."""
        self._old, self._voters_before = old, self.voters
        if any(member.disk.hangs for member in self._observed.members.values() if member is not old):
            self.cases["another disk hangs"] += 1
        self._random.choice((old.pause, old.crash))()
        new = self._make_member(old.id, old.founders)
        old.give_way_to(new)
        self._network.break_links_of(old)
        new.start()
        self._return_when_retired(old, strike)

    def _return_when_retired(self, old: SimulatedMember, strike: Callable[[SimulatedMember], None]) -> None:
        schedule, members = self._observed.schedule, self._observed.members
        if old.is_gone:
            return
        membership = self._observed.committed_memberships[-1]
        if old.token not in membership.retired and old.id not in membership.removed:
            schedule.after(LOOK_US, self._return_when_retired, old, strike)
            return
        self.cases["a replaced process wakes up" if old.is_up else "an old directory is started"] += 1
        if self.voters != self._voters_before:
            self.cases["the voters change meanwhile"] += 1
        old.resume()
        old.start()
        self._network.old_processes[old.id] = old
        strike(members[self._random.choice(sorted(members))])
        schedule.after(self._random.randint(500_000, 2_000_000), self.end)

    def end(self) -> None:
        """An operator stops the old process."""
        if (old := self._old) is not None:
            self._old = None
            self._network.old_processes.pop(old.id, None)
            old.end_for_ever()
