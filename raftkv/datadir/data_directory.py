"""Marks in a member's data directory. Two of them forbid each further start. A service manager would otherwise start
the member again.

  REMOVED      The member was removed from its cluster. With empty data it could begin a cluster of its own.
  QUARANTINE   Clients would read wrong data from this member: its state differs from that of the majority, or a restore
               was interrupted. The file has the explanation. A start with --rebuild sets the directory aside and
               fetches the data from the other members.
  JOINING      The cluster has not added this member yet, or not again after a start with --rebuild. The file has the
               value of `cluster.join`. If the member ends too early, its next start uses this value.
"""

import msgspec

from raftkv.datadir import hold
from raftkv.datadir.origin import FILE
from raftkv.errors import Removed, StateDiffers
from raftkv.settings import Settings
from raftkv.storage.directory import IDENTITY, LOCK, load_identity
from raftkv.storage.files import HOW_TO_REBUILD, Files, storage_corrupt
from raftkv.storage.snapshots import snapshot_paths

REMOVED = "REMOVED"
QUARANTINE = "QUARANTINE"
JOINING = "JOINING"
SET_ASIDE = "rebuilt-"


def has_data(files: Files, data_dir: str) -> bool:
    """Return whether a member has lived in this directory, or at least knows its cluster."""
    return FILE in files.list(data_dir) or load_identity(files, data_dir) is not None


def check_has_log(files: Files, data_dir: str) -> None:
    """Raise StorageCorrupt when the directory has snapshots, but no log. Without its log, the member does not know for
    whom it has voted, and which entries it has promised to keep."""
    paths = snapshot_paths(files, data_dir)
    if paths and load_identity(files, data_dir) is None:
        to_do = (
            f"put IDENTITY and the files *.wal back. If they are lost, {HOW_TO_REBUILD}. If there are no other members,"
            f" restore {paths[0]} into a new directory (raftkv restore); entries after it are lost"
        )
        raise storage_corrupt(f"{data_dir}/{IDENTITY}", 0, "the log is missing, although there are snapshots", to_do)


class Removal(msgspec.Struct, frozen=True):
    """The content of the file REMOVED."""

    member_id: int
    cluster_id: str
    time_ms: int


def mark_removed(files: Files, data_dir: str, removal: Removal) -> None:
    """Write the file REMOVED. The member's data stays where it is. Raises OSError."""
    files.replace_whole(data_dir, REMOVED, msgspec.json.encode(removal) + b"\n")


def check_not_removed(files: Files, data_dir: str) -> None:
    """Raise Removed when the directory has the file REMOVED, even if that file is damaged."""
    try:
        removal = files.read_json(data_dir, REMOVED, Removal)
    except ValueError:
        removal = Removal(0, "unknown", 0)
    if removal is not None:
        raise Removed(removal.member_id, removal.cluster_id)


def begin_joining(files: Files, settings: Settings) -> None:
    """Write the file JOINING. It is durable on return. Raises OSError. A learner gets no such file, because its next
    start would ask for a vote."""
    files.make_directory(settings.node.data_dir)
    if settings.cluster.learner:
        end_joining(files, settings.node.data_dir)
    else:
        files.replace_whole(settings.node.data_dir, JOINING, settings.cluster.join.encode())


def members_to_join(files: Files, data_dir: str) -> str:
    """Return the addresses in the file JOINING. Empty: there is none."""
    if JOINING not in files.list(data_dir):
        return ""
    return files.read_whole(f"{data_dir}/{JOINING}").decode(errors="replace")


def end_joining(files: Files, data_dir: str) -> None:
    """Remove the file JOINING, if it is there. Raises OSError."""
    if JOINING in files.list(data_dir):
        files.unlink(f"{data_dir}/{JOINING}")


def set_aside(files: Files, data_dir: str, now_ms: int) -> str | None:
    """Move the data into a new directory within `data_dir`, because the operator wants to rebuild the member
    (`cluster.rebuild`). Returns its path, or None when there is no data. Raises OSError.

    JOINING stays, so that the rebuild resumes if the process ends now."""
    names = [name for name in content(files, data_dir) if name != JOINING]
    return _move(files, data_dir, names, f"{data_dir}/{SET_ASIDE}{now_ms}") if names else None


def set_aside_once(files: Files, data_dir: str) -> str:
    """Move the data into a directory within `data_dir`, in the place of what was moved there last. Returns its path.
    The lock stays where it is. Raises OSError."""
    kept = f"{data_dir}/{SET_ASIDE}last"
    files.remove_directory(kept)
    return _move(files, data_dir, content(files, data_dir), kept)


def _move(files: Files, data_dir: str, names: list[str], kept: str) -> str:
    files.make_directory(kept)
    # After a crash in between, a part of the data must not count as the whole. So IDENTITY goes first, which voids the
    # token (`token.py`). The directory keeps its cluster and its quarantine until the end.
    for name in sorted(names, key=lambda name: (name != IDENTITY, name == QUARANTINE, name == FILE)):
        files.rename(f"{data_dir}/{name}", f"{kept}/{name}")
    files.fsync_directory(kept)
    files.fsync_directory(data_dir)
    return kept


def content(files: Files, data_dir: str) -> list[str]:
    """Return the names of all files in a data directory, except for those that were set aside, for locks, and for the
    directory that each new disk has."""
    others = ("lost+found", LOCK, hold.FILE)
    return [name for name in files.list(data_dir) if name not in others and not name.startswith(SET_ASIDE)]


def mark_state_wrong(files: Files, data_dir: str, reason: str) -> None:
    """Write the file QUARANTINE. It is durable on return. Raises OSError."""
    files.replace_whole(data_dir, QUARANTINE, reason.encode() + b"\n")


def check_state_not_wrong(files: Files, data_dir: str) -> None:
    """Raise StateDiffers when the directory has the file QUARANTINE."""
    if QUARANTINE in files.list(data_dir):
        raise StateDiffers(files.read_whole(f"{data_dir}/{QUARANTINE}").decode(errors="replace").strip())
