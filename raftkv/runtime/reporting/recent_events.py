"""The events of a member's log that the dashboard shows, as sentences. RAFT.STATUS has them.

Every user may ask for RAFT.STATUS. So a sentence takes only numbers and the prefixes of the shard map from the log:
no path, no address, no reason.

The page shows an event once if several members tell it in the same words. So a sentence about the whole cluster does
not name the member that tells it.
"""

from collections import defaultdict, deque
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from raftkv.runtime import clock

KEPT_MAX: Final = 5
"""For each name. So a frequent event does not push out a rare one."""

ROUTINE: Final = {"snapshot_taken", "backup_made"}
"""Only the newest of these is kept."""

SENTENCES: Final = {
    "role": "Member {leader} leads in term {term}",
    "voters_changed": "The voters are {voters}",
    "peer_disconnected": "The connection to member {peer} is lost",
    "peer_connected": "Member {peer} is connected again",
    "link_relayed": "The link from member {member} to member {peer} is broken, and member {relay} relays it",
    "move_started": "Database {db} starts to move from shard {source} to shard {target}",
    "move_finished": "The move of database {db} from shard {source} to shard {target} has finished",
    "move_stopped": "The move of database {db} from shard {source} to shard {target} has stopped",
    "member_restarts": "Member {member} has failed, and restarts",
    "snapshot_taken": "Member {member} took a snapshot",
    "snapshot_installed": "Member {member} loaded the leader's snapshot",
    "flushed": "A client of member {member} sent {command}",
    "backup_made": "Member {member} made a backup",
    "archive_failed": "Backups fail on member {member}",
    "archive_works_again": "Backups work again on member {member}",
    "disk_filling_up": "The disk of member {member} is filling up",
    "disk_full": "The disk of member {member} is full",
    "disk_has_room": "The disk of member {member} has room again",
    "scrub_found_damage": "Member {member} found a damaged file",
}
"""Name in the log -> sentence."""


class RecentEvent(NamedTuple):
    """One event for the dashboard. at_ms: by `clock.now_ms`."""

    at_ms: int
    name: str
    text: str


class RecentEvents:
    def __init__(self) -> None:
        self._kept: defaultdict[str, deque[RecentEvent]] = defaultdict(deque)
        self._lost_peers: set[int] = set()
        self._led_term = 0

    def add(self, name: str, fields: Mapping[str, Any]) -> None:
        """Take an event of the log. Most are left out."""
        if name in SENTENCES and self._is_news(name, fields):
            words = {key: ", ".join(map(str, each)) if isinstance(each, list) else each for key, each in fields.items()}
            if "prefix" in fields:
                words["db"] = f"{fields['db']} (prefix {fields['prefix']!r})"
            kept = self._kept[name]
            kept.append(RecentEvent(clock.now_ms(), name, SENTENCES[name].format_map(words)))
            if len(kept) > (1 if name in ROUTINE else KEPT_MAX):
                kept.popleft()

    def _is_news(self, name: str, fields: Mapping[str, Any]) -> bool:
        if name == "role":
            if fields["leader"] is None or fields["term"] == self._led_term:
                return False
            self._led_term = fields["term"]
        elif name == "peer_disconnected":
            self._lost_peers.add(fields["peer"])
        elif name == "peer_connected":
            return fields["peer"] in self._lost_peers
        return True

    def all(self) -> list[RecentEvent]:
        """Oldest first."""
        return sorted(each for kept in self._kept.values() for each in kept)
