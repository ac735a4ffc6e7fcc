"""Gives the data back at a clean stop, as the file that Redis would load."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from raftkv.cli.redis_server.data.persistence import FROM_VALKEY, UNFINISHED_EXPORT, Persistence
from raftkv.datadir.redis_files.cleanup import set_aside
from raftkv.datadir.redis_files.record import checksum_of, store_record
from raftkv.datadir.redis_files.rules import FileRecord
from raftkv.errors import RaftkvError
from raftkv.runtime import clock
from raftkv.runtime.threads import in_thread
from raftkv.server.last_snapshot import LastSnapshot
from raftkv.storage.files import Files


async def give_back(persistence: Persistence, data_dir: str, log: Any, snapshot: LastSnapshot) -> None:
    """A failure is only logged, because the member's own data is intact."""
    path, began_ms = persistence.export_path, clock.now_ms()
    try:
        await in_thread(_free_names, persistence, log)
        if path is None or not snapshot.is_only_member:
            await in_thread(store_record, Files(), data_dir, FileRecord(written={}))
            reason = "the cluster has other members" if path else 'save is "", and appendonly is no'
            log.info("redis_file_skipped", reason=reason)
        else:
            log.info("redis_file_writing", file=path)
            keys = await in_thread(_write, await snapshot.take(), path, persistence, data_dir, log)
            log.info("redis_file_written", file=path, keys=keys, took_ms=clock.now_ms() - began_ms)
    except Exception as error:
        log.exception(
            "redis_file_failed",
            file=path,
            reason=str(error),
            to_do="the member has all data, but Redis would not. Remove the cause, and start and stop the member again",
            exc_info=None if isinstance(error, OSError | RaftkvError) else error,
        )


def _free_names(persistence: Persistence, log: Any) -> None:
    files = Files()
    for path in persistence.present_paths(files):
        reason = "it was put there while the member ran. To restore a dump, put it there after the stop"
        log.warning("redis_file_set_aside", file=path, kept_as=set_aside(files, path), reason=reason)


def _write(snapshot: str, path: str, persistence: Persistence, data_dir: str, log: Any) -> int:
    """Return the number of keys."""
    from raftkv.migration.exporting import export

    files, unfinished = Files(), persistence.path(UNFINISHED_EXPORT)
    try:
        with open(files.create_anew(unfinished), "wb") as output:
            keys = export(
                snapshot,
                output,
                lambda _: None,
                server="valkey" if FROM_VALKEY in files.list(data_dir) else "redis",
                warn=lambda reason: log.warning("redis_file_limited", file=path, reason=reason),
            )
            output.flush()
            files.fdatasync(output.fileno())
        store_record(files, data_dir, FileRecord(written={path: checksum_of(files, unfinished)}))
        _free_names(persistence, log)  # a file may have come during the export
        files.rename(unfinished, path)
    except BaseException:
        with suppress(OSError):
            files.unlink(unfinished)
        raise
    files.fsync_directory(persistence.dir)
    return keys
