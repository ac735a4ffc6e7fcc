"""Finds the log entry up to which a shard has acknowledged writes, also where only a follower can be reached."""

from __future__ import annotations

from typing import Final

from raftkv.client.admin import AdminClient
from raftkv.client.blocking import BlockingConnection, until_silent
from raftkv.client.status import MemberStatus, read_status
from raftkv.errors import CommandError, NotDone

CATCH_UP_S: Final = 30.0
"""How long to wait for a member that lacks committed entries."""

CATCH_UP_LOOK_S: Final = 0.02


class Unconfirmed(NotDone):
    """No leader has confirmed which writes are acknowledged. The text is the cause."""


class TooFarBehind(NotDone):
    """A follower has a leader, but does not catch up with it."""


def acknowledged_index(admin: AdminClient, connection: BlockingConnection, own: MemberStatus) -> int:
    """Return an index at or above every write that was acknowledged before the status `own` was read.

    `connection` leads to the same member. Raises Unconfirmed and TooFarBehind."""
    began_s = admin.clock.now_s()
    leader = admin.leaders_view(own)
    if leader.is_leader:
        return leader.commit
    while own.leader is not None:
        waited_s = admin.clock.now_s() - began_s
        if waited_s > CATCH_UP_S:
            raise TooFarBehind(f"the member at {admin.address} has not caught up with its leader in {CATCH_UP_S:g} s")
        try:
            look = until_silent(lambda: admin.connect(CATCH_UP_S))
            staleness_ms = connection.call_patiently("RAFT.STALENESS", look=look)
        except CommandError as error:
            raise Unconfirmed(
                f"the leader cannot be reached from here, and the user needs +raft.staleness to do without it ({error})"
            ) from error
        own = read_status(connection.call("RAFT.STATUS"))
        if staleness_ms is not None and staleness_ms < 1000 * waited_s:
            return own.applied
        admin.clock.sleep(CATCH_UP_LOOK_S)
    raise Unconfirmed("no leader answers")
