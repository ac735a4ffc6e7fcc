"""The archives of one cluster: that of group 1, and those of the other groups beside it."""

from typing import Final

from raftkv.addresses import FIRST_GROUP
from raftkv.archive.descriptions import extent_of
from raftkv.archive.replay import NEVER, Moment
from raftkv.errors import InvalidRequest
from raftkv.storage.archive import Archive, archives_of_other_groups

BEHIND_MS_MAX: Final = 60_000
"""The archives of the groups always end a little apart."""


class ClusterArchives:
    """The archives of all groups of one cluster.

    others: group -> its archives, the oldest first. A group that was recovered may have several.
    """

    def __init__(self, first: Archive) -> None:
        """Raises OSError."""
        self.first = first
        self._all = archives_of_other_groups(first)
        # What ends before the first archive begins may be of an earlier cluster with the same id.
        begin_ms = first.backups[0].date_ms
        self.others = {group: each for group, each in self._all.items() if each[-1].safe_ms >= begin_ms}
        if self.others:
            first.group = FIRST_GROUP

    def at(self, group: int, date_ms: int, cluster_id: str = "") -> Archive | None:
        """Return the newest archive of a group that begins before a date. For group 1, the user has chosen it."""
        if group == FIRST_GROUP:
            return self.first
        fitting = [each for each in self._all.get(group, ()) if cluster_id in ("", each.cluster_id)]
        return next((each for each in reversed(fitting) if each.backups[0].date_ms <= date_ms), None)

    def all_at(self, date_ms: int) -> dict[int, Archive]:
        found = {group: self.at(group, date_ms) for group in (FIRST_GROUP, *self.others)}
        return {group: archive for group, archive in found.items() if archive is not None}

    def with_entry(self, moment: Moment) -> Archive:
        """Return the archive that an entry's number is meant for. Raises InvalidRequest."""
        group, index = moment.group, moment.index
        if not group and self.others:
            raise InvalidRequest(f"each shard numbers its own entries. Write g1:{index} for entry {index} of shard 1")
        if group <= FIRST_GROUP:
            return self.first
        if group not in self.others:
            raise InvalidRequest(f"there is no archive of shard {group} beside {self.first.directory}")
        having = [each for each in self.others[group] if each.backups[0].last <= index <= each.newest.last]
        if len(having) > 1:
            raise InvalidRequest(
                f"several archives of shard {group} have an entry {index}. Name the moment by its date"
            )
        return having[0] if having else self.others[group][-1]


def check_has_entry(archive: Archive, index: int, *, is_limit: bool = False) -> None:
    """Raise InvalidRequest if `index` is behind the end of the archive. `is_limit`: only if it looks like a Unix
    time."""
    digits = str(index)
    times = {10: f"@{digits}", 13: f"@{digits[:10]}.{digits[10:]}"}
    if archive.newest.last < index < NEVER and (len(digits) in times or not is_limit):
        hint = f". For a Unix time, write {times[len(digits)]}" if len(digits) in times else ""
        raise InvalidRequest(f"the archive has no entry {index}. It reaches {extent_of(archive)}{hint}")
