"""Detects an archive that was unpacked over a member's newer data.

The archive replaces IDENTITY and the segments of its time. Newer snapshots and segments have other names, and stay. The
member would serve them, and the restore would silently do nothing.

Only a member without peers is checked. A follower can get a snapshot ahead of its log from the leader, which also
undoes any restore. With `fsync = off`, a power loss can leave the same files.
"""

from contextlib import closing

from raftkv.datadir.data_directory import members_to_join
from raftkv.errors import Fatal
from raftkv.raft.membership import decode_membership
from raftkv.runtime.peers.identity import MemberIdentity
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta
from raftkv.storage.log_format import SEGMENT_HEADER_BYTES
from raftkv.storage.log_scan import LogReplay
from raftkv.storage.snapshot_format import SnapshotFile
from raftkv.storage.snapshots import snapshot_paths


class MixedData(Fatal):
    """It is no StorageCorrupt, after which a member with an automatic ID would wait for others."""


def check_not_mixed(files: Files, data_dir: str, identity: MemberIdentity, log: LogReplay) -> None:
    """Raise MixedData if the directory of a single member has files of different times. Also raises StorageCorrupt and
    OSError."""
    snapshot = None
    if paths := snapshot_paths(files, data_dir):
        with closing(SnapshotFile(files, paths[0])) as file:
            snapshot = file.meta
    if not _is_alone(identity, log, snapshot) or members_to_join(files, data_dir):
        return
    if snapshot is not None and _is_ahead(snapshot, log):
        problem = f"its snapshot of entry {snapshot.index} is ahead of its log"
    elif _has_unrecorded_writes(log):
        problem = f"its log continues after segment {log.scan.newest_recorded}, which is recorded as the last"
    else:
        return
    raise MixedData(
        f"{data_dir} has files of different times: {problem}. Probably a backup was unpacked over newer data. Nothing"
        " was changed. What to do: unpack the backup into an empty directory"
    )


def _is_alone(identity: MemberIdentity, log: LogReplay, snapshot: SnapshotMeta | None) -> bool:
    memberships = [*log.memberships, *([(snapshot.index, snapshot.membership)] if snapshot else [])]
    newest = decode_membership(max(memberships)[1]) if memberships else identity.founders
    return newest.members == {identity.member_id}


def _is_ahead(snapshot: SnapshotMeta, log: LogReplay) -> bool:
    """Whether the log ends before the snapshot's last entry, or has another entry there."""
    terms = [term for first, term in (log.index.snapshot_position, *log.index.terms) if first <= snapshot.index]
    return snapshot.index > log.index.last_index or max(terms, default=snapshot.term) != snapshot.term


def _has_unrecorded_writes(log: LogReplay) -> bool:
    """A segment gets its first write only when IDENTITY names it."""
    scan = log.scan
    return any(0 < scan.newest_recorded < each.number and each.end > SEGMENT_HEADER_BYTES for each in scan.segments)
