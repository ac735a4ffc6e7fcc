"""Waits until the archive has all that a running cluster has committed.

`restore --before FLUSHALL` takes the last FLUSHALL in the archive. Right after an accident, that may be an older one.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

from raftkv.cli.backup import member_of_group
from raftkv.cli.member_asking import REACH_S, leaders_view
from raftkv.cli.moments import entry_name
from raftkv.cli.status import Status, fetch
from raftkv.cli.tables import spinner, warn
from raftkv.errors import CommandError, NotDone
from raftkv.storage.archive import Archive

WAIT_S: Final = 30
LOOK_S: Final = 0.5


def wait_for_present(archives: Sequence[Archive], address: str, password: str) -> None:
    """Does nothing for an archive of another cluster. Raises NotDone."""
    try:
        own = fetch(address, password, 5 * REACH_S)
    except CommandError as error:
        warn(f"The archive may lack the newest writes. This user cannot ask the cluster for them: {error}")
        return
    listed = {group["cluster_id"]: group for group in own.get("groups", ())}
    for archive in archives:
        if archive.cluster_id == own["cluster_id"]:
            _wait(archive, own, password)
        elif archive.cluster_id in listed:
            try:
                status = member_of_group(listed[archive.cluster_id], password)[1]
            except NotDone as error:
                raise NotDone(f"{error}, so nothing was changed. To take what the archive has, add --no-wait") from None
            _wait(archive, status, password)


def _wait(archive: Archive, own: Status, password: str) -> None:
    """`own`: the status of a member of the archive's group."""
    if archive.histories and own.get("history") and own["history"] not in archive.histories:
        return
    leader = leaders_view(own, password)
    commit = max(own["commit"], leader["commit"])
    entry = entry_name(archive.group, commit)
    patient_until = time.monotonic() + WAIT_S
    with spinner(f"waiting until the archive has entry {entry}"):
        while archive.newest.last < commit:
            if time.monotonic() >= patient_until:
                raise NotDone(
                    f"the cluster is at entry {entry}, but after {WAIT_S} s the archive still ends at entry"
                    f" {entry_name(archive.group, archive.newest.last)}. The command that you mean may be missing, so"
                    " nothing was changed. `raftkv status` tells why the archive is behind. To search what it has, add"
                    " --no-wait"
                )
            time.sleep(LOOK_S)
            archive.read_names()
    archive.has_present = leader["role"] == "leader"
