"""``raftkv import`` and ``raftkv export``: move data from Redis and back. The work is done in raftkv/import_export/."""

import contextlib
import os
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import trio
from rich.console import Console
from rich.table import Table

from raftkv.archive.backup import warn_if_partial
from raftkv.archive.descriptions import shown_args
from raftkv.archive.merging import check_whole, snapshot_at
from raftkv.archive.replay import MachineFor
from raftkv.cli.backup import check_new, fetch_backup
from raftkv.cli.options import full_address
from raftkv.cli.progress import TERMINAL, progress_bar
from raftkv.cli.tables import escape, print_line
from raftkv.client.connection import background_tasks
from raftkv.commands.keys import SLOTS
from raftkv.errors import InvalidRequest, NotDone
from raftkv.import_export.append_only import check, files_at
from raftkv.import_export.applying import ImportWriter, position_to_apply
from raftkv.import_export.carrier import Carrier, Position
from raftkv.import_export.exporting import export
from raftkv.import_export.following import Follower
from raftkv.import_export.importing import import_append_only, import_rdb_files, load_slots
from raftkv.import_export.indexes import NOT_REPORTED, SEARCH_INDEX, copy_indexes
from raftkv.import_export.loading import Report
from raftkv.import_export.rdb_file import BESIDE, RdbFile
from raftkv.import_export.redis_cluster import Master, fetch_copies, gap_in, masters_of
from raftkv.import_export.registry import REGISTRY
from raftkv.import_export.source import ReplicaLink, SourceAddress, newest_offset
from raftkv.redis.rdb.exporting import TargetServer
from raftkv.redis.types.registry import Registry
from raftkv.storage.files import Files
from raftkv.wording import counted

SHOW_S = 0.25
PROGRESS = Console(stderr=True, soft_wrap=True, highlight=False)
"""For everything that is said while the import goes on. Another console would write into the line with the progress."""

GO_ON = "Repeat the same command to go on: keys that are there already stay as they are"
BEGIN_ANEW = "Repeat the same command: it begins anew"
NEWER_CHANGES = (
    "the changes in the .incr.aof file that was beside this beginning of an append-only file. To get them, copy the"
    " whole folder, and import the folder with --replace"
)


def import_files(
    named: Sequence[Path],
    at: str,
    password: str,
    replace: bool,
    registry: Registry = REGISTRY,
    *,
    may_keep: bool = False,
) -> Report:
    """Load the files of a Redis into the cluster, or the RDB files of several. `may_keep`: see `import_rdb_files`.
    Raises InvalidRequest and NotDone."""
    sets = [files_at(path) for path in named]
    with progress_bar("checking", sum(os.path.getsize(path) for paths in sets for path in paths)) as on_bytes:
        checked = [check(paths, on_bytes, registry) for paths in sets]
    files, copies = checked[0], [each.copy for each in checked if each.copy is not None and not each.commands]
    if len(named) > max(1, len(copies)):
        raise InvalidRequest("append-only files replace all data, so they must be imported alone. Name RDB files")
    address, began_s, newer = full_address(at), time.monotonic(), ""
    with _incomplete(GO_ON if copies else BEGIN_ANEW):
        if copies:
            report = trio.run(
                partial(import_rdb_files, may_keep=may_keep), copies, address, password, replace, progress_bar
            )
        else:
            report, newer = trio.run(
                import_append_only, files, str(named[0].absolute()), address, password, replace, progress_bar, _warn
            )
    for copy in copies:
        if copy.newer == BESIDE and [Path(copy.path)] in sets:
            report.skip(NEWER_CHANGES, b"")
    _show(report, time.monotonic() - began_s)
    if newer:
        print_line(newer)
    if files.left_bytes:
        _warn(
            f"The last command of {sets[0][-1]} is incomplete, and was left out ({counted(files.left_bytes, 'byte')})"
        )
    return report


def import_from(sources: list[str], at: str, password: str, replace: bool, until_synced: bool, finish: bool) -> bool:
    """Return whether the cluster now has everything that the sources have. Raises InvalidRequest and NotDone."""
    if not any("://" in each for each in sources):
        report = import_files([*map(Path, sources)], at, password, replace)
    elif len(sources) > 1:
        raise InvalidRequest("name only one running Redis, and no file beside it. Of a Redis Cluster, name any node")
    else:
        source = SourceAddress.parse(sources[0])
        with TemporaryDirectory(prefix="raftkv-import-") as directory:
            report = trio.run(_follow, source, full_address(at), password, replace, until_synced, finish, directory)
    if gap := gap_in(report.slots):
        _warn(f"No key is in the hash slots {gap}. If these data are of a Redis Cluster, those of a master are missing")
    return report.is_complete


@contextlib.contextmanager
def _incomplete(advice: str) -> Iterator[None]:
    try:
        yield
    except NotDone as error:
        raise NotDone(f"{error}. The import is incomplete. {advice}") from error
    except KeyboardInterrupt:
        raise NotDone(f"the import was interrupted, and is incomplete. {advice}") from None


async def _follow(
    source: SourceAddress,
    address: str,
    password: str,
    replace: bool,
    until_synced: bool,
    finish: bool,
    directory: str,
) -> Report:
    """Follow a running Redis until Ctrl-C, or until the cluster has everything.

    finish: end an earlier import with what the cluster has, without asking the Redis.
    """
    async with background_tasks() as nursery:
        carrier = Carrier([address], password, nursery)
        position = await position_to_apply(carrier, str(source), replace=replace or finish)
        if finish and not position.history:
            raise InvalidRequest(f"the cluster has no complete copy of {source}, so there is nothing to finish")
        link = ReplicaLink(source, directory, position.history, position.offset)
        follower = Follower(link, carrier, position, replace=replace, warn=_warn)
        if not finish and not position.is_ending:
            masters = await masters_of(source)
            if any(len(master.slots) < SLOTS for master in masters):
                if not until_synced:
                    raise InvalidRequest(
                        f"{source} is a node of a Redis Cluster, which cannot be followed. Nothing was changed. Stop"
                        " your applications, and add --until-synced: that copies the keys of all masters"
                    )
                return await _copy_masters(masters, carrier, Position(source=position.source), directory)
            nursery.start_soon(link.run)
            nursery.start_soon(_show_progress, link, follower, until_synced)
            nursery.start_soon(_end_on_signal, nursery, link, follower)
            if until_synced:
                nursery.start_soon(_end_when_synced, link, follower)
            await follower.run()
            await copy_indexes(source, carrier, follower.report)
        await follower.finish()
    if follower.report.loaded or follower.report.skipped:  # an import that goes on from an earlier one loads no keys
        _show(follower.report, None)
    if follower.copied_again:
        print_line(f"Copied {counted(follower.copied_again, 'key')} again, because the cluster has refused commands")
    print_line(
        f"The import is complete, with {counted(follower.commands, 'command')} that came after the copy. Your"
        " applications can use the cluster now"
    )
    return follower.report


async def _copy_masters(masters: list[Master], carrier: Carrier, position: Position, directory: str) -> Report:
    """Replace all data of the cluster by those of a Redis Cluster."""
    PROGRESS.print(f"waiting for the copies of {counted(len(masters), 'master')}")
    files = await fetch_copies(masters, directory)
    with _incomplete(BEGIN_ANEW):
        await ImportWriter(carrier, position, _warn).clear()
        report = await load_slots(files, carrier, position, replace=True, progress=progress_bar)
        await copy_indexes(masters[0].address, carrier, report)
    _show(report, None)
    print_line(f"The import of {counted(len(masters), 'master')} is complete. Writes since its start may be missing")
    return report


async def _end_when_synced(link: ReplicaLink, follower: Follower) -> None:
    await follower.synced.wait()
    await _end(link, follower)


async def _end(link: ReplicaLink, follower: Follower) -> None:
    """Let the follower end when it has everything that the source has now."""
    newest = await newest_offset(link.source, link.history)
    if newest is None:
        raise NotDone(
            f"{link.source} does not answer INFO, or was restarted. The cluster may lack its newest writes, so the"
            " import is incomplete. Repeat the same command to go on. To do without these writes, add --finish"
        )
    follower.end_at(newest)


async def _end_on_signal(nursery: trio.Nursery, link: ReplicaLink, follower: Follower) -> None:
    """The first Ctrl-C completes the import. The second one, or a SIGTERM, leaves it as it is."""
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        async for number in signals:
            if number == signal.SIGTERM or follower.is_ending:
                raise NotDone("the import has stopped before its end. Repeat the same command to go on")
            nursery.start_soon(_end, link, follower)
            PROGRESS.print("completing the import. Press Ctrl-C again to stop at once")


async def _show_progress(link: ReplicaLink, follower: Follower, until_synced: bool) -> None:
    """Show on the error output how far the import is: all the time on a terminal, and otherwise each new state."""
    before = ""
    with PROGRESS.status("") if PROGRESS.is_terminal else contextlib.nullcontext() as status:
        while True:
            state, details = _progress(link, follower, until_synced)
            if status is not None:
                status.update(escape(f"{state}{details}"))
            elif state != before:
                PROGRESS.print(escape(state))
                before = state
            await trio.sleep(SHOW_S)


def _progress(link: ReplicaLink, follower: Follower, until_synced: bool) -> tuple[str, str]:
    """Return what the import is doing, and the numbers."""
    if follower.is_finishing:
        return "correcting the times to live", ""
    if link.problem:
        return f"{link.source} does not answer: {link.problem}", ""
    if follower.copy_bytes:
        return "loading the copy", f": {follower.loaded_bytes * 100 // follower.copy_bytes} %"
    if not follower.is_following:
        return f"waiting for a copy of the data of {link.source}", f": {link.copied_bytes // 1_000_000} MB"
    # Short, because a terminal with 80 columns cuts off the rest.
    numbers = f" ({counted(max(0, follower.behind_bytes), 'byte')} behind, {counted(follower.commands, 'command')})"
    return "following" if until_synced else "following. Stop your applications, then press Ctrl-C", numbers


def _warn(text: str) -> None:
    PROGRESS.print(f"[yellow]{escape(text)}[/]")


def export_file(
    path: Path,
    at: str,
    backup: Path | None,
    password: str,
    force: bool,
    only_functions: bool = False,
    server: TargetServer = "redis",
    machine_for: MachineFor | None = None,
) -> bool:
    """Write all data of a cluster, or of a backup, as an RDB file. ``-`` is the standard output. Return
    `Exported.is_safe`. Raises InvalidRequest, NotDone and StorageCorrupt."""
    is_output = str(path) == "-"
    if not is_output:
        check_new(path, force)
    part = path.with_name(f"{path.name}.part")
    try:
        with TemporaryDirectory(prefix="raftkv-export-", dir=None if is_output else path.parent) as directory:
            source = str(backup or fetch_backup(at, password, Path(directory) / "backup", None, machine_for).path)
            if not only_functions:  # each group has all of them
                snapshot = snapshot_at(Files(), source)
                check_whole(source, snapshot.table, "Export the cluster, or a file of `raftkv backup`")
                warn_if_partial(snapshot.meta, TERMINAL)
            with progress_bar("exporting", os.stat(source).st_size) as on_bytes:
                write = partial(export, on_bytes=on_bytes, only_functions=only_functions, server=server, warn=_warn)
                if is_output:
                    _, is_safe = write(source, sys.stdout.buffer)
                    sys.stdout.flush()
                    return is_safe
                with open(Files().create_anew(str(part)), "wb") as output:
                    keys, is_safe = write(source, output)
                    output.flush()
                    Files().fdatasync(output.fileno())
        with RdbFile(str(part)) as file, progress_bar("checking", file.size_bytes) as on_bytes:
            file.verify(on_bytes)
        part.replace(path)
    except OSError as error:
        raise NotDone(f"{error.filename or path}: {error.strerror or error}. Nothing was exported") from error
    finally:
        with contextlib.suppress(OSError):
            part.unlink()
    print_line(f"{counted(keys, 'key')} {'is' if keys == 1 else 'are'} in {path}")
    return is_safe


def _show(report: Report, took_s: float | None) -> None:
    """Print what was imported, and what not."""
    console = Console(soft_wrap=True, highlight=False)
    title = f"{report.loaded.total()} imported" + (f" in {took_s:.1f} s" if took_s is not None else "")
    has_title = report.loaded or took_s is not None
    table = Table(box=None, show_header=False, title=title if has_title else None, title_justify="left")
    table.add_column(justify="right")
    table.add_column(overflow="fold")
    for name, count in report.loaded.most_common():
        table.add_row(str(count), name)
    for reason, count in report.skipped.most_common():
        names = ", ".join(shown_args([name]) for name in report.samples[reason] if name)
        table.add_row(
            f"[yellow]{count}[/]", f"[yellow]left out:[/] {escape(reason)}{escape(f' ({names} ...)' if names else '')}"
        )
    console.print(table)
    if report.loaded[SEARCH_INDEX]:
        print_line(NOT_REPORTED)
