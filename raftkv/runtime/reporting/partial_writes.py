"""Tells the operator of scripts and transactions that a limit has stopped after a write (`machine/undo.py`)."""

from typing import Final

from raftkv.machine.meter import PartialWrite
from raftkv.runtime.member import Member

LOG_INTERVAL_MS: Final = 1000
"""A client can repeat a failing script thousands of times per second. `total` in the log counts them all."""


class PartialWriteLog:
    def __init__(self, member: Member) -> None:
        self._member = member
        self._logged: set[str] = set()
        self._forget_ms = 0

    def add(self, write: PartialWrite) -> None:
        member = self._member
        if member.now_ms() >= self._forget_ms:
            self._logged, self._forget_ms = set(), member.now_ms() + LOG_INTERVAL_MS
        if write.subject not in self._logged:
            self._logged.add(write.subject)
            member.log.warning(
                "partial_write",
                stopped=write.subject,
                reason=write.error,
                undone=write.is_undone,
                index=write.entry,
                total=member.meter.partial_writes,
                to_do="Split it, or raise the limit: see docs/operations/troubleshooting.md#partial-writes",
            )


def partial_write_fields(member: Member) -> dict[str, str | int]:
    """The fields of INFO. The age is that of the log entry, so a replay does not make an old write look new."""
    fields: dict[str, str | int] = {"partial_writes": member.meter.partial_writes}
    if (last := member.meter.last_partial_write) is not None:
        fields["partial_write_last"] = last.subject
        fields["partial_write_undone"] = int(last.is_undone)
        fields["partial_write_age_seconds"] = max(0, member.date_us() // 1000 - last.date_ms) // 1000
    return fields
