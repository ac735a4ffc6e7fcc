"""The time and size limits of transactions across groups. The times are listed from the shortest to the longest."""

from __future__ import annotations

from raftkv.redis.copies.copying import COPY_BYTES_MAX
from raftkv.replica.part import ReplicaContext, Tick


def together_ms_max(group: ReplicaContext) -> int:
    """How long clients wait for each other in order to stay one batch."""
    return group.settings.request_timeout_ms // 20


def vote_ms_max(group: ReplicaContext, last_vote_ms: int = 0) -> int:
    """How long a round waits for a group. One that is always slow gets more time, or it could never take part."""
    wanted_ms = max(group.settings.raft.election_timeout_ms_max, 2 * last_vote_ms)
    return min(wanted_ms, group.settings.request_timeout_ms * 2 // 5)


def lock_ms_max(group: ReplicaContext) -> int:
    """After this time, a leader resolves a lock by itself. So those who wait for the lock get no error."""
    return group.settings.request_timeout_ms // 2


def waited_too_long_ms(group: ReplicaContext, tick: Tick) -> int:
    """A leader refuses the requests that it has held back since before this time. A little later, their members would
    give up with -UNKNOWN."""
    return tick.timed_out_ms + group.settings.request_timeout_ms // 4


def dry_run_ms_max(group: ReplicaContext) -> int:
    """How long a round waits for a group that has to run commands before it votes (`dry_run.py`)."""
    return group.settings.stall_ms_max


def round_bytes_max(group: ReplicaContext) -> int:
    """The size of a batch or a round, unless it has only one transaction."""
    return min(group.settings.entry_bytes_max, group.settings.message_bytes_max // 2)


def copy_bytes_max(group: ReplicaContext) -> int:
    """Copies, effects and a reply have to fit into a message together with their round."""
    return min(COPY_BYTES_MAX, group.settings.message_bytes_max // 4)
