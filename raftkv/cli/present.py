"""Waits until the archive has all that a running cluster has committed.

`restore --before FLUSHALL` takes the last FLUSHALL in the archive. Right after an accident, that may be an older one.
"""

from __future__ import annotations

import time
from typing import Final

from raftkv.cli.member_asking import REACH_S, leaders_view
from raftkv.cli.status import fetch
from raftkv.cli.tables import spinner, warn
from raftkv.errors import CommandError, NotDone
from raftkv.storage.archive import Archive

WAIT_S: Final = 30
LOOK_S: Final = 0.5


def wait_for_present(archive: Archive, address: str, password: str) -> None:
    """Does nothing if the archive is of another cluster. Raises NotDone."""
    try:
        own = fetch(address, password, 5 * REACH_S)
    except CommandError as error:
        warn(f"The archive may lack the newest writes. This user cannot ask the cluster for them: {error}")
        return
    is_other_data = archive.histories and own.get("history") and own["history"] not in archive.histories
    if archive.cluster_id != own["cluster_id"] or is_other_data:
        return
    commit = max(own["commit"], leaders_view(own, password)["commit"])
    patient_until = time.monotonic() + WAIT_S
    with spinner(f"waiting until the archive has entry {commit}"):
        while archive.newest.last < commit:
            if time.monotonic() >= patient_until:
                raise NotDone(
                    f"the cluster is at entry {commit}, but after {WAIT_S} s the archive still ends at entry"
                    f" {archive.newest.last}. The command that you mean may be missing, so nothing was changed."
                    " `raftkv status` tells why the archive is behind. To search what it has, add --no-wait"
                )
            time.sleep(LOOK_S)
            archive.read_names()
