"""Asks the members of a group as `raftkv status` does, and compares the verdict of the real health rules with what the
simulator knows:

  critical verdict   Nothing was committed for ten seconds although entries wait: the verdict is critical.
  lasting fault      A member was silent for ten seconds, or its disk was full or hung: the verdict is not healthy.
  no false alarm     A stalled disk or stalled commits are reported only if they have lasted for seconds. A
                     stalled link is not reported once the network has delivered on it for a second.

`Simulation` also waits for a healthy verdict after the faults. Clocks are left out, because no run sets them right.
"""

from itertools import permutations
from typing import Final

from raftkv.client.status import ListedPeer, MemberStatus
from raftkv.health.problems import STALLED_MS, ClusterHealth, assess
from raftkv.health.report import MemberReport, report_of
from raftkv.health.stalled_links import stalled_links
from raftkv.testing.failure import RuleBroken
from tests.simulator.invariants.base import ObservedCluster
from tests.simulator.member import SimulatedMember
from tests.simulator.network import Network

LOOK_MS: Final = 500
LASTING_MS: Final = 10_000
ALARM_MS_MIN: Final = 3000
RECOVERY_MS: Final = 1000

Fact = tuple[object, ...]


class VerdictCheck:
    def __init__(self, observed: ObservedCluster, network: Network) -> None:
        self._observed = observed
        self._network = network
        self._ages_ms: dict[Fact, int] = {}
        """What was true at the last look -> for how long."""

    def start(self) -> None:
        self._observed.schedule.after(LOOK_MS * 1000, self._look)

    def health(self) -> ClusterHealth:
        return assess(_report(member) for member in self._members() if _answers(member))

    def _members(self) -> list[SimulatedMember]:
        """The members of the group, as the best informed process knows them."""
        processes = self._observed.members
        nodes = [each.replica.node for each in processes.values() if each.replica is not None]
        if not nodes:
            return []
        best = max(nodes, key=lambda node: (node.log.commit, node.log.last_term, node.log.last_index))
        return [member for member in processes.values() if member.id in best.members]

    def _look(self) -> None:
        members, health = self._members(), self.health()
        faults = [fault for member in members if (fault := _fault_of(member))]
        waits = {member.id: _wait_of(member) for member in self._observed.members.values()}
        standstill = self._standstill(members)
        pairs = permutations((each.id for each in members if _answers(each)), 2)
        delivering = [("delivers", *pair) for pair in pairs if self._network.delivers(*pair)]
        facts = filter(None, (*faults, *waits.values(), standstill, *delivering))
        ages_ms = self._ages_ms = {fact: self._ages_ms.get(fact, -LOOK_MS) + LOOK_MS for fact in facts}
        if ages_ms.get(standstill, 0) >= LASTING_MS and health.verdict != "critical":
            raise RuleBroken("critical verdict", f"nothing can be committed, but the verdict is {health.summary}")
        for fault in faults:
            if ages_ms[fault] >= LASTING_MS and health.verdict == "healthy":
                raise RuleBroken("lasting fault", f"{fault[0]}, but the verdict is {health.summary}")
        self._check_alarms(health, {member: ages_ms.get(wait, 0) for member, wait in waits.items()})
        self._check_links(health)
        self.start()

    def _standstill(self, members: list[SimulatedMember]) -> Fact:
        """Entries wait. A new leader, and a member that returns, get the full time to notice that."""
        committed = self._observed.committed
        term = committed[-1].term if committed else 0
        if not any(len(each.log) > len(committed) and each.log[-1].term >= term for each in members if each.is_up):
            return ()
        return len(committed), len(self._observed.leaders), *(each.incarnation for each in members if _answers(each))

    def _check_alarms(self, health: ClusterHealth, waited_ms: dict[int, int]) -> None:
        for problem in health.problems:
            leader = health.groups[problem.group].leader_report
            if problem.kind == "disk_stalled":
                members = (self._observed.members[each] for each in problem.members)
                ages_us = [each.disk.sync_age_us() for each in members if each.knows_all_syncs]
                lasted_ms = min(ages_us) // 1000 if ages_us else ALARM_MS_MIN
            elif problem.kind == "commits_stalled" and leader is not None:
                lasted_ms = waited_ms[leader.id]
            else:
                continue
            if lasted_ms < ALARM_MS_MIN:
                raise RuleBroken("no false alarm", f"after {lasted_ms} ms, {problem.text}")

    def _check_links(self, health: ClusterHealth) -> None:
        for group in health.groups.values():
            for link in stalled_links(group, STALLED_MS):
                if (works_ms := self._ages_ms.get(("delivers", *link), 0)) >= RECOVERY_MS:
                    raise RuleBroken("no false alarm", f"link {link} has worked for {works_ms} ms, but is reported")


def _answers(member: SimulatedMember) -> bool:
    return member.is_responsive and not member.is_busy


def _fault_of(member: SimulatedMember) -> Fact:
    if not _answers(member):
        return (f"member {member.id} does not answer",)
    if not member.has_room:
        return (f"the disk of member {member.id} is full",)
    if member.disk.sync_age_us() > LOOK_MS * 1000:
        return (f"the disk of member {member.id} hangs",)
    return ()


def _wait_of(member: SimulatedMember) -> Fact:
    """The member has entries behind its commit index."""
    if member.replica is None or len(member.log) <= member.replica.node.log.commit:
        return ()
    return "waits", member.id, member.replica.node.log.commit


def _report(member: SimulatedMember) -> MemberReport:
    """A simulated member has no front end that would answer RAFT.STATUS and INFO."""
    assert member.replica is not None
    status = member.replica.status()
    reply = MemberStatus(
        id=member.id,
        role=status.role,
        term=status.term,
        leader=status.leader_id,
        voters=status.membership.voters,
        uncounted=status.uncounted,
        peers=tuple(ListedPeer(peer, connected=member.is_linked_to(peer)) for peer in status.peers),
        disk_stalled_ms=status.disk_stalled_ms,
        commits_stalled_ms=status.commits_stalled_ms,
        leader_silent_ms=status.leader_silent_ms,
        caught_up=status.has_caught_up,
        backlog_ms=status.backlog_ms,
        stays_behind=status.stays_behind,
        commit=status.commit,
        applied=status.applied,
        replaying=status.is_replaying,
    )
    return report_of(reply, {"disk_is_full": str(int(not status.has_disk_room))})
