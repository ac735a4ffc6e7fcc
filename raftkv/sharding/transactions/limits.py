"""The time and size limits of transactions across groups. The times are listed from the shortest to the longest."""

from raftkv.redis.copies.copying import COPY_BYTES_MAX
from raftkv.replica.part import ReplicaContext, Tick


def together_ms_max(replica_context: ReplicaContext) -> int:
    """How long clients wait for each other in order to stay one batch."""
    return replica_context.settings.request_timeout_ms // 20


def vote_ms_max(replica_context: ReplicaContext, last_vote_ms: int = 0) -> int:
    """How long a round waits for a group. One that is always slow gets more time, or it could never take part."""
    wanted_ms = max(replica_context.settings.raft.election_timeout_ms_max, 2 * last_vote_ms)
    return min(wanted_ms, replica_context.settings.request_timeout_ms * 2 // 5)


def lock_ms_max(replica_context: ReplicaContext) -> int:
    """Return the time after which a leader resolves a lock by itself, so that those who wait for the lock get no
    error."""
    return replica_context.settings.request_timeout_ms // 2


def waited_too_long_ms(replica_context: ReplicaContext, tick: Tick) -> int:
    """A leader refuses the requests that it has held back since before this time. A little later, their members would
    give up with -UNKNOWN."""
    return tick.timed_out_ms + replica_context.settings.request_timeout_ms // 4


def dry_run_ms_max(replica_context: ReplicaContext) -> int:
    """How long a round waits for a group that has to run commands before it votes (`dry_run.py`)."""
    return replica_context.settings.stall_ms_max


def round_bytes_max(replica_context: ReplicaContext) -> int:
    """The size of a batch or a round, unless it has only one transaction."""
    return min(replica_context.settings.entry_bytes_max, replica_context.settings.message_bytes_max // 2)


def copy_bytes_max(replica_context: ReplicaContext) -> int:
    """Copies, effects and a reply have to fit into a message together with their round."""
    return min(COPY_BYTES_MAX, replica_context.settings.message_bytes_max // 4)
