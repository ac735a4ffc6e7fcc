"""``raftkv restore``: make the data directory of a member of a new cluster (`datadir/backup.py`)."""

import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import typer

from raftkv.addresses import split_address
from raftkv.archive.backup import examined, warn_if_partial
from raftkv.archive.dates import described
from raftkv.archive.replay import MachineFor, Replay, executable_snapshot
from raftkv.archive.restore import alone, check_group
from raftkv.cli.archive import record_at, settings_for
from raftkv.cli.progress import TERMINAL, progress_bar
from raftkv.cli.source import Source
from raftkv.cli.tables import spinner
from raftkv.config import with_home
from raftkv.datadir.backup import check_empty, new_cluster_id, restore_backup, restore_state
from raftkv.datadir.origin import ClusterOrigin, cluster_id
from raftkv.errors import InvalidRequest, StorageCorrupt
from raftkv.replica.machine_start import check_schema
from raftkv.settings import NAME_PATTERN, Settings
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta

UNKNOWN_CLASS = "MODULE:CLASS"


class NewMember(NamedTuple):
    """The member that is made. members: id -> peer address. cluster_id: empty if it is to be computed."""

    data: Path
    id: int
    members: dict[int, str]
    cluster_id: str


def new_member(data: Path, member_id: int, members: str, peer_port: int, given_id: str) -> NewMember:
    """Check the options before any long work. Raises BadParameter and InvalidRequest."""
    if given_id and not re.fullmatch(NAME_PATTERN, given_id):
        raise typer.BadParameter("--cluster-id must be 1 to 64 of the characters a-z A-Z 0-9 _ . -")
    table = members_table(members) if members else {member_id: f"127.0.0.1:{peer_port}"}
    data = Path(with_home(str(data)))
    check_empty(Files(), str(data))
    return NewMember(data, member_id, table, given_id)


def restore_file(
    source: Source,
    member: NewMember,
    flags: list[str],
    group: int = 0,
    extension_flags: Sequence[str] = (),
    machine_for: MachineFor | None = None,
) -> None:
    """Make the member's data directory from one backup, and print how to start the member. `flags`: what
    the user has said about the state machine, for `raftkv serve`. `group`: as for `state_at`."""
    backup = examined(source.files, source.path, TERMINAL)
    cluster = ClusterOrigin(member.cluster_id or new_cluster_id(backup, member.members), member.members)
    warn_if_partial(backup.meta, TERMINAL)
    snapshot = executable_snapshot(source.files, source.path, machine_for)
    if flags and machine_for is not None:
        _check_schema(source, machine_for)
    check_group(source.path, snapshot.table, group, TERMINAL)
    with progress_bar("restoring", backup.size_bytes) as on_bytes:
        if snapshot.table is None:
            restore_backup(backup, str(member.data), member.id, cluster, on_bytes, source.files)
        else:
            restore_state(*alone(snapshot, TERMINAL), str(member.data), member.id, cluster, source.files)
    needed = _machine_flags(source.files, backup.path)
    _finish(member, cluster, backup.meta, [*(flags or needed), *extension_flags], is_custom="--machine" in needed)


def _check_schema(source: Source, machine_for: MachineFor) -> None:
    """Raise SchemaChanged if the machine does not fit the backup's schema. A single backup is only copied, so its
    machine need not be installed here."""
    with suppress(InvalidRequest, StorageCorrupt):
        check_schema(machine_for(source.files, source.path), record_at(source.files, source.path))


def restore_replayed(replay: Replay, member: NewMember, flags: list[str], extension_flags: Sequence[str] = ()) -> None:
    """The same from a state that was replayed."""
    meta, state = replay.meta, replay.state
    typer.echo(f"the newest write of this moment: {described(meta.archived_ms)}")
    with spinner("writing the data directory"):
        # Members that were restored to different states get different ids, so they refuse each other.
        digest = sum(chain(state.system_machine.digests(), state.machine.digests())) % 2**256
        made_id = cluster_id(f"restored from {meta.cluster_id} {meta.index} {digest}", member.members)
        cluster = ClusterOrigin(member.cluster_id or made_id, member.members)
        restore_state(meta, replay.slices(), str(member.data), member.id, cluster, Files())
    needed = _machine_flags(replay.files, replay.path)
    _finish(member, cluster, meta, [*(flags or needed), *extension_flags], is_custom="--machine" in needed)


def _machine_flags(files: Files, path: str) -> list[str]:
    """The flags without which a member would refuse the data of this backup."""
    usual = {"machine.class": Settings().machine.class_, "redis.databases": str(Settings().redis.databases)}
    try:
        _, needed = settings_for(files, path)
        record = record_at(files, path)
    except StorageCorrupt:  # a single backup is only copied, so it may be of a newer version
        return []
    if record is not None and record.subclass:
        return ["--machine", record.subclass]
    if not needed:
        return ["--machine", UNKNOWN_CLASS]
    unusual = {name: text for name, text in needed.items() if text != usual[name]}
    return [word for name, text in unusual.items() for word in (f"--{name.replace('.', '-')}", text)]


def _finish(
    member: NewMember, cluster: ClusterOrigin, meta: SnapshotMeta, flags: list[str], *, is_custom: bool
) -> None:
    Files().give_to_owner(str(member.data))
    typer.echo(
        f"{member.data}: member {member.id} of the new cluster {cluster.cluster_id}, with the data as of entry"
        f" {meta.index}"
    )
    typer.echo(f"start it: {_start_line(member.id, member.data, member.members, flags)}")
    if UNKNOWN_CLASS in flags:
        typer.echo(f"replace {UNKNOWN_CLASS} with the class of the state machine {meta.machine!r}")
    if is_custom:
        typer.echo("unless this copy replaces the original, add --effects-paused yes, or it repeats side effects")


def _start_line(member_id: int, data: Path, table: dict[int, str], flags: list[str]) -> str:
    host, _, peer_port = table[member_id].rpartition(":")
    # As with `raftkv dev`. The old cluster may still have the default port.
    client_port = [] if int(peer_port) <= 1000 else ["--port", str(int(peer_port) - 1000)]
    words = ["raftkv", "serve", "--id", str(member_id), "--data", str(data), *client_port, "--peer-port", peer_port]
    members = ",".join(f"{each}={address}" for each, address in sorted(table.items()))
    line = shlex.join([*words, *(["--members", members] if int(peer_port) else []), *flags])
    if host == "127.0.0.1":
        return line
    return f"{line}\nadd the other settings of this machine, such as --client-host, --peer-host and --peer-secret-file"


def members_table(text: str) -> dict[int, str]:
    """The addresses by member number, from a text such as ``1=host:port,2=host:port``. Raises BadParameter."""
    table: dict[int, str] = {}
    for pair in text.split(","):
        number, _, address = (word.strip() for word in pair.partition("="))
        if not number.isdecimal() or int(number) < 1:
            raise typer.BadParameter(f"{pair!r} in {text!r} must be ID=HOST:PORT, with an ID of 1 or more")
        try:
            split_address(address)
        except ValueError as error:
            raise typer.BadParameter(f"{pair!r} in {text!r} must be ID=HOST:PORT ({error})") from error
        if int(number) in table or address in table.values():
            raise typer.BadParameter(f"{pair!r} in {text!r}: this member or address is there twice")
        table[int(number)] = address
    return dict(sorted(table.items()))
