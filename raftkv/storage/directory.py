"""The files LOCK and IDENTITY of a log directory.

**LOCK** keeps a second process out. The process with the open log locks the file with `flock`, and writes its process
id into it. That write also shows whether the kernel can write durably with one call.

**IDENTITY** is a small JSON file. It says whose log this is, and which are its newest and its oldest segment. So a
missing segment is noticed, also at the ends. It is replaced at two times::

    a new segment       1. the segment gets its name    2. IDENTITY names it as the newest
    old segments        1. IDENTITY names a later one as the oldest    2. the segments are removed

A crash between 1 and 2 is harmless. In the first case the newest number in IDENTITY is one too small, which is allowed.
In the second case the next start removes the segments.
"""

import os
from zlib import crc32

import msgspec

from raftkv import forking
from raftkv.errors import Unavailable
from raftkv.portable.disks import NOT_SUPPORTED
from raftkv.storage.files import NO_SPACE, Files, storage_corrupt

LOCK = "LOCK"
IDENTITY = "IDENTITY"
TEMPORARY = ".tmp"
FORMAT_VERSION = 1


class Owner(msgspec.Struct, frozen=True, array_like=True):
    """The member that a log belongs to. If the settings say something else, the log is refused."""

    cluster_id: str
    member_id: int
    machine: str


class DirectoryIdentity(msgspec.Struct, frozen=True):
    """The content of IDENTITY."""

    format_version: int
    cluster_id: str
    member_id: int
    machine: str
    newest_segment: int
    oldest_segment: int = 1
    crc: int | None = None
    """The checksum of the other fields: a flipped bit in `oldest_segment` would drop a part of the log. Older files
    have no checksum. Then `oldest_segment` must be 1."""

    def checksum(self) -> int:
        return crc32(msgspec.json.encode(msgspec.structs.replace(self, crc=None)))


class DirectoryLock:
    """The lock of a directory. It also keeps out a second log store of the same process."""

    def __init__(self, files: Files, directory: str) -> None:
        """Raises Unavailable if the directory is in use. The text names the process if its id is known."""
        self._files, self._path = files, f"{directory}/{LOCK}"
        self._fd = files.create(self._path)
        if not files.lock(self._fd):
            holder = files.pread(self._fd, 32, 0).decode("ascii", "replace").strip() or "unknown"
            files.close(self._fd)
            raise Unavailable(
                *("settings", "node.data_dir", directory),
                f"directory in use by process {holder}. What to do: stop that process, or give this member a directory"
                " of its own",
            )
        forking.close_on_fork(self._fd)

    def write_process_id(self, *, dsync: bool) -> bool:
        """Write the process id into the file, for others who find it locked. A full disk may refuse it.

        dsync: find out whether `Files.pwritev_dsync` makes writes in this directory durable. Returns False if not.
        """
        dsync = dsync and self._files.honours_dsync(self._fd)
        write = self._files.pwritev_dsync if dsync else self._files.pwritev
        try:
            self._files.truncate(self._fd, 0)
            write(self._fd, [f"{os.getpid()}\n".encode()], 0)
        except OSError as error:
            if dsync and error.errno in NOT_SUPPORTED:  # an old kernel
                return False
            if error.errno not in NO_SPACE:
                raise
        return dsync

    def release(self) -> None:
        """Free the directory. The file stays: if it was removed, two processes could each lock a file of this name."""
        forking.forget(self._fd)
        self._files.close(self._fd)


def load_identity(files: Files, directory: str) -> DirectoryIdentity | None:
    """Returns None if the directory is new. Raises StorageCorrupt if the file is damaged or has an unknown version."""
    path = f"{directory}/{IDENTITY}"
    try:
        identity = files.read_json(directory, IDENTITY, DirectoryIdentity)
    except ValueError as error:
        raise storage_corrupt(path, 0, f"the identity cannot be decoded ({error})") from error
    if identity is None:
        return None
    if identity.format_version != FORMAT_VERSION:
        raise storage_corrupt(path, 0, unknown_version(identity.format_version), "use the program that wrote it")
    is_sound = identity.oldest_segment == 1 if identity.crc is None else identity.crc == identity.checksum()
    if not is_sound:
        raise storage_corrupt(path, 0, "the checksum of the identity is wrong")
    return identity


def store_identity(files: Files, directory: str, owner: Owner, newest_segment: int, oldest_segment: int) -> None:
    """Replace IDENTITY, durably. Raises OSError."""
    identity = DirectoryIdentity(
        FORMAT_VERSION, owner.cluster_id, owner.member_id, owner.machine, newest_segment, oldest_segment
    )
    identity = msgspec.structs.replace(identity, crc=identity.checksum())
    files.replace_whole(directory, IDENTITY, msgspec.json.encode(identity) + b"\n")


def unknown_version(version: int) -> str:
    """A part of an error text."""
    return f"format version {version} is unknown: this program knows version {FORMAT_VERSION}"


def check_owner(path: str, found: Owner, expected: Owner) -> None:
    """Raise StorageCorrupt if the file `path` belongs to another cluster, member or machine."""
    for field, name in (("cluster_id", "cluster"), ("member_id", "member"), ("machine", "machine")):
        is_, wanted = getattr(found, field), getattr(expected, field)
        if is_ != wanted:
            problem = f"belongs to {name} {is_!r}, the settings say {wanted!r}"
            wrong = "the settings"
            if name == "cluster":
                wrong = "cluster.name and cluster.members, which never change (new members start with --join)"
            raise storage_corrupt(path, 0, problem, f"correct {wrong}, or name the directory of this member")


def owner_of(identity: DirectoryIdentity) -> Owner:
    return Owner(identity.cluster_id, identity.member_id, identity.machine)
