"""What `raftkv-server` does with `dir` around the run of its member.

No file of Redis is moved or deleted until the member has opened its data (`hooks.py`). The modules of the importer and
the exporter take long to load, so a start without Redis's files does not load them.
"""

import os.path
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from typing import Any, Final

from raftkv import forking
from raftkv.cli.redis_server.data.headers import date_of, is_backup
from raftkv.cli.redis_server.data.hooks import RedisFileHooks
from raftkv.cli.redis_server.data.persistence import UNFINISHED_EXPORT, Persistence
from raftkv.cli.redis_server.data.refusals import check_actions, check_names, missing_member, would_found_alone
from raftkv.datadir import data_directory
from raftkv.datadir.redis_files.record import checksum_of, load_record
from raftkv.datadir.redis_files.rules import FileAction, FoundFile, decide
from raftkv.errors import StorageCorrupt, StorageFailed, Unavailable
from raftkv.runtime.reporting.logs import open_log
from raftkv.settings import Settings
from raftkv.storage.files import Files, permission_advice

IMPORTING: Final = ".importing-"
"""The temporary directories of an import have the name of the data directory, this, and a random text."""


@contextmanager
def taking_over(persistence: Persistence, settings: Settings) -> Iterator[RedisFileHooks]:
    """Lock `dir`, import Redis's data if the member has none, and yield the hooks for its run. Call this before
    any thread starts. Raises InvalidRequest, Unavailable and Fatal."""
    log = open_log(settings.log, settings.node.id)
    with ExitStack() as stack:
        try:
            stack.enter_context(_locked(Files(), persistence.dir))
            _prepare_start(persistence, settings, log)
        except OSError as error:
            path = str(error.filename or persistence.dir)
            advice = permission_advice(path) if isinstance(error, PermissionError) else ""
            to_do = advice or "What to do: check the disk (space, quota, permissions), and start again"
            raise StorageFailed(f"{path}: {error.strerror or error}. No data was lost. {to_do}") from error
        yield RedisFileHooks(persistence, settings, log)


@contextmanager
def _locked(files: Files, directory: str) -> Iterator[None]:
    with files.closing(files.open_read(directory)) as fd:
        if not files.lock(fd):
            reason = "another raftkv-server uses it. What to do: stop that process, or give this one its own --dir"
            raise Unavailable("settings", "dir", os.path.realpath(directory), reason)
        forking.close_on_fork(fd)
        try:
            yield
        finally:
            forking.forget(fd)


def _prepare_start(persistence: Persistence, settings: Settings, log: Any) -> None:
    files, data_dir = Files(), os.path.realpath(settings.node.data_dir)
    check_names(persistence, data_dir)
    _remove_unfinished(files, persistence, data_dir)
    found = [_examine(files, path, persistence) for path in persistence.present_paths(files)]
    record = load_record(files, data_dir) if _has_member(files, data_dir) else None
    founds_alone, has_guard = would_found_alone(settings), bool(persistence.guard_paths(files))
    actions = decide(found, record, appendonly=persistence.appendonly, founds_alone=founds_alone, has_guard=has_guard)
    check_actions(actions, persistence, data_dir, founds_alone=founds_alone)
    if record is None and has_guard:
        if founds_alone and not found:
            raise missing_member(persistence, data_dir)
        _warn_of_missing_member(actions, log, founds_alone=founds_alone)
    for file, action in actions.items():
        if action is FileAction.IMPORT:
            from raftkv.cli.redis_server.data.first_import import FirstImport

            FirstImport(file, persistence, settings, log).run(actions, data_dir + IMPORTING)


def _examine(files: Files, path: str, persistence: Persistence) -> FoundFile:
    return FoundFile(
        path,
        checksum_of(files, path),
        is_append_only=path != persistence.path(persistence.dbfilename),
        is_export=is_backup(path),
        is_empty=not os.path.getsize(path),
    )


def _warn_of_missing_member(actions: Mapping[FoundFile, FileAction], log: Any, *, founds_alone: bool) -> None:
    for file, action in actions.items():
        if action is FileAction.IMPORT:
            reason = f"the member's directory is gone. This file lacks any write after {date_of(file.path)}"
            log.warning("import_warning", file=file.path, reason=reason)
        elif not founds_alone:
            reason = (
                "the data comes from the cluster. To restore this file, start without cluster-join and other members"
            )
            log.warning("redis_file_ignored", file=file.path, reason=reason)


def _remove_unfinished(files: Files, persistence: Persistence, data_dir: str) -> None:
    """Remove what an interrupted import or export has left."""
    parent, prefix = os.path.split(data_dir + IMPORTING)
    for name in files.list(parent):
        if name.startswith(prefix):
            files.remove_directory(os.path.join(parent, name))
    if UNFINISHED_EXPORT in files.list(persistence.dir):
        files.unlink(persistence.path(UNFINISHED_EXPORT))


def _has_member(files: Files, data_dir: str) -> bool:
    try:
        return data_directory.has_data(files, data_dir)
    except StorageCorrupt:
        return True  # the member reports the damage
