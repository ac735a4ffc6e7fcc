"""`node.id = "auto"`: a member's number belongs to its data.

1. A directory with sound data keeps its number.
2. Any other directory gets a new number. So nobody votes under a number whose votes and entries are gone.
3. A member with a new number never begins a cluster. It joins one as a learner, and gets the vote of the member that
   had its peer address (`raft/changes.py`).
4. Data that cannot be used is set aside only after a leader with the same history has accepted the new number. If
   the member has met another history, its data may be the only copy, so an operator has to decide.
5. A member that was removed comes back only if the cluster still has a member at its address. Then it was replaced.
   Otherwise an operator wants it gone.
6. Only an empty directory begins a group other than 1. It keeps its number from then on, because the list of groups
   may have it.

`runtime/joining/auto_joining.py` asks the cluster.
"""

from collections.abc import Mapping
from random import Random
from typing import Final

import msgspec

from raftkv.datadir import data_directory, origin, other_histories
from raftkv.datadir.origin import ClusterOrigin
from raftkv.errors import NotDone, Removed, StateDiffers, StorageCorrupt
from raftkv.storage.directory import IDENTITY, load_identity
from raftkv.storage.files import Files
from raftkv.storage.snapshots import snapshot_paths
from raftkv.storage.wal import Wal

NUMBERS: Final = range(100_000_000, 1_000_000_000)
"""So many that two members that join at the same time do not draw the same one."""


class Stored(msgspec.Struct, frozen=True):
    """What a data directory says about its member. A field is 0 or empty if it cannot be read.

    began: None if there is a `problem`, or if the member has still to ask for its group to be listed.
    problem: why the member cannot go on with this data.
    """

    member_id: int = 0
    cluster_id: str = ""
    history: str = ""
    began: ClusterOrigin | None = None
    problem: str = ""
    is_removed: bool = False
    has_met_other_history: bool = False


class ClusterView(msgspec.Struct, frozen=True):
    """A cluster as its leader sees it. addresses: member -> peer address."""

    cluster_id: str
    history: str
    addresses: Mapping[int, str]


def examine(files: Files, data_dir: str, problem: str = "") -> Stored | None:
    """Read the small files of a directory. None: it has no data. `problem`: what is known to be wrong with the rest."""
    began, identity, is_removed, known_problem = None, None, False, problem
    try:
        began = origin.load(files, data_dir)
    except StorageCorrupt as error:
        problem = str(error)
    try:
        identity = load_identity(files, data_dir)
        data_directory.check_state_not_wrong(files, data_dir)
    except (StorageCorrupt, StateDiffers) as error:
        problem = str(error)
    try:
        data_directory.check_not_removed(files, data_dir)
    except Removed as removed:
        problem, is_removed = f"member {removed.member_id} was removed", True
    if began is not None and began.is_unlisted and identity is None and problem == known_problem:
        return Stored(_number_in(began))
    history = "" if began is None else began.history
    if not (problem or identity or history or snapshot_paths(files, data_dir)):
        return None
    if not problem and (identity is None or began is None):
        problem = f"{data_dir}/{origin.FILE if identity else IDENTITY} is missing"
    known = identity or began
    return Stored(
        member_id=identity.member_id if identity else _number_in(began),
        cluster_id=known.cluster_id if known else "",
        history=history,
        began=None if problem else began,
        problem=problem.partition(". What to do")[0],
        is_removed=is_removed,
        has_met_other_history=other_histories.exists(files, data_dir),
    )


def _number_in(began: ClusterOrigin | None) -> int:
    if began is None:
        return 0
    return began.began_empty or (min(began.members) if len(began.members) == 1 else 0)


def begin_cluster(files: Files, data_dir: str, member_id: int, began: ClusterOrigin, machine: str) -> None:
    """Write the directory of the only member of an empty cluster. Raises OSError and StorageFailed."""
    origin.store(files, data_dir, began)
    Wal.open(data_dir, cluster_id=began.cluster_id, member_id=member_id, machine=machine, prepare_ahead=False).close()


def choose_number(stored: Stored | None, generator: Random) -> int:
    """Rules 1 and 2."""
    return stored.member_id if stored is not None and not stored.problem else generator.choice(NUMBERS)


def is_same_cluster(cluster_id: str, history: str, view: ClusterView) -> bool:
    return cluster_id == view.cluster_id and history in ("", view.history)


def check_may_join(stored: Stored | None, address: str, view: ClusterView, *, is_forced: bool = False) -> None:
    """Rules 4 and 5. Raises NotDone if the member has to wait, and Removed if it must stay out. `is_forced`: an
    operator has asked for the rebuild, even of a removed member."""
    if stored is None:
        return
    if not is_same_cluster(stored.cluster_id, stored.history, view):
        raise NotDone(
            f"cluster {view.cluster_id} has another history than the data of this member. To give up this data, empty"
            " the data directory"
        )
    if stored.is_removed and stored.member_id in view.addresses:
        raise NotDone(f"the removal of member {stored.member_id} is not finished")
    if not (is_forced or stored.member_id in view.addresses or address in view.addresses.values()):
        raise Removed(stored.member_id, stored.cluster_id)
    if stored.has_met_other_history and not is_forced:
        raise NotDone(
            "the members have different histories, and this one may have the only copy of acknowledged writes. To give"
            " up its data, start it with --rebuild yes"
        )
