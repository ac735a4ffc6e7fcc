"""SAVE and BGSAVE in a member that writes no dumps: each takes a snapshot with every acknowledged write."""

from raftkv.errors import NotDone
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.runtime.member import Member
from raftkv.runtime.saves.current_snapshot import CurrentSnapshot


class SnapshotSaves(FrontendPart[PartClient]):
    """The running BGSAVE, and the outcome of the last save.

    Jobs send BGSAVE, and go on as soon as LASTSAVE changes. So it must change with their save, even within the second
    of the last one, and not with another snapshot.
    """

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self._saved_s = 0
        self._background: list[CurrentSnapshot] = []
        """The running BGSAVE, and one that is scheduled."""

        self._failed_at: int | None = None
        """How many snapshots the member had taken when the last save failed."""

    @property
    def has_background_save(self) -> bool:
        return bool(self._background)

    @property
    def has_failed(self) -> bool:
        """Whether a save has failed, and neither a save nor a snapshot has succeeded since."""
        return self._failed_at == self.member.replica.snapshots.taken

    @property
    def saved_s(self) -> int:
        """The second in which the last save has ended, or that of a newer snapshot's last entry."""
        return self._saved_s if self._background else max(self._saved_s, self.snapshot_s)

    @property
    def snapshot_s(self) -> int:
        """The second of the newest snapshot's last entry. Without one, it is the second in which the member started, as
        in Redis: clients take 0 for no answer, or for fifty years without a snapshot."""
        newest = self.member.replica.snapshots.newest
        return (self.member.started_date_ms if newest is None else newest.meta.taken_ms) // 1000

    def poll(self, snapshot: CurrentSnapshot) -> bool:
        """Return whether the snapshot of a SAVE is taken. Raises NotDone."""
        is_taken = self._is_taken(snapshot)
        if is_taken and not self._background:
            self._saved_s = max(self._saved_s, self._date_s())
        return is_taken

    def begin_in_background(self) -> None:
        self._saved_s = self.saved_s
        self._background[1:] = [CurrentSnapshot(self.member)]
        self.wake()

    def on_tick(self, now_ms: int) -> bool:  # noqa: ARG002
        try:
            if self._background and self._is_taken(self._background[0]) and self._date_s() != self._saved_s:
                self._saved_s = max(self._saved_s + 1, self._date_s())
                del self._background[0]
        except NotDone as error:
            self.member.log.warning("background_save_failed", reason=str(error))
            del self._background[0]
        return bool(self._background)

    def _is_taken(self, snapshot: CurrentSnapshot) -> bool:
        try:
            is_taken = snapshot.poll()
        except NotDone:
            self._failed_at = self.member.replica.snapshots.taken
            raise
        if is_taken:
            self._failed_at = None
        return is_taken

    def _date_s(self) -> int:
        return self.member.date_us() // 1_000_000
