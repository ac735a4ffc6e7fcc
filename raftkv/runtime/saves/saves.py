"""The saves of ``raftkv-server``: SAVE, BGSAVE and the `save` points write Redis's dump file.

One task runs them, one after another. Each takes a snapshot, has a child process export it, and renames the result.
A thread would compete with clients for the interpreter lock. The task polls, because the replica has no trio events.
A command never joins the running save, which may lack the client's writes: all that arrive meanwhile share the next.

A failure never stops writes. But redis-cli exits with 0 after an error, and a backup job would then copy the old dump.
So a failed command sets it aside before it replies.
"""

import os.path
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import Final, Protocol

import trio

from raftkv.errors import NotDone
from raftkv.net.threads import in_thread
from raftkv.portable.resources import available_bytes, resident_bytes
from raftkv.redis.rdb.exporting import TargetServer
from raftkv.redis.rdb.listpack import LengthForm
from raftkv.runtime.member import Member
from raftkv.runtime.saves.current_snapshot import CurrentSnapshot
from raftkv.runtime.saves.rdb_export import RdbExport
from raftkv.runtime.saves.save_points import SavePoints
from raftkv.settings import MIB
from raftkv.storage.disk_space import ENOUGH_RESERVES, DiskSpace
from raftkv.wire.visible import visible

POLL_S: Final = 0.02
LOOK_S: Final = 1.0
WARNING_INTERVAL_MS: Final = 600_000

CHILD_BYTES: Final = 54 * MIB
"""The free memory that the child process needs."""

HEADROOM_BYTES: Final = 10 * MIB
"""The part of the free memory that the child leaves to the member. Otherwise a large value could get both killed.
Nobody has asked for an automatic save, so it needs this much more to begin."""

_STOPPING: Final = "the member is stopping"


class DumpFile(Protocol):
    """The file of the saves. It outlives an incarnation. Its methods block, and raise OSError.

    saved_s: what LASTSAVE replies.
    last_error: why the last save has failed. Empty after a success.
    """

    path: str
    saved_s: int
    last_error: str

    @property
    def obstacle(self) -> str:
        """Why it can never be written, if that is so."""

    def target_server(self) -> TargetServer: ...

    def length_form(self) -> LengthForm | None: ...

    def make_room(self) -> DiskSpace:
        """Delete surplus old dumps, and return the space that is left."""

    def begin(self) -> int:
        """Create a temporary file, and return its descriptor."""

    def publish(self, *, is_automatic: bool) -> None:
        """Make the temporary file the dump, durably."""

    def end(self) -> None:
        """Close the temporary file, and delete it unless it was published."""

    def withdraw(self) -> str:
        """Set the dump aside until a save succeeds. Return where the last good dump is, if there is one."""


class _Superseded(Exception):
    """A command has arrived during an automatic save. It would have to wait for a process with a low priority."""


@dataclass
class Save:
    """One save of the dump file.

    is_background: BGSAVE has asked for it. error: None until it has ended, and empty after a success.
    """

    is_automatic: bool = False
    is_background: bool = False
    began_ms: int = 0
    error: str | None = None


class Saves:
    """The saves of one incarnation.

    points: returns the value of `save`.
    is_copying: whether the child process of a SYNC runs. Two children might not fit into the memory.
    wake: has the event loop take a turn.
    """

    def __init__(
        self,
        member: Member,
        file: DumpFile,
        *,
        points: Callable[[], str],
        is_copying: Callable[[], bool],
        wake: Callable[[], None],
    ) -> None:
        self.file = file
        self._member, self._replica = member, member.replica
        self._points, self._is_copying, self._wake = points, is_copying, wake
        self._schedule = SavePoints(member.now_ms())
        self._running: Save | None = None
        self._next: Save | None = None
        self._export: RdbExport | None = None
        self._requested, self._scope, self._busy = trio.Event(), trio.CancelScope(), trio.Lock()
        self._saved_changes = self._count = self._warning_due_ms = 0
        self._took_s = -1
        self._has_dump = False
        self._warnings: list[str] = []

    # ---- for commands

    def request(self, *, is_background: bool) -> Save:
        """Return the save that will have every write that is acknowledged by now."""
        if self._scope.cancel_called:
            return Save(error=_STOPPING)
        self._next = self._next or Save()
        self._next.is_background |= is_background
        self._requested.set()
        return self._next

    @property
    def has_background_save(self) -> bool:
        return any(each is not None and each.is_background for each in (self._running, self._next))

    @property
    def is_exporting(self) -> bool:
        return self._export is not None and self._export.is_running

    def info(self) -> dict[str, int | str]:
        """`rdb_last_save_error` makes `raftkv status` warn, so it is left out where no save is possible."""
        running, error = self._running, visible(self.file.last_error).replace("\n", " ")
        return {
            "rdb_changes_since_last_save": self._changes() - self._saved_changes,
            "rdb_bgsave_in_progress": int(bool(running or self._next)),
            "rdb_last_save_time": self.file.saved_s,
            "rdb_last_bgsave_status": "err" if error else "ok",
            "rdb_last_bgsave_time_sec": self._took_s,
            "rdb_current_bgsave_time_sec": (self._member.now_ms() - running.began_ms) // 1000 if running else -1,
            "rdb_saves": self._count,
            **({"rdb_last_save_error": error} if error and not self.file.obstacle else {}),
        }

    # ---- the task

    async def run(self) -> None:
        with self._scope:
            async with self._busy:
                while True:
                    with trio.move_on_after(LOOK_S):
                        await self._requested.wait()
                    save, self._next, self._requested = self._next, None, trio.Event()
                    if save or self._is_due():
                        await self._attempt(save or Save(is_automatic=True))
                    elif self._has_dump and self._replica.groups.are_several:
                        await self._withdraw()  # from here on, SAVE replies OK without a dump

    def cancel(self) -> None:
        """Give up the running save, and refuse all later ones."""
        self._scope.cancel()
        for save in filter(None, (self._running, self._next)):
            save.error = _STOPPING

    async def wait_ended(self) -> None:
        """After `cancel`: wait until no thread works on the file."""
        async with self._busy:
            pass

    def _changes(self) -> int:
        return int(self._replica.machine.info()["Persistence"]["changes_since_start"])

    def _is_due(self) -> bool:
        if self.file.obstacle or self._replica.groups.are_several or not self._replica.status().has_caught_up:
            return False
        return self._schedule.is_due(self._points(), self._changes() - self._saved_changes, self._member.now_ms())

    async def _attempt(self, save: Save) -> None:
        self._running, save.began_ms = save, self._member.now_ms()
        try:
            await self._save(save)
        except _Superseded:
            self._running = None
            return
        except (NotDone, OSError) as error:
            note = "" if save.is_automatic else await self._withdraw()
            save.error = f"{error}. {note}" if note else str(error)
        else:
            save.error = ""
        now_ms, log = self._member.now_ms(), self._member.log
        took_ms = now_ms - save.began_ms
        self._running, self._took_s, self.file.last_error = None, took_ms // 1000, save.error
        if save.is_automatic:
            self._schedule.pause(took_ms, now_ms)
        if not save.error:
            self._count += 1
            self._has_dump = True
            self._schedule.on_saved(now_ms)
            log.info("dump_saved", file=self.file.path, took_ms=took_ms)
        elif not save.is_automatic or now_ms >= self._warning_due_ms:
            self._warning_due_ms = now_ms + WARNING_INTERVAL_MS
            log.warning("dump_not_saved", file=self.file.path, reason=save.error)

    async def _withdraw(self) -> str:
        """Set the dump aside, and return a sentence that says where it is."""
        self._has_dump = False
        self._schedule.on_set_aside(self._member.now_ms())
        try:
            path = await in_thread(self.file.withdraw)
        except OSError as error:
            return f"Do not copy {self.file.path}, which is old and could not be set aside: {error.strerror}"
        return path and f"The last good dump is {path}"

    async def _save(self, save: Save) -> None:
        """Take a snapshot, and write the dump file from it.

        Raises NotDone and OSError. A command takes its snapshot before any check, because remedies need one.
        """
        if save.is_automatic:
            if reason := self._replica.snapshots.code_obstacle():
                raise NotDone(reason)
            _free_memory_bytes(CHILD_BYTES + HEADROOM_BYTES)
            await self._check_disk(files=2)
        changes, snapshot = self._changes(), CurrentSnapshot(self._member)
        await self._until(snapshot.poll)
        if self.file.obstacle:
            raise NotDone(self.file.obstacle)
        await self._check_disk(files=1)
        await self._write(save)
        self._saved_changes = changes
        await self._advance_lastsave(save)

    async def _check_disk(self, files: int) -> None:
        """Raise NotDone if so many files as large as the snapshot would reach the reserve, and so stop writes."""
        newest, space = self._replica.snapshots.newest, await in_thread(self.file.make_room)
        lacking_bytes = files * (newest.size_bytes if newest else 0) + int(ENOUGH_RESERVES * space.reserve) - space.free
        if lacking_bytes > 0:
            raise NotDone(f"the disk has no room for a dump. Free at least {lacking_bytes // MIB + 1} MiB")

    async def _write(self, save: Save) -> None:
        server, length_form = await in_thread(self.file.target_server), await in_thread(self.file.length_form)
        output = await in_thread(self.file.begin)
        try:
            await self._until(lambda: not self._is_copying())
            limit_bytes = _free_memory_bytes(CHILD_BYTES) - HEADROOM_BYTES
            self._export = RdbExport(
                self._member,
                output,
                server=server,
                length_form=length_form,
                memory_bytes_max=limit_bytes,
                has_low_priority=save.is_automatic,
            )
            with closing(self._export):
                await self._watch_export(save)
                warnings = self._export.finish()
            await in_thread(partial(self.file.publish, is_automatic=save.is_automatic))
        finally:
            with trio.CancelScope(shield=True):
                await in_thread(self.file.end)
        for reason in warnings:
            if reason not in self._warnings:
                self._member.log.warning("redis_file_limited", file=self.file.path, reason=reason)
        self._warnings = warnings

    async def _watch_export(self, save: Save) -> None:
        """Wait for the child process. A large value also needs a temporary file, whose size `_check_disk` cannot know.
        So this raises NotDone before the files reach the reserve."""
        while self.is_exporting:
            if save.is_automatic and self._next is not None:
                raise _Superseded
            if not (await in_thread(self.file.make_room)).is_enough:
                raise NotDone(
                    f"{os.path.dirname(self.file.path)} has no room for a dump and a temporary copy of its largest"
                    " value. Free disk space"
                )
            self._wake()
            await trio.sleep(POLL_S)

    async def _advance_lastsave(self, save: Save) -> None:
        """Backup jobs send BGSAVE, and copy the file as soon as LASTSAVE changes. So it must change with their save,
        even within the second of the last one, and not with an earlier save."""
        if save.is_background:
            await self._until(lambda: self._date_s() != self.file.saved_s)
        if save.is_background or not self.has_background_save:
            self.file.saved_s = self._date_s()

    def _date_s(self) -> int:
        return self._member.date_us() // 1_000_000

    async def _until(self, is_done: Callable[[], bool]) -> None:
        while not is_done():
            self._wake()
            await trio.sleep(POLL_S)


def _free_memory_bytes(needed_bytes: int) -> int:
    """Return the free memory. Raises NotDone if it is less than `needed_bytes`."""
    free_bytes = available_bytes() - resident_bytes()
    if free_bytes < needed_bytes:
        raise NotDone(
            f"a save needs {needed_bytes // MIB} MiB of free memory, but {max(0, free_bytes) // MIB} MiB are free. Give"
            " the machine or container more memory"
        )
    return free_bytes
