"""Versions of what raftkv itself writes: log entries, snapshots, archives and backups.

A group's format is part of its machine record, and rises when an upgrade is finalized. Code that writes something that
the previous release cannot read checks `SystemState.format` first. Releases up to 0.5.0 have format 0.
"""

from typing import Final

FORMAT_0_6: Final = 1
FORMAT_0_7: Final = 2
FORMAT_0_8: Final = 3
FORMAT_0_9: Final = 4
FORMAT_0_10: Final = 5
FORMAT_0_17: Final = 12
FORMAT_0_18: Final = 13
NEWEST_FORMAT: Final = FORMAT_0_18

MINIMUM_FORMAT: Final = FORMAT_0_17
"""The format of the previous release. Every running member has it, so lower formats are only replayed."""
