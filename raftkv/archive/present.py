"""Waits until the archive has all that a running cluster has committed.

`restore --before FLUSHALL` takes the last FLUSHALL in the archive. Right after an accident, that may be an older one.
The archive may also end before the moment of `--until`.
"""

from collections.abc import Sequence
from typing import Final

from raftkv.archive.acknowledged import Unconfirmed, wait_until_current
from raftkv.archive.dates import entry_name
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
        raise _not_waited(f"this user cannot ask the cluster for its newest writes ({error})") from error
    listed = {group.cluster_id: group for group in own.groups.values()}
    wanted: list[tuple[Archive, tuple[AdminClient, MemberStatus]]] = []
    for archive in archives:
        if archive.cluster_id == own.cluster_id:
            wanted.append((archive, (admin, own)))
        elif archive.cluster_id in listed:
            try:
                wanted.append((archive, admin.answering_member(listed[archive.cluster_id])))
            except NotDone as error:
                raise _not_waited(str(error)) from None
    # All groups are asked first. Otherwise each would have newer entries by its turn, and the waits would add up.
    commits = [(archive, _last_acknowledged(member[0])) for archive, member in wanted if _is_of(archive, member[1])]
    patient_until = admin.clock.now_s() + WAIT_S
    for archive, commit in commits:
        _wait(archive, commit, patient_until, admin.clock, reporter)
        archive.has_present = True


def _last_acknowledged(member: AdminClient) -> int:
    try:
        with member.connect(STATUS_S) as connection:
            return wait_until_current(member, connection)
    except Unconfirmed as error:
        raise _not_waited(str(error)) from error


def _not_waited(reason: str) -> NotDone:
    return NotDone(f"{reason}. Nothing was changed. To take what the archive has, add --no-wait")


def _is_of(archive: Archive, status: MemberStatus) -> bool:
    """Whether the archive may be of the same history as a member.

    `status`: that of a member with the archive's cluster id.
    """
    return not (archive.histories and status.history) or status.history in archive.histories


def _wait(archive: Archive, commit: int, patient_until: float, clock: ToolClock, reporter: Reporter) -> None:
    entry = entry_name(archive.group, commit)
    with reporter.activity(f"waiting until the archive has entry {entry}"):
        while archive.newest.last < commit:
            if clock.now_s() >= patient_until:
                raise NotDone(
                    f"the cluster is at entry {entry}, but after {WAIT_S} s the archive still ends at entry"
                    f" {entry_name(archive.group, archive.newest.last)}. The moment that you mean may be missing, so"
                    " nothing was changed. `raftkv status` tells why the archive is behind. To take what it has, add"
                    " --no-wait"
                )
            clock.sleep(LOOK_S)
            archive.read_names()
