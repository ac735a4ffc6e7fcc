"""Sorts the members' reports by group, and finds each group's leader, its missing members and its load."""

from collections.abc import Iterable, Mapping

import msgspec

from raftkv.addresses import FIRST_GROUP
from raftkv.health.outbox import OutboxUsage
from raftkv.health.report import KnownGroup, MemberReport, Resources


class Load(msgspec.Struct, frozen=True):
    """The keys, memory and traffic of one group.

    commands_per_s: what the group's members execute, wherever the clients are connected.
    cpu_percent: of one core, at the busiest member.
    """

    keys: int
    keys_expiring: int
    memory_bytes: int
    memory_limit_bytes: int
    commands_per_s: int
    cpu_percent: int
    has_keyspace: bool = True


class Group(msgspec.Struct, frozen=True):
    """One group, as the members' reports describe it.

    name: for messages. reports: of its members, the best informed first. down: the members that do not answer.
    """

    number: int
    name: str
    members: list[int]
    down: list[int]
    leader: int | None
    has_data: bool
    reports: list[MemberReport]

    @property
    def leader_report(self) -> MemberReport | None:
        return next((each for each in self.reports if each.is_leader), None)

    @property
    def member_resources(self) -> dict[int, Resources]:
        return {each.id: each.resources for each in self.reports if each.resources is not None}

    @property
    def differing_pairs(self) -> set[frozenset[int]]:
        """The pairs of members that refuse their link, because they have different histories."""
        found = self.member_resources.items()
        return {frozenset((member, other)) for member, each in found for other in each.other_histories}

    @property
    def member_settings(self) -> dict[int, dict[str, str]]:
        """A member that is catching up lacks the shared settings, so it is left out."""
        return {each.id: each.resources.settings for each in self.reports if each.resources and each.caught_up}

    @property
    def resources(self) -> Resources | None:
        """Those of the leader, or else of the best informed member."""
        return next(iter(self.member_resources.values()), None)

    @property
    def outbox(self) -> OutboxUsage | None:
        """The outbox is replicated, so a follower that has caught up can speak for a leader that does not report it."""
        usages = (each.resources.outbox for each in self.reports if each.resources and each.caught_up)
        return next(filter(None, usages), None)

    @property
    def load(self) -> Load | None:
        resources, members = self.resources, self.member_resources.values()
        if resources is None:
            return None
        return Load(
            keys=sum(each.get("keys", 0) for each in resources.key_counts.values()),
            keys_expiring=sum(each.get("expires", 0) for each in resources.key_counts.values()),
            memory_bytes=resources.memory_bytes,
            memory_limit_bytes=resources.memory_limit_bytes,
            commands_per_s=sum(each.commands_per_s for each in members),
            cpu_percent=max(each.cpu_percent for each in members),
            has_keyspace=resources.has_keyspace,
        )


def groups_of(reports: Iterable[MemberReport]) -> dict[int, Group]:
    """A member without a report is down, even if it is linked: a frozen process keeps its connections."""
    by_id = {each.id: each for each in reports}
    ordered = sorted(by_id.values(), key=lambda each: (each.group, -each.term, not each.is_leader, each.id))
    known = _best_known(ordered)
    groups = {}
    for number, view in sorted(known.items()):
        own = [each for each in ordered if each.group == number]
        leaders = (each.groups[number].leader for each in (*own, *ordered) if number in each.groups)
        groups[number] = Group(
            number=number,
            name="the cluster" if known.keys() == {FIRST_GROUP} else f"shard {number}",
            members=sorted(view.members),
            down=sorted({*view.members} - by_id.keys()),
            leader=next(filter(None, leaders), None),
            has_data=view.has_data,
            reports=own,
        )
    return groups


def is_connected(member: int, groups: Mapping[int, Group]) -> bool:
    """Whether any reporting member has a link to this one, so that its process is running."""
    return any(report.links.get(member) for group in groups.values() for report in group.reports)


def _best_known(ordered: list[MemberReport]) -> dict[int, KnownGroup]:
    """Group 1 knows best which groups exist, and each group knows its own members best."""
    listed = next((each.groups for each in ordered if len(each.groups) > 1), {})
    return listed | {each.group: each.groups[each.group] for each in reversed(ordered)}
