"""Gives the data back at a clean stop, as the file that Redis would load.

1. Set the files under Redis's names aside.
2. Record the stop. A dump that appears from then on was put there to be restored, even if the stop gets killed.
3. Export, and remove the guard.
4. Delete this run's dump if Redis would have overwritten it, which it does only with `save` points.
"""

from contextlib import suppress
from typing import Any

from raftkv.cli.redis_server.data.dumps import MOUNTED, PUT_THERE, Dumps
from raftkv.cli.redis_server.data.guarding import GuardFile
from raftkv.cli.redis_server.data.persistence import UNFINISHED_EXPORT, Persistence
from raftkv.datadir.redis_files.record import checksum_of, record_stop, store_record
from raftkv.datadir.redis_files.rules import FileRecord
from raftkv.errors import RaftkvError
from raftkv.net.threads import in_thread
from raftkv.runtime import clock
from raftkv.server.last_snapshot import LastSnapshot
from raftkv.storage.files import NO_SPACE, Files


class LastExport:
    def __init__(self, persistence: Persistence, data_dir: str, dumps: Dumps, guard: GuardFile, log: Any) -> None:
        self._persistence, self._data_dir, self._log, self._files = persistence, data_dir, log, Files()
        self._dumps, self._guard = dumps, guard
        self.failure = ""
        """Why Redis must not rely on the file of this stop. Empty: there is no such reason."""

    async def run(self, snapshot: LastSnapshot) -> None:
        """A failure does not interrupt the member's stop."""
        path, log, began_ms = self._persistence.export_path, self._log, clock.now_ms()
        try:
            dump = await in_thread(self._dumps.set_saved_aside)
            await self._record_stop()
            if reason := self._obstacle(snapshot):
                log.info("redis_file_skipped", reason=reason)
            else:
                log.info("redis_file_writing", file=path)
                keys = await self._export(snapshot, replaced=dump if snapshot.has_save_points else "")
                log.info("redis_file_written", file=path, keys=keys, took_ms=clock.now_ms() - began_ms)
        except Exception as error:
            self.failure = f"{path} was not written, so Redis would not have the data. The member's own data is intact"
            log.exception(
                "redis_file_failed",
                file=path,
                reason=str(error),
                to_do="the member has all data, but Redis would not. Remove the cause, and start and stop the member"
                " again",
                exc_info=None if isinstance(error, OSError | RaftkvError) else error,
            )
        with suppress(OSError):
            await in_thread(self._dumps.make_room)

    def _obstacle(self, snapshot: LastSnapshot) -> str:
        if self._persistence.export_path is None:
            return 'save is "", and appendonly is no'
        if not snapshot.is_only_member:
            return "the cluster has other members"
        return MOUNTED if self._dumps.is_mounted(self._persistence.export_path) else ""

    async def _export(self, snapshot: LastSnapshot, replaced: str) -> int:
        """Return the number of keys. `replaced`: the path of the dump that the export replaces, if there is one."""
        dumps, path = self._dumps, self._persistence.export_path
        source = await snapshot.take()
        try:
            keys = await in_thread(self._write, source, path)
        except OSError as error:
            may_delete = error.errno in NO_SPACE and replaced and dumps.is_automatic
            if not (may_delete and await in_thread(self._fits_in_place_of, replaced, source)):
                raise
            await in_thread(dumps.delete_saved, replaced, "the disk cannot hold this automatic save and the export")
            keys = await in_thread(self._write, source, path)
        self._guard.remove()
        with suppress(OSError):
            await in_thread(dumps.delete_saved, replaced, "the export has replaced it")
        return keys

    def _fits_in_place_of(self, dump: str, snapshot: str) -> bool:
        from raftkv.cli.redis_server.data.export_trial import fits_in_place_of

        return fits_in_place_of(dump, self._persistence.dir, snapshot, self._dumps.target_server())

    async def _record_stop(self) -> None:
        await in_thread(self._free_names)
        self._guard.update()  # it may have been set aside with other files of its directory
        await in_thread(record_stop, self._files, self._data_dir, self._dumps.mounted)

    def _free_names(self) -> None:
        for path in self._dumps.movable_paths():
            self._dumps.set_aside(path, PUT_THERE)

    def _write(self, snapshot: str, path: str) -> int:
        """Return the number of keys."""
        from raftkv.import_export.exporting import export

        files, unfinished = self._files, self._persistence.path(UNFINISHED_EXPORT)
        try:
            with open(files.create_anew(unfinished), "wb") as output:
                keys, is_safe = export(
                    snapshot,
                    output,
                    lambda _: None,
                    server=self._dumps.target_server(),
                    length_form=self._dumps.length_form(),
                    warn=lambda reason: self._log.warning("redis_file_limited", file=path, reason=reason),
                )
                output.flush()
                files.fdatasync(output.fileno())
            store_record(files, self._data_dir, FileRecord(self._dumps.mounted, {path: checksum_of(files, unfinished)}))
            self._free_names()  # a file may have come during the export
            files.rename(unfinished, path)
        except BaseException:
            with suppress(OSError):
                files.unlink(unfinished)
            raise
        files.fsync_directory(self._persistence.dir)
        if not is_safe:
            self.failure = f"{path} has all data, but can crash some servers. See redis_file_limited in this log"
        return keys
