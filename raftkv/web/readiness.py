"""Why a member is not ready, and what a proxy should do with its connections meanwhile.

A member is ready if clients and the other members can count on it, so that a rolling update may stop the next one.
Many unready members still serve their clients, by themselves or through the leader. A proxy that closed those
connections would lose the jobs of pops in flight. So each reason is one to drain or one to close.
"""

from collections.abc import Iterator
from typing import Final, Literal, NamedTuple

from raftkv.frontend.frontend import Frontend
from raftkv.health.problems import STALLED_MS

HEADER: Final = "Raftkv-Connections"
"""The response header with `Unready.connections`. Operators' copies of deploy/haproxy.cfg depend on it."""

ENTRIES_BEHIND_MAX: Final = 10_000
"""A member that still has to apply more entries than this is catching up, even if it has only just received them."""


class Unready(NamedTuple):
    """A reason why a member should get no new connections."""

    connections: Literal["drain", "close"]
    """drain: it serves those that it has. close: it cannot, so their clients should move."""

    reason: str


def why_unready(frontend: Frontend) -> Unready | None:
    """Return the first reason, with "close" if any reason demands that. None: the member is ready."""
    reasons = list(_reasons(frontend))
    if any(each.connections == "close" for each in reasons):
        return Unready("close", reasons[0].reason)
    if reasons:
        return reasons[0]
    # This stays true once it was true, so it must not be asked before the member has all its data.
    if not frontend.procedures.has_loaded_views():
        return Unready("drain", "this member is still building its indexes")
    return None


def _reasons(frontend: Frontend) -> Iterator[Unready]:
    """Yield all that apply. Whether other shards have a leader does not count: this member's own databases work."""
    status, groups = frontend.replica.status(), frontend.replica.groups
    if frontend.is_stopping:  # it closes each connection itself, after the last reply
        yield Unready("drain", "this member is stopping")
    if not frontend.cluster_id:
        yield Unready("close", frontend.cluster_setup.problem)
    if groups.fenced:
        yield Unready("close", "this member is fenced")
    if status.leader_id is None:
        yield Unready("close", "this member knows no leader")
    if not status.has_caught_up:
        yield Unready("drain", "this member has not caught up with the leader yet")
    if not status.has_compared:
        yield Unready("drain", "this member has not compared its data with the other members yet")
    if status.is_outvoted:  # it refuses blocking commands until it is rebuilt
        yield Unready("close", "the data of this member differs from that of a majority")
    if frontend.is_joining or status.member_id in status.membership.joining:
        yield Unready("drain", "this member is still joining")
    if status.member_id not in status.membership.members:
        yield Unready("close", "this member does not belong to the cluster")
    if groups.are_several and groups.table is None:
        yield Unready("close", "this member's shard has not got the users and settings from shard 1 yet")
    if not status.has_disk_room and status.leader_id != status.member_id:  # the leader takes DEL if all disks are full
        yield Unready("drain", "the disk of this member is full")
    if status.disk_stalled_ms >= STALLED_MS and status.leader_id != status.member_id:  # shared storage stalls all
        yield Unready("drain", "the disk of this member is stalled")
    if status.commit - status.applied > ENTRIES_BEHIND_MAX:
        yield Unready("drain", f"this member is {status.commit - status.applied} entries behind")
    if status.stays_behind:
        yield Unready("drain", "this member applies entries too slowly")
    if status.has_outdated_users:  # it closes each connection itself, after the error
        yield Unready("drain", "this member lacks the newest ACL change")
