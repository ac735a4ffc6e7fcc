"""Counts follower commits, from the frames that the proxies of `Partitions` pass on."""

from collections import defaultdict
from collections.abc import Callable

from raftkv.raft.messages import Append, Heartbeat, HeartbeatReply

ANNOUNCED, FIRST = "announcements", "heartbeat replies of followers that had committed first"


class FollowerCommitCounter:
    """A follower has committed first if it answers a heartbeat with an announced index that no leader had told it to be
    committed. So the count is too low, by the commits that no heartbeat meets."""

    def __init__(self, count: Callable[[str], None]) -> None:
        self._count = count
        self._told = defaultdict[int, int](int)
        """Follower -> the highest commit index that has reached it."""

        self._open = defaultdict[int, set[int]](set)
        """Follower -> the announced indexes above that."""

        self._open_at_heartbeat: dict[tuple[int, int, int], set[int]] = {}
        """(follower, term, round) -> `_open` when the last such heartbeat reached it."""

    def observe(self, sender: int, receiver: int, frame: object) -> None:
        if isinstance(frame, Append) and frame.synced:
            self._count(ANNOUNCED)
            self._open[receiver] = self._open[receiver] | {frame.synced}
        if isinstance(frame, Append | Heartbeat):
            told = self._told[receiver] = max(self._told[receiver], frame.commit)
            self._open[receiver] = {index for index in self._open[receiver] if index > told}
        if isinstance(frame, Heartbeat):
            self._open_at_heartbeat[receiver, frame.term, frame.round] = self._open[receiver]
        elif isinstance(frame, HeartbeatReply):
            indexes = self._open_at_heartbeat.pop((sender, frame.term, frame.round), ())
            if frame.commit in indexes:
                self._count(FIRST)
