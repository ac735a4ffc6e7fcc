"""The scrub reads all files on disk again from time to time, so that damage is found early (`storage/scrub.py`).

Data that nobody reads may be damaged for a year. If the damage is found only when the other copies are lost too, it is
too late. So each member reads its own files slowly: about a megabyte at a time, in a thread, with pauses in between.

A member with damaged files goes on serving, because its memory is intact, and repairs them from there: a new snapshot
replaces all old ones, and `log_repair.py` sees to the log. The disk stays reported until the member restarts.
"""

from collections.abc import Callable, Iterator
from typing import Any

import trio

from raftkv.errors import StorageCorrupt
from raftkv.net.threads import in_thread
from raftkv.runtime import clock
from raftkv.settings import StorageSettings
from raftkv.storage import scrub
from raftkv.storage.files import Files
from raftkv.storage.wal import Wal


class Scrub:
    """Reads the member's files in the background, and keeps the result for INFO.

    `ended_ms` is the Unix time at which the last pass ended, None before the first. `replace_snapshots` writes a new
    snapshot and removes all others.
    """

    def __init__(self, replace_snapshots: Callable[[], None], log: Any) -> None:
        self.ended_ms: int | None = None
        self.read_bytes = 0
        self.damage: list[str] = []
        """What the last pass has found."""

        self.damage_count = 0
        self.log_is_damaged = trio.Event()
        self.repair_obstacle = ""
        """Why the last attempt to repair the log has failed."""

        self._replace_snapshots = replace_snapshots
        self._log = log

    async def run(self, settings: StorageSettings, data_dir: str, wal: Wal) -> None:
        """Do one pass every `scrub_interval_s`, for ever. The first one waits for that time too, because the member has
        just read its whole log at the start."""
        while settings.scrub_bytes_per_s:
            await trio.sleep(settings.scrub_interval_s)
            await self.read_all(settings.scrub_bytes_per_s, data_dir, wal)

    async def read_all(self, bytes_per_s: int, data_dir: str, wal: Wal) -> None:
        """Do one pass."""
        files, read_bytes, damage = Files(), 0, []
        checks: list[tuple[Iterator[int], Callable[[Exception], None]]] = [
            (scrub.check_log(files, wal.segments(), wal.has_segment), self.on_log_damaged),
            (scrub.check_snapshots(files, data_dir), self._on_snapshot_damaged),
        ]
        for steps, on_damaged in checks:
            try:
                while (step := await in_thread(next, steps, None)) is not None:
                    read_bytes += step
                    await trio.sleep(step / bytes_per_s)
            except (StorageCorrupt, OSError) as error:
                damage.append(str(error))
                on_damaged(error)
        self.ended_ms, self.read_bytes, self.damage = clock.wall_ms(), read_bytes, damage
        self._log.info("scrubbed", read_bytes=read_bytes, damaged=len(damage))

    def on_log_damaged(self, error: Exception) -> None:
        if not self.log_is_damaged.is_set():
            self._report(error, "do not restart this member until it logs log_repaired")
            self.log_is_damaged.set()

    def on_log_repaired(self) -> None:
        self.log_is_damaged, self.repair_obstacle = trio.Event(), ""

    def _on_snapshot_damaged(self, error: Exception) -> None:
        self._report(error, "nothing: a new snapshot is being taken, and takes the place of this one")
        self._replace_snapshots()

    def _report(self, error: Exception, action: str) -> None:
        """The error's own advice is for a member that cannot start, and would discard the copy in memory."""
        self.damage_count += 1
        self._log.error("scrub_found_damage", error=str(error).partition(". What to do")[0], action=action)
