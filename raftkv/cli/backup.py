"""``raftkv backup``: make a backup (`archive/backup.py`), or check one."""

import sys
import time
from datetime import UTC, datetime
from pathlib import Path

import typer

from raftkv.archive.backup import MergeSurvivors, copy_cluster, examined, store_backup, warn_if_partial
from raftkv.archive.merging import is_whole, snapshot_at
from raftkv.archive.partial import keys_in
from raftkv.archive.replay import MachineFor
from raftkv.cli.options import full_address
from raftkv.cli.progress import TERMINAL
from raftkv.cli.source import Source, exists, is_folder, retrying_store
from raftkv.cli.tables import print_facts, warn
from raftkv.client.admin import AdminClient
from raftkv.datadir.backup import Backup
from raftkv.errors import InvalidRequest, StorageCorrupt
from raftkv.raft.membership import decode_membership
from raftkv.redis.machine import RedisMachine
from raftkv.storage.encryption import public_keys
from raftkv.storage.stores import is_url
from raftkv.wire.visible import visible


def make_backup(
    address: str,
    file: str,
    force: bool,
    password: str,
    encrypt_to: str = "",
    partial: MergeSurvivors | None = None,
    machine_for: MachineFor | None = None,
) -> None:
    """Copy all data of the member at `address` into `file`. Raises InvalidRequest if `file` exists, unless `force`, and
    NotDone if anything fails."""
    keys, store = public_keys(encrypt_to), retrying_store(file)
    if file.endswith("/") or is_folder(file) or (is_url(file) and file.count("/") == 2):
        raise typer.BadParameter(
            f"{file!r} is a directory. Name the new file, such as {file.rstrip('/')}/monday.raftkv"
        )
    check_new(file, force)
    if not keys and not is_url(file):
        _show(fetch_backup(address, password, Path(file), partial, machine_for))
        return
    admin = AdminClient(full_address(address), password)
    _show(store_backup(admin, store, file, keys, TERMINAL, partial, machine_for), made_s=time.time())


def fetch_backup(
    address: str,
    password: str,
    file: Path,
    partial: MergeSurvivors | None = None,
    machine_for: MachineFor | None = None,
) -> Backup:
    return copy_cluster(AdminClient(full_address(address), password), file, TERMINAL, partial, machine_for)


def check_new(file: Path | str, force: bool) -> None:
    """Raise InvalidRequest if `file` exists, unless `force`."""
    if not force and exists(str(file)):
        raise InvalidRequest(f"{file} exists already. Name another file, or replace this one with --force")


def check_backup(source: Source) -> bool:
    """Read all of a backup, and print a description. Returns False if the file is damaged."""
    if source.is_folder:
        raise typer.BadParameter(f"{source.path!r} is a directory. `raftkv history` reads a whole archive")
    try:
        _show(examined(source.files, source.path, TERMINAL))
        if (table := snapshot_at(source.files, source.path).table) is not None and not is_whole(table):
            warn(f"This file has only shard {table.number} of a cluster with several shards")
    except StorageCorrupt as error:
        typer.secho(str(error), err=True, fg="red")
        return False
    return True


def list_keys(source: Source) -> None:
    """Print a line for each key of a backup: its database, a tab, and its name with escapes."""
    if source.is_folder:
        raise typer.BadParameter(f"{source.path!r} is a directory. Name one backup")
    snapshot = snapshot_at(source.files, source.path)
    if snapshot.meta.machine != RedisMachine.name:
        raise InvalidRequest(f"the state machine {snapshot.meta.machine!r} has no keys of Redis")
    warn_if_partial(snapshot.meta, TERMINAL)
    for database, name in keys_in(snapshot):
        text = name.replace(b"\\", b"\\\\").replace(b"\n", b"\\n").decode(errors="backslashreplace")
        sys.stdout.write(f"{database}\t{visible(text)}\n")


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
    print_facts("partial backup is sound" if meta.partial else "backup is sound", rows)
    warn_if_partial(meta, TERMINAL)
