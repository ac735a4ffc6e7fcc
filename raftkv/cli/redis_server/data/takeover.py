"""What `raftkv-server` does with `dir` around the run of its member.

The member itself removes the files that it has imported or written (datadir/redis_files/cleanup.py). The modules of the
importer and the exporter take long to load, so a start without Redis's files does not load them.
"""

from __future__ import annotations

import os.path
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, Final

from raftkv import forking
from raftkv.cli.redis_server.data.last_export import give_back
from raftkv.cli.redis_server.data.persistence import UNFINISHED_EXPORT, Persistence
from raftkv.cli.redis_server.data.refusals import check_actions, check_names
from raftkv.datadir import data_directory
from raftkv.datadir.redis_files.cleanup import set_aside
from raftkv.datadir.redis_files.record import checksum_of, load_record
from raftkv.datadir.redis_files.rules import FileAction, FoundFile, decide
from raftkv.errors import StorageCorrupt, StorageFailed, Unavailable, YourFault
from raftkv.runtime.logs import open_log
from raftkv.server.last_snapshot import AtStop
from raftkv.settings import FIRST_GROUP, Settings
from raftkv.storage.files import Files, permission_advice

IMPORTING: Final = ".importing-"
"""The temporary directories of an import have the name of the data directory, this, and a random text."""


@contextmanager
def taking_over(persistence: Persistence, settings: Settings) -> Iterator[AtStop]:
    """Lock `dir`, import Redis's data if the member has none, and yield the work for its clean stop. Call this before
    any thread starts. Raises YourFault, Unavailable and Fatal."""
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
        yield partial(give_back, persistence, settings.node.data_dir, log)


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
    found = [
        FoundFile(path, checksum_of(files, path), path != persistence.path(persistence.dbfilename), _is_export(path))
        for path in persistence.present_paths(files)
    ]
    record = load_record(files, data_dir) if _has_member(files, data_dir) else None
    actions = decide(found, record, appendonly=persistence.appendonly, founds_alone=_founds_alone(settings))
    check_actions(actions, persistence, data_dir, founds_alone=_founds_alone(settings))
    for file, action in actions.items():
        if action is FileAction.IMPORT:
            from raftkv.cli.redis_server.data.first_import import FirstImport

            FirstImport(file, persistence, settings, log).run(actions, data_dir + IMPORTING)
        elif record and action is FileAction.SET_ASIDE and record.imported.get(file.path) != file.checksum:
            reason = "it is an export of raftkv, but not that of a clean stop, so it is not loaded"
            log.warning("redis_file_set_aside", file=file.path, kept_as=set_aside(files, file.path), reason=reason)


def _remove_unfinished(files: Files, persistence: Persistence, data_dir: str) -> None:
    """Remove what an interrupted import or export has left."""
    parent, prefix = os.path.split(data_dir + IMPORTING)
    for name in files.list(parent):
        if name.startswith(prefix):
            files.remove_directory(os.path.join(parent, name))
    if UNFINISHED_EXPORT in files.list(persistence.dir):
        files.unlink(persistence.path(UNFINISHED_EXPORT))


def _is_export(path: str) -> bool:
    from raftkv.migration.rdb_file import RdbFile

    try:
        with RdbFile(path) as file:
            return file.written_by == "raftkv"
    except YourFault:
        return False


def _has_member(files: Files, data_dir: str) -> bool:
    try:
        return data_directory.has_data(files, data_dir)
    except StorageCorrupt:
        return True  # the member reports the damage


def _founds_alone(settings: Settings) -> bool:
    cluster = settings.cluster
    return len(cluster.members) == 1 and cluster.group == FIRST_GROUP and not (cluster.join or cluster.wait)
