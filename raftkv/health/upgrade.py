"""Where an upgrade stands in the whole cluster, for `raftkv status`, the dashboard and the metrics."""

from collections.abc import Mapping

import msgspec

from raftkv.addresses import FIRST_GROUP
from raftkv.health.groups import Group


class UpgradeStatus(msgspec.Struct, frozen=True):
    """The progress of an upgrade.

    pending: versions that some member has loaded, and none has activated.
    activating: versions that are finalized, but not yet active on every member.
    held_by: the members with cluster.upgrade = manual.
    can_roll_back: whether members can return to software without the pending versions. None: unknown.
    """

    pending: list[str]
    activating: list[str]
    held_by: list[int]
    can_roll_back: bool | None

    @property
    def summary(self) -> list[str]:
        """Lines for operators. Empty if there is neither an upgrade nor a hold."""
        if self.pending:
            state = "held until `raftkv upgrade finalize`"
            if not self.held_by:
                state = "finalizes automatically once all members are upgraded and connected"
            rollback = "possible" if self.can_roll_back else "unknown while shard 1 has no leader"
            return [f"upgrade: {state}", f"pending: {', '.join(self.pending)}", f"rollback: {rollback}"]
        if self.activating:
            unfinished = f"not yet active on every member: {', '.join(self.activating)}"
            return ["upgrade: finalized", unfinished, "rollback: not possible"]
        if self.held_by:
            return ["upgrade: nothing is pending, and the next one will be held", "rollback: not possible"]
        return []

    def as_json(self) -> dict[str, object]:
        return {**msgspec.structs.asdict(self), "summary": self.summary}


def upgrade_status(groups: Mapping[int, Group]) -> UpgradeStatus:
    reports = [report for group in groups.values() for report in group.reports]
    active = {name for report in reports for name in report.versions_active}
    inactive = {name for report in reports for name in report.versions_pending}
    pending = sorted(inactive - active)
    may_be_finalized = FIRST_GROUP not in groups or groups[FIRST_GROUP].leader is None
    return UpgradeStatus(
        pending=pending,
        activating=sorted(inactive & active),
        held_by=sorted(report.id for report in reports if report.holds_upgrade),
        can_roll_back=None if pending and may_be_finalized else bool(pending),
    )
