"""Waits until the archive has all that a running cluster has committed.

`restore --before FLUSHALL` takes the last FLUSHALL in the archive. Right after an accident, that may be an older one.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftkv.archive.acknowledged import TooFarBehind, Unconfirmed, acknowledged_index
from raftkv.archive.moments import entry_name
from raftkv.archive.reporter import Reporter
from raftkv.client.admin import AdminClient
from raftkv.client.retries import ToolClock
from raftkv.client.status import MemberStatus
from raftkv.errors import CommandError, NotDone
from raftkv.storage.archive import Archive

WAIT_S: Final = 30
LOOK_S: Final = 0.5
STATUS_S: Final = 10.0


def wait_for_present(archives: Sequence[Archive], admin: AdminClient, reporter: Reporter) -> None:
    """Does nothing for an archive of another cluster. Raises NotDone."""
    try:
        own = admin.status(STATUS_S)
    except CommandError as error:
        reporter.warn(f"The archive may lack the newest writes. This user cannot ask the cluster for them: {error}")
        return
    listed = {group.cluster_id: group for group in own.groups.values()}
    wanted: list[tuple[Archive, tuple[AdminClient, MemberStatus]]] = []
    for archive in archives:
        if archive.cluster_id == own.cluster_id:
            wanted.append((archive, (admin, own)))
        elif archive.cluster_id in listed:
            try:
                wanted.append((archive, admin.answering_member(listed[archive.cluster_id])))
            except NotDone as error:
                raise NotDone(f"{error}. Nothing was changed. To take what the archive has, add --no-wait") from None
    # All groups are asked first. Otherwise each would have newer entries by its turn, and the waits would add up.
    commits = [(archive, _commit(archive, *member)) for archive, member in wanted if _is_of(archive, member[1])]
    patient_until = admin.clock.now_s() + WAIT_S
    for archive, commit in commits:
        _wait(archive, commit, patient_until, admin.clock, reporter)


def _commit(archive: Archive, member: AdminClient, status: MemberStatus) -> int:
    """Return the entry to wait for, and note in `archive` whether a leader has confirmed it."""
    try:
        with member.connect(STATUS_S) as connection:
            index = acknowledged_index(member, connection, status)
    except Unconfirmed:
        return status.commit
    except TooFarBehind as error:
        raise NotDone(f"{error}, so nothing was changed. Ask another member") from error
    archive.has_present = True
    return max(status.commit, index)


def _is_of(archive: Archive, status: MemberStatus) -> bool:
    """`status`: that of a member with the archive's cluster id."""
    return not (archive.histories and status.history) or status.history in archive.histories


def _wait(archive: Archive, commit: int, patient_until: float, clock: ToolClock, reporter: Reporter) -> None:
    entry = entry_name(archive.group, commit)
    with reporter.activity(f"waiting until the archive has entry {entry}"):
        while archive.newest.last < commit:
            if clock.now_s() >= patient_until:
                raise NotDone(
                    f"the cluster is at entry {entry}, but after {WAIT_S} s the archive still ends at entry"
                    f" {entry_name(archive.group, archive.newest.last)}. The command that you mean may be missing, so"
                    " nothing was changed. `raftkv status` tells why the archive is behind. To search what it has, add"
                    " --no-wait"
                )
            clock.sleep(LOOK_S)
            archive.read_names()
