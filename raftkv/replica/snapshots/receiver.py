"""Receiving a snapshot. The job thread writes its bytes into a temporary file. When the file is complete and correct,
it is installed.

Only the newest snapshot of a leader is received; the next leader may only have an older one. After a broken link, the
same or another leader goes on where the transfer stopped, if it is the same file (index, term and size). The checksums
tell at the end.

Nothing is acknowledged before it is written, so a slow disk slows the sender down. Nothing is installed before the
whole file was read, checked and synced, and has its final name. A damaged file is dropped, and the transfer begins
again. After an error of the own disk, it begins again only after a while: the disk is probably still full.
"""

from collections.abc import Callable
from typing import Any, Final

from raftkv.raft.messages import SnapshotChunk
from raftkv.replica.snapshots.file_jobs import FileJobs, Job
from raftkv.storage.interface import IncomingSnapshot, SnapshotInfo, SnapshotStore

RETRY_MS: Final = 5_000
"""How long to receive nothing after an error of the disk. The leader offers the snapshot again and again."""

Key = tuple[int, int, int]
"""(index, term, size in bytes)"""


class _Reception(FileJobs[IncomingSnapshot]):
    """One snapshot that is arriving."""

    def __init__(
        self, jobs: list[Job], store: SnapshotStore, key: Key, on_failed: Callable[[Key, Exception], None]
    ) -> None:
        super().__init__(jobs, "receive", lambda: store.receive(*key), lambda error: on_failed(key, error))
        self.key = key
        self.leaders_term = 0
        self.queued = 0
        """Bytes that the job thread has got."""
        self.written = 0


class SnapshotReceiver:
    """on_received(info): the snapshot can be installed. tell(index, offset): tells the leader how much has arrived."""

    def __init__(
        self,
        store: SnapshotStore,
        on_received: Callable[[SnapshotInfo], None],
        tell: Callable[[int, int], None],
        report: Callable[[str, Exception], None],
    ) -> None:
        self.jobs: list[Job] = []
        self._store = store
        self._tell_received = on_received
        self._tell = tell
        self._report = report
        self.reception: _Reception | None = None
        """The snapshot that is arriving."""

        self._now_ms = 0
        self._retry_at_ms = 0

    @property
    def progress(self) -> tuple[int, int] | None:
        """(bytes here, size) of the snapshot that is arriving."""
        reception = self.reception
        return None if reception is None else (reception.written, reception.key[2])

    def arriving_index(self) -> int:
        """Return the index of the snapshot that is arriving, or 0."""
        return 0 if self.reception is None else self.reception.key[0]

    def on_chunk(self, chunk: SnapshotChunk, now_ms: int) -> None:
        self._now_ms = now_ms
        if now_ms < self._retry_at_ms:
            return
        key = (chunk.index, chunk.last_term, chunk.size_bytes)
        reception = self.reception
        if reception is None or reception.key != key:
            if reception is not None and key < reception.key and chunk.term == reception.leaders_term:
                return  # overtaken by a newer one of the same leader
            reception = self._begin(key)
        reception.leaders_term = chunk.term
        if not chunk.data:
            self._tell(chunk.index, reception.written)
        elif chunk.offset == reception.queued and chunk.offset + len(chunk.data) <= chunk.size_bytes:
            self._take(reception, chunk.data)
        # Any other piece is a repeat, or an earlier piece was lost. The answers that are on their way say where to go
        # on.

    def _begin(self, key: Key) -> _Reception:
        self.abandon()
        self.reception = _Reception(self.jobs, self._store, key, self._on_failed)
        return self.reception

    def _take(self, reception: _Reception, data: bytes) -> None:
        def written(_result: Any) -> None:
            reception.written += len(data)
            self._tell(reception.key[0], reception.written)

        reception.queued += len(data)
        reception.add("write", lambda receiver: receiver.write(data), written)
        if reception.queued == reception.key[2]:
            reception.add("verify", lambda receiver: receiver.finish(), self._on_finished)

    def _on_finished(self, info: SnapshotInfo) -> None:
        reception, self.reception = self.reception, None
        if reception is not None:
            reception.end()
        self._tell_received(info)

    def abandon(self) -> None:
        """Give up the transfer: the snapshot is of no use any more."""
        if self.reception is not None:
            self.reception.abandon()
            self.reception = None

    def _on_failed(self, key: Key, error: Exception) -> None:
        self._report("receiving a snapshot", error)
        self.abandon()
        if isinstance(error, OSError):
            self._retry_at_ms = self._now_ms + RETRY_MS
        else:
            self._tell(key[0], 0)
