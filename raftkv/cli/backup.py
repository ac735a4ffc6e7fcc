"""``raftkv backup``: copy a snapshot of a running member into a file, or check such a file.

The backup has every write that was acknowledged before the command started: the command first waits until the member
has applied everything that the leader had committed. The copy first gets another name. It is synced, read again from
the first to the last byte, and only then renamed. So a file with the name of the backup is always complete and sound.
A backup that is encrypted or goes to a bucket is checked in the temporary directory.

With several groups, a member of each takes its snapshot at the same moment (`group/parts/moment_snapshots.py`). The
copies are merged (`replay/merging.py`).
"""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import Future, as_completed
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
import typer
from rich.console import Console
from rich.progress import (
    BarColumn,
    DownloadColumn,
    Progress,
    TaskProgressColumn,
    TextColumn,
    TimeRemainingColumn,
    TransferSpeedColumn,
)

from raftkv.cli.options import full_address
from raftkv.cli.source import Source, exists, is_folder, retrying_store
from raftkv.cli.status import as_ranges
from raftkv.cli.tables import print_facts, print_line, spinner, warn
from raftkv.client.admin import AdminClient
from raftkv.client.blocking import BlockingConnection
from raftkv.client.protocol import NOT_DONE_CODES, Unreachable
from raftkv.client.status import (
    MemberStatus,
)
from raftkv.commands.refusals import SNAPSHOT_FAILED
from raftkv.datadir.backup import Backup, OnBytes, examine
from raftkv.errors import CommandError, NotDone, StorageCorrupt, YourFault
from raftkv.raft.membership import decode_membership
from raftkv.replay.merging import DoNotFit, GroupSnapshot, in_transactions, is_whole, merge, snapshot_at
from raftkv.settings import FIRST_GROUP
from raftkv.storage.archive import snapshot_bytes
from raftkv.storage.encryption import Key, encrypt, public_keys
from raftkv.storage.files import Files
from raftkv.storage.stores import Directory, Store, is_url

READ_BYTES = 4 << 20
"""How much to ask for at a time. A member sends no more at once."""

TIMEOUT_S = 10.0
CATCH_UP_S = 30.0
"""How long to wait for a member that lacks committed entries."""

CATCH_UP_LOOK_S = 0.02

AHEAD_S = (0.5, 1, 2, 4, 8, 8, 8)
"""How far ahead the moment of all groups lies, in each attempt. All members must hear of it before it has come."""


def make_backup(address: str, file: str, force: bool, password: str, encrypt_to: str = "") -> None:
    """Copy all data of the member at `address` into `file`. Raises YourFault if `file` exists, unless `force`, and
    NotDone if anything fails."""
    keys, store = public_keys(encrypt_to), retrying_store(file)
    if file.endswith("/") or is_folder(file) or (is_url(file) and file.count("/") == 2):
        raise typer.BadParameter(
            f"{file!r} is a directory. Name the new file, such as {file.rstrip('/')}/monday.raftkv"
        )
    check_new(file, force)
    if not keys and not is_url(file):
        _show(fetch_backup(address, password, Path(file)))
        return
    with TemporaryDirectory(prefix="raftkv-backup-") as directory:
        backup = fetch_backup(address, password, Path(directory, "backup"))
        try:
            with spinner(f"writing {file}"):
                _upload(backup, store, file, keys)
        except OSError as error:
            raise NotDone(f"{file}: {error.strerror or error}. No backup was made") from error
    _show(msgspec.structs.replace(backup, path=file), made_s=time.time())


def _upload(backup: Backup, store: Store, file: str, keys: list[Key]) -> None:
    try:
        with store.put(file, backup.size_bytes) as append:
            encrypt(Directory(Files()).get(backup.path), keys, append)
    except InterruptedError:
        _upload(backup, store, file, keys)


def check_new(file: Path | str, force: bool) -> None:
    """Raise YourFault if `file` exists, unless `force`."""
    if not force and exists(str(file)):
        raise YourFault(f"{file} exists already. Name another file, or replace this one with --force")


def fetch_backup(address: str, password: str, file: Path) -> Backup:
    """Copy all data of the member at `address` into `file`, and check it. Raises NotDone."""
    member = AdminClient(full_address(address), password)
    try:
        return _make(member, str(file))
    except Unreachable as error:
        raise NotDone(f"{error}. No backup was made") from error
    except DoNotFit as error:
        raise NotDone(f"{error}. No backup was made. Try again when each group has a leader") from error
    except StorageCorrupt as error:
        raise NotDone(f"the data was damaged on its way, so no backup was made. Try again. {error}") from error
    except OSError as error:
        raise NotDone(f"{error.filename or file}: {error.strerror or error}. No backup was made") from error


def check_backup(source: Source) -> bool:
    """Read all of a backup, and print a description. Returns False if the file is damaged."""
    if source.is_folder:
        raise typer.BadParameter(f"{source.path!r} is a directory. `raftkv history` reads a whole archive")
    try:
        _show(examined(source.files, source.path))
        if (table := snapshot_at(source.files, source.path).table) is not None and not is_whole(table):
            warn(f"This file has only group {table.number} of a cluster with several groups")
    except StorageCorrupt as error:
        typer.secho(str(error), err=True, fg="red")
        return False
    return True


def examined(files: Files, path: str) -> Backup:
    """Read all of a backup, with a progress bar. Raises StorageCorrupt."""
    with progress_bar("checking", fetched_size(files, path)) as on_bytes:
        return examine(path, on_bytes, files)


def fetched_size(files: Files, path: str) -> int:
    """Return the size of a backup. A `Fetcher` may have to download or decrypt it for this."""
    with spinner(f"opening {path}"), files.closing(files.open_read(path)) as fd:
        return files.size(fd)


def _make(admin: AdminClient, path: str) -> Backup:
    own = admin.status(TIMEOUT_S)
    if not own.is_sharded:
        _wait_until_current(admin, own)
        with spinner(f"member at {admin.address} takes a snapshot"):
            index = _take_snapshot(admin, "NOW")
        return _copy(admin, index, path)
    members, absent, leaderless = _members_of_groups(admin, own)
    with spinner("a member of each group takes a snapshot"):
        indexes = _at_one_moment({n: each for n, each in members.items() if n not in leaderless})
    with TemporaryDirectory(prefix="raftkv-backup-", dir=Path(path).parent) as directory:

        def fetch_group(number: int, _cluster_id: str = "") -> GroupSnapshot:
            if number not in members:
                reason = absent.get(number, f"the member at {admin.address} has not heard of group {number} yet")
                raise NotDone(f"{reason}. No backup was made")
            index = indexes.get(number) or _take_snapshot(members[number], "NOW")
            snapshot = snapshot_at(Files(), _copy(members[number], index, f"{directory}/{number}").path)
            if number in leaderless:
                _check_other_moment(number, snapshot)
            return snapshot

        meta, slices = merge(fetch_group(FIRST_GROUP), fetch_group)
        with spinner("merging the groups"):
            merged = _write(snapshot_bytes(meta, slices), path)
    print_line(f"copied the data of the groups {as_ranges(own.groups)}")
    return merged


def _check_other_moment(number: int, snapshot: GroupSnapshot) -> None:
    """Warn that a group without a leader is copied as it is. Raises NotDone if that could cut a transaction."""
    if snapshot.table is not None and number in in_transactions(snapshot.table):
        raise NotDone(
            f"group {number} has no leader, and a backup could have half of a transaction in its spread database. No"
            " backup was made. Try again when `raftkv status` shows a leader for each group"
        )
    warn(f"Group {number} has no leader, so its data may be of another moment than the rest")


def _members_of_groups(
    admin: AdminClient, own: MemberStatus
) -> tuple[dict[int, AdminClient], dict[int, str], set[int]]:
    """Return the member to copy for each group, why other groups have none, and the groups without a leader. A group
    without data may be down."""
    members, absent, leaderless = {}, {}, set()
    for number, group in own.groups.items():
        try:
            member, status = (admin, own) if number == own.group else admin.answering_member(group)
            if not status.groups:
                raise NotDone(f"the member at {member.address} has not heard of the other groups yet")
        except NotDone as error:
            absent[number] = str(error)
            continue
        members[number] = member
        if not _wait_until_current(member, status):
            leaderless.add(number)
    return members, absent, leaderless


def _at_one_moment(members: Mapping[int, AdminClient]) -> dict[int, int]:
    """Have these members take snapshots of one moment. Return the last entry of each. Raises NotDone."""
    failure = ""
    for ahead_s in AHEAD_S:
        now_us = max((each.status(TIMEOUT_S).moment_us for each in members.values()), default=0)
        moment = str(now_us + int(ahead_s * 1_000_000))
        taken = {_in_thread(admin, moment): number for number, admin in members.items()}
        try:
            return {taken[each]: each.result() for each in as_completed(taken)}  # a refusal waits for no snapshot
        except NotDone as error:
            code, _, text = str(error).partition(" ")
            if code not in NOT_DONE_CODES:
                raise
            failure = text.partition(";")[0]
    raise NotDone(
        f"the groups could not take snapshots of one moment ({failure}). No backup was made. Try again when `raftkv"
        " status` shows a leader for each group, and no `raftkv member verify` runs"
    )


def _in_thread(admin: AdminClient, moment: str) -> Future[int]:
    """Nobody waits for the thread itself, so Ctrl-C ends the command at once."""
    taken: Future[int] = Future()

    def take() -> None:
        try:
            taken.set_result(_take_snapshot(admin, "AT", moment))
        except Exception as error:
            taken.set_exception(error)

    threading.Thread(target=take, daemon=True).start()
    return taken


def _copy(admin: AdminClient, index: int, path: str) -> Backup:
    """Copy the member's snapshot that ends with this entry."""
    with admin.connect(TIMEOUT_S, as_text=False) as connection:
        listed = connection.call("RAFT.SNAPSHOT", "LIST")
        size = next((each[b"bytes"] for each in listed if each[b"index"] == index), None)
        if size is None:
            raise _replaced(index)
        return _write(_chunks(connection, index, size), path)


def _take_snapshot(admin: AdminClient, *when: str) -> int:
    try:
        with admin.connect(TIMEOUT_S, as_text=False) as connection:
            index: int = connection.call_patiently("RAFT.SNAPSHOT", *when, look=lambda: admin.status(TIMEOUT_S))
    except CommandError as error:
        if SNAPSHOT_FAILED not in str(error):
            raise
        raise NotDone(
            f"{str(error).removeprefix('ERR ')}. This happened at {admin.address}, perhaps because its disk is full. No"
            " backup was made. Ask another member"
        ) from error
    return index


def _wait_until_current(admin: AdminClient, own: MemberStatus) -> bool:
    """Wait until the member has every write that was acknowledged before the backup began. Return whether a leader has
    told how far that is."""
    leader = admin.leaders_view(own)
    if not leader.is_leader:
        typer.secho(
            f"Warning: no leader answers. The backup has the data of the member at {admin.address}, which may lack"
            " the newest writes.",
            err=True,
            fg="yellow",
        )
        return False
    wanted, patient_until = leader.commit, admin.clock.now_s() + CATCH_UP_S
    with spinner(f"member at {admin.address} catches up"):
        while own.applied < wanted:
            if admin.clock.now_s() > patient_until:
                raise NotDone(
                    f"the member at {admin.address} is too far behind for a backup: it has applied entry {own.applied}"
                    f" of {wanted}. No backup was made. Ask another member"
                )
            admin.clock.sleep(CATCH_UP_LOOK_S)
            own = admin.status(TIMEOUT_S)
    return True


def _write(pieces: Iterable[bytes], path: str) -> Backup:
    """Write a snapshot into the file `path`, as the head of this file describes. Raises OSError, StorageCorrupt."""
    files, part = Files(), f"{path}.part"
    try:
        fd = files.create_anew(part)
        try:
            offset = 0
            for data in pieces:
                files.pwritev(fd, [data], offset)
                offset += len(data)
            files.fdatasync(fd)
        finally:
            files.close(fd)
        found = examined(files, part)
        files.rename(part, path)
        files.fsync_directory(str(Path(path).absolute().parent))
        return Backup(path, found.size_bytes, found.meta, found.digest)
    except BaseException:
        with contextlib.suppress(OSError):
            files.unlink(part)
        raise


def _chunks(connection: BlockingConnection, index: int, size: int) -> Iterator[bytes]:
    offset = 0
    with progress_bar("copying", size) as on_bytes:
        while offset < size:
            length = min(READ_BYTES, size - offset)
            try:
                data: bytes = connection.call("RAFT.SNAPSHOT", "READ", str(index), str(offset), str(length))
            except CommandError as error:
                raise _replaced(index) from error
            if not data:
                raise _replaced(index)
            yield data
            on_bytes(len(data))
            offset += len(data)


def _replaced(index: int) -> NotDone:
    return NotDone(
        f"the member deleted the snapshot at entry {index} before it was copied, because it has newer ones. No backup"
        " was made. Try again. If that does not help, let the member keep more snapshots (snapshot.keep)"
    )


@contextlib.contextmanager
def progress_bar(what: str, total: int, *, in_bytes: bool = True) -> Iterator[OnBytes]:
    """Show a progress bar on the error output, if that is a terminal."""
    console = Console(stderr=True, soft_wrap=True)
    amounts = (DownloadColumn(), TransferSpeedColumn()) if in_bytes else (TaskProgressColumn(),)
    columns = (TextColumn("{task.description}"), BarColumn(), *amounts, TimeRemainingColumn())
    is_shown, shares_terminal = console.is_terminal, sys.stdout.isatty()
    with Progress(*columns, console=console, disable=not is_shown, redirect_stdout=shares_terminal) as progress:
        task = progress.add_task(what, total=total)
        yield lambda count: progress.advance(task, count)
        progress.update(task, completed=total)


def _date(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def _show(backup: Backup, made_s: float = 0) -> None:
    meta = backup.meta
    if not made_s and not is_url(backup.path):
        made_s = Path(backup.path).stat().st_mtime
    membership = decode_membership(meta.membership)
    members = ", ".join(f"{member}={membership.addresses.get(member, '?')}" for member in sorted(membership.members))
    rows = {
        "file": f"{backup.path}, {backup.size_bytes:,} bytes",
        "entry": f"index {meta.index} of term {meta.term}",
        **({"made": _date(made_s)} if made_s else {}),
        "last write": _date(meta.taken_ms / 1000),
        "cluster": meta.cluster_id,
        "machine": f"{meta.machine} of version {meta.machine_version}",
        "members then": members,
    }
    print_facts("backup is sound", rows)
