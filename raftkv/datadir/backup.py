"""Checks a backup, and restores it as a member of a new cluster.

A backup is a snapshot file, as a member has it on disk. The restored cluster is a new cluster, with a new id and new
members. It is not the old cluster at an earlier time: a member of the old cluster that still runs must not talk to it,
because their logs differ. So the snapshot is copied with a new header.

The files are written in this order: the snapshot, an empty log that begins after it, and the file CLUSTER. Until all
are there, the file QUARANTINE forbids a start. Otherwise a member would begin an empty cluster after a restore that was
interrupted.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from typing import Final

import msgspec

from raftkv.datadir import given, origin
from raftkv.datadir.data_directory import QUARANTINE, content, mark_state_wrong
from raftkv.datadir.origin import cluster_id
from raftkv.errors import InvalidRequest, NotDone, StorageFailed
from raftkv.raft.membership import Membership
from raftkv.raft.messages import HardState
from raftkv.storage.directory import LOCK, DirectoryLock
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta, Write
from raftkv.storage.snapshot_format import SnapshotFile
from raftkv.storage.snapshots import SnapshotFiles
from raftkv.storage.wal import Wal

TAKE_ANOTHER: Final = "do not use this file: take another copy of it, or an older backup, or make a new one"

UNFINISHED: Final = (
    "the restore into this directory was interrupted, so data are missing. What to do: empty the directory, and restore"
    " again"
)

OnBytes = Callable[[int], object]
"""Is called with the number of bytes that were processed since the last call."""


class Backup(msgspec.Struct, frozen=True):
    """A backup that was read completely and is undamaged. `digest`: a hash of the content."""

    path: str
    size_bytes: int
    meta: SnapshotMeta
    digest: str


def examine(path: str, on_bytes: OnBytes, files: Files | None = None) -> Backup:
    """Read and check a whole backup. Raises StorageCorrupt, and OSError when it cannot be opened."""
    with closing(SnapshotFile(files or Files(), path, TAKE_ANOTHER)) as file:
        digest = hashlib.sha256(file.meta.encode())
        for kind, data in file.slices():
            digest.update(b"%d:%d:" % (kind, len(data)))
            digest.update(data)
            on_bytes(len(data))
        return Backup(path, file.size_bytes, file.meta, digest.hexdigest())


def new_cluster_id(backup: Backup, members: Mapping[int, str]) -> str:
    """Make the id of a restored cluster. It is the same for every member that is restored from this backup with these
    members, and differs from the old cluster's id."""
    return cluster_id(f"restored from {backup.digest}", members)


def restore_backup(
    backup: Backup,
    data_dir: str,
    member_id: int,
    cluster: origin.ClusterOrigin,
    on_bytes: OnBytes,
    files: Files | None = None,
) -> None:
    """Make `data_dir` the data directory of member `member_id` of the new `cluster`.

    Raises InvalidRequest when the directory is not empty or `cluster` is not new, and NotDone when the disk refuses a
    write.
    Raises StorageCorrupt when the backup was damaged after `examine`; then remove the directory.
    """
    files = files or Files()

    def slices() -> Iterator[tuple[int, bytes]]:
        with closing(SnapshotFile(files, backup.path, TAKE_ANOTHER)) as file:
            for kind, data in file.slices():
                yield kind, data
                on_bytes(len(data))

    restore_state(backup.meta, slices(), data_dir, member_id, cluster, files)


def restore_state(
    meta: SnapshotMeta,
    slices: Iterable[tuple[int, bytes]],
    data_dir: str,
    member_id: int,
    cluster: origin.ClusterOrigin,
    files: Files,
) -> None:
    """Like `restore_backup`, for a snapshot that is in no file."""
    if cluster.cluster_id == meta.cluster_id:
        raise InvalidRequest(
            f"the backup comes from cluster {cluster.cluster_id!r}. The restored cluster needs another id, so that"
            " members of the old cluster cannot connect to it. Leave out --cluster-id, and raftkv makes a new id"
        )
    if cluster.members.get(member_id) is None:
        raise InvalidRequest(
            f"member {member_id} is not among the members {sorted(cluster.members)} of the new cluster"
        )
    try:
        check_empty(files, data_dir)
        files.make_directory(data_dir)
        mark_state_wrong(files, data_dir, UNFINISHED)
        _write_snapshot(files, meta, slices, data_dir, cluster)
        _write_log(files, meta, data_dir, member_id, cluster)
        given.store(files, data_dir, given.GivenRecord(is_restored=True))
        origin.store(files, data_dir, cluster)
        files.unlink(f"{data_dir}/{QUARANTINE}")
        files.fsync_directory(data_dir)
    except (OSError, StorageFailed) as error:
        # The log's own error speaks of acknowledged writes, and there were none. So use its cause.
        cause = error.__cause__ or error
        reason = cause.strerror if isinstance(cause, OSError) else cause
        raise NotDone(
            f"{data_dir}: {reason}. Nothing was restored. Repair this, empty the directory, and restore again"
        ) from error


def check_empty(files: Files, data_dir: str) -> None:
    """Raise InvalidRequest unless a member can be restored into `data_dir`."""
    try:
        found = content(files, data_dir)
    except NotADirectoryError as error:
        raise InvalidRequest(f"{data_dir} is a file: name a directory that does not exist, or is empty") from error
    if LOCK in files.list(data_dir) and not found:
        DirectoryLock(files, data_dir).release()  # a member may wait there for its cluster
    if found:
        raise InvalidRequest(
            f"{data_dir} is not empty ({found[0]}). A member can only be restored into a new or empty directory. Move"
            " the old directory away; nothing in it was changed"
        )


def _write_snapshot(
    files: Files, meta: SnapshotMeta, slices: Iterable[tuple[int, bytes]], data_dir: str, cluster: origin.ClusterOrigin
) -> None:
    membership = Membership.founding(cluster.members).encode()
    meta = msgspec.structs.replace(meta, cluster_id=cluster.cluster_id, membership=membership, partial="")
    store = SnapshotFiles(data_dir, cluster_id=cluster.cluster_id, machine=meta.machine, files=files)
    writer = store.create(meta)
    try:
        for kind, data in slices:
            writer.write(kind, data)
        writer.finish()
    except BaseException:
        writer.abandon()
        raise


def _write_log(files: Files, meta: SnapshotMeta, data_dir: str, member_id: int, cluster: origin.ClusterOrigin) -> None:
    """Write an empty log that begins after the snapshot, in the snapshot's term. The first election begins the next
    term."""
    wal = Wal.open(
        data_dir,
        cluster_id=cluster.cluster_id,
        member_id=member_id,
        machine=meta.machine,
        files=files,
        prepare_ahead=False,
    )
    with closing(wal):
        wal.append([Write(HardState(meta.term, 0, meta.index), [], snapshot_position=(meta.index, meta.term))])
