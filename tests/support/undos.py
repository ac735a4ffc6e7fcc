"""Scripts that meet a limit after a write, for the tests of the undo."""

from raftkv.commands.replies import Error
from raftkv.machine.undo import WRITES_UNDONE

OVERFLOW = "local function f() return 1 + f() end f()"
"""The limit that is reached soonest."""


def stopped(writes: str = "redis.call('INCR', KEYS[1])", *keys: str) -> list[bytes]:
    """Return the call of a script that executes `writes`, and then meets a limit."""
    keys = keys or ("k",)
    return [b"EVAL", f"{writes} {OVERFLOW}".encode(), b"%d" % len(keys), *map(str.encode, keys)]


def is_undone(reply) -> bool:
    return isinstance(reply, Error) and reply.text.endswith(WRITES_UNDONE)


def take_snapshots(cluster) -> None:
    for replica in cluster.replicas.values():
        replica.snapshots.request(replica.applied)
    cluster.advance(100)
    assert all(replica.snapshots.newest for replica in cluster.replicas.values())


def state_of(replica) -> tuple:
    state = replica.state
    return state.applied, state.machine.state_hash(), state.system_machine.digest(), state.changes.value, state.voters
