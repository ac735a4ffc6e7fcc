"""Waits until a member has every acknowledged write of its shard.

The member decides that itself (`ReadBarrier` in `replica/read_index.py`). Its status cannot tell: a leader may have
been deposed, and its `commit` may include entries that are never committed.
"""

from typing import Final

from raftkv.client.admin import AdminClient
from raftkv.client.status import read_status
from raftkv.client.sync_connection import SyncConnection, until_silent
from raftkv.errors import CommandError, NotDone

CATCH_UP_S: Final = 30.0
"""How long to wait for a member that lacks committed entries."""

CATCH_UP_LOOK_S: Final = 0.02


class Unconfirmed(NotDone):
    """A member may lack acknowledged writes. The text is the cause."""


def wait_until_current(admin: AdminClient, connection: SyncConnection) -> int:
    """Wait until the member has applied every write that was acknowledged before this call. Return its last applied
    entry.

    `connection` leads to the member of `admin`. Raises Unconfirmed."""
    began_s, look = admin.clock.now_s(), until_silent(lambda: admin.connect(CATCH_UP_S))
    while (waited_s := admin.clock.now_s() - began_s) <= CATCH_UP_S:
        try:
            staleness_ms = connection.call_patiently("RAFT.STALENESS", look=look)
        except CommandError as error:
            if error.code != "NOPERM":
                raise
            raise Unconfirmed(
                f"the user needs +raft.staleness to learn whether the member at {admin.address} has all acknowledged"
                " writes"
            ) from error
        own = read_status(connection.call("RAFT.STATUS"))
        if staleness_ms is not None and staleness_ms < 1000 * waited_s:
            return own.applied
        if own.leader is None:
            raise Unconfirmed(f"the member at {admin.address} has no leader, so it may lack acknowledged writes")
        admin.clock.sleep(CATCH_UP_LOOK_S)
    raise Unconfirmed(f"the member at {admin.address} has not caught up with its shard in {CATCH_UP_S:g} s")
