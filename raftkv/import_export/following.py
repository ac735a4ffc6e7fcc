"""Follow a running Redis until applications switch over.

    source ── ReplicaLink ──> Spool ──> Follower ── Carrier ──> cluster

If this process ends, the next one goes on from the stored position, if the source still has the commands since then.
Otherwise it begins again.

Keys with a wrong value are copied again at the end, when nobody writes to the source any more.
"""

import os
import tempfile
from collections.abc import Callable

import msgspec
import trio

from raftkv.errors import InvalidRequest
from raftkv.import_export.applying import ImportWriter, key_counts_in
from raftkv.import_export.carrier import Carrier, ImportCommand, Position
from raftkv.import_export.loading import Loader
from raftkv.import_export.own_keys import spared
from raftkv.import_export.rdb_file import RdbFile
from raftkv.import_export.source import CONNECTION_ERRORS, Copy, ReplicaLink, copy_keys


class Follower(ImportWriter):
    """Applies everything that a `ReplicaLink` receives.

    loaded_bytes, copy_bytes: how much of the copy is loaded. Both are 0 while none is being loaded.
    copied_again: how many keys were copied again at the end.
    synced: set when the cluster has everything that we have received.
    """

    def __init__(
        self,
        link: ReplicaLink,
        carrier: Carrier,
        position: Position,
        *,
        replace: bool = False,
        warn: Callable[[str], object] = lambda _: None,
    ) -> None:
        """`replace`: whether a source with another history may replace what we have from the old one."""
        super().__init__(carrier, position, warn)
        self.loaded_bytes = self.copy_bytes = 0
        self.copied_again = 0
        self._link, self._replace = link, replace
        self._end: int | None = None
        self.synced = trio.Event()
        self._wants_answer = False

    @property
    def behind_bytes(self) -> int:
        """How much has been received but not applied."""
        return self._link.received - self._position.offset

    @property
    def is_following(self) -> bool:
        """Whether the copy is loaded."""
        return bool(self._position.history)

    @property
    def is_ending(self) -> bool:
        """Whether `end_at` was called."""
        return self._end is not None

    @property
    def is_finishing(self) -> bool:
        """Whether everything is applied, and only the deadlines still sleep."""
        return self._position.is_ending

    def end_at(self, offset: int) -> None:
        """Let `run` return when everything up to this offset is applied, and everything that was received."""
        self._end = max(offset, self._link.received)  # a source that was restarted may have a low offset
        self._link.spool.wake()

    async def run(self) -> None:
        """Apply everything, until `end_at` says where to end. Raises NotDone and InvalidRequest."""
        while (
            self._end is None
            or self._link.copy is not None
            or not self._position.history
            or self._position.offset < self._end
        ):
            if self._link.copy is not None:
                copy, self._link.copy = self._link.copy, None
                await self._load(copy)
            else:
                data = await self._link.spool.read()
                await self.apply(data, self._link.history)  # the link may find another history meanwhile
        if self._position.again:
            await self._copy_again()

    async def _copy_again(self) -> None:
        """Replace the keys for which the cluster has refused commands. If that fails, `finish` tells their names."""
        position, names = self._position, self._position.again
        with tempfile.NamedTemporaryFile() as file:
            try:
                await copy_keys(self._link.source, position.history, names, file.write)
            except (*CONNECTION_ERRORS, InvalidRequest):
                return
            file.flush()
            for number in await key_counts_in(self._carrier):
                if args := spared(self._carrier, number, [b"UNLINK", *names]).args:
                    await self._carrier.carry([ImportCommand(number, args, position)])
            with RdbFile(file.name) as copy:
                loader = Loader(copy, self._carrier, replace=True, deadline_of=self._sleep.asleep, position=position)
                report = await loader.load(lambda _: None)
        self.copied_again = len(names)
        self.report.skipped += report.skipped
        self.report.samples |= report.samples
        self._advance(msgspec.structs.replace(position, again=(), far_days=self._sleep.far_days))
        await self._store(self._position)

    def _take(self, args: list[bytes], history: str) -> None:
        super()._take(args, history)
        self._wants_answer |= args[0].upper() == b"REPLCONF"

    def _advance(self, position: Position) -> None:
        super()._advance(position)
        if self._link.copy is not None:
            return
        self._link.applied = position.offset
        if self._wants_answer:  # somebody waits with WAIT
            self._wants_answer = position.offset < self._read.offset  # the request may be in the next batch
            self._link.acknowledge()
        if self.behind_bytes <= 0:
            self.synced.set()

    async def _load(self, copy: Copy) -> None:
        """Replace all data of the cluster by the copy. Raises InvalidRequest if that might lose something."""
        if self._position.history not in ("", copy.history) and not self._replace:
            raise InvalidRequest(
                f"{self._link.source} was restarted, or another server has taken its place. It may have lost data that"
                " the cluster has. Choose what is right. The data of the cluster: repeat the command with --finish. The"
                " data of this server: repeat it with --replace"
            )
        with await self._checked(copy) as file:
            self._wants_answer = False
            self.copy_bytes = file.size_bytes
            await self.load(file, copy.history, copy.offset, self._on_loaded)
        os.unlink(copy.path)
        self.loaded_bytes = self.copy_bytes = 0

    def _on_loaded(self, count: int) -> None:
        self.loaded_bytes += count

    async def _checked(self, copy: Copy) -> RdbFile:
        """Open a copy and check it, before all data of the cluster are deleted for it. Raises InvalidRequest."""
        try:
            file = RdbFile(copy.path)
            await trio.to_thread.run_sync(file.verify, lambda _: None)  # the link must go on receiving
            await trio.to_thread.run_sync(file.find_end)
        except InvalidRequest as error:
            problem = str(error).removeprefix(copy.path).partition(". ")[0]  # the rest is advice for other cases
            raise InvalidRequest(f"the copy from {self._link.source}{problem}. The cluster keeps its data") from error
        return file
