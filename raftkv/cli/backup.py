"""``raftkv backup``: make a backup (`archive/backup.py`), or check one."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from pathlib import Path

import typer

from raftkv.archive.backup import copy_cluster, examined, store_backup
from raftkv.archive.merging import is_whole, snapshot_at
from raftkv.cli.options import full_address
from raftkv.cli.progress import TERMINAL
from raftkv.cli.source import Source, exists, is_folder, retrying_store
from raftkv.cli.tables import print_facts, warn
from raftkv.client.admin import AdminClient
from raftkv.datadir.backup import Backup
from raftkv.errors import StorageCorrupt, YourFault
from raftkv.raft.membership import decode_membership
from raftkv.storage.encryption import public_keys
from raftkv.storage.stores import is_url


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
    admin = AdminClient(full_address(address), password)
    _show(store_backup(admin, store, file, keys, TERMINAL), made_s=time.time())


def fetch_backup(address: str, password: str, file: Path) -> Backup:
    return copy_cluster(AdminClient(full_address(address), password), file, TERMINAL)


def check_new(file: Path | str, force: bool) -> None:
    """Raise YourFault if `file` exists, unless `force`."""
    if not force and exists(str(file)):
        raise YourFault(f"{file} exists already. Name another file, or replace this one with --force")


def check_backup(source: Source) -> bool:
    """Read all of a backup, and print a description. Returns False if the file is damaged."""
    if source.is_folder:
        raise typer.BadParameter(f"{source.path!r} is a directory. `raftkv history` reads a whole archive")
    try:
        _show(examined(source.files, source.path, TERMINAL))
        if (table := snapshot_at(source.files, source.path).table) is not None and not is_whole(table):
            warn(f"This file has only group {table.number} of a cluster with several groups")
    except StorageCorrupt as error:
        typer.secho(str(error), err=True, fg="red")
        return False
    return True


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
