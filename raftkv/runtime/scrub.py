"""The scrub reads all files on disk again from time to time, so that damage is found early (`storage/scrub.py`).

Data that nobody reads may be damaged for a year. If the damage is found only when the other copies are lost too, it is
too late. So each member reads its own files slowly: about a megabyte at a time, in a thread, with pauses in between.

Damage is reported as an error in the log and in INFO. The member goes on serving, because its memory is intact. A
member with a damaged log would not start again, so its operator should know now, while the other members have all data.
A damaged snapshot is repaired: the member writes a new snapshot from its memory, which replaces all old ones.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import trio

from raftkv.errors import StorageCorrupt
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

    def __init__(self, replace_snapshots: Callable[[], None]) -> None:
        self.ended_ms: int | None = None
        self.read_bytes = 0
        self.damage: list[str] = []
        self._replace_snapshots = replace_snapshots

    async def run(self, settings: StorageSettings, data_dir: str, wal: Wal, log: Any) -> None:
        """Do one pass every `scrub_interval_s`, for ever. The first one waits for that time too, because the member has
        just read its whole log at the start."""
        while settings.scrub_bytes_per_s:
            await trio.sleep(settings.scrub_interval_s)
            await self.read_all(settings.scrub_bytes_per_s, data_dir, wal, log)

    async def read_all(self, bytes_per_s: int, data_dir: str, wal: Wal, log: Any) -> None:
        """Do one pass."""
        files, read_bytes, damage = Files(), 0, []
        checks = {
            REBUILD: scrub.check_log(files, wal.full_segments()),
            REPLACED: scrub.check_snapshots(files, data_dir),
        }
        for action, steps in checks.items():
            try:
                while (step := await trio.to_thread.run_sync(next, steps, None)) is not None:
                    read_bytes += step
                    await trio.sleep(step / bytes_per_s)
            except (StorageCorrupt, OSError) as error:
                damage.append(str(error))
                log.error("scrub_found_damage", error=str(error), action=action)  # noqa: TRY400
                if action is REPLACED:
                    self._replace_snapshots()
        self.ended_ms, self.read_bytes, self.damage = clock.wall_ms(), read_bytes, damage
        log.info("scrubbed", read_bytes=read_bytes, damaged=len(damage))


REBUILD: Final = (
    "this member serves on from memory, but will not start from these files: stop it while the others are sound, and"
    " start it with --rebuild yes --join HOST:PORT, which fetches everything anew"
)
REPLACED: Final = "nothing: a new snapshot is being taken, and takes the place of this one"
