"""A snapshot with every write that the cluster has acknowledged so far, for a save and for ``redis-cli --rdb``.

The member first waits as for a linearizable read. If that fails, the snapshot has its local state.
"""

from __future__ import annotations

from raftkv.commands.failures import Failure
from raftkv.errors import NotDone
from raftkv.group.read_index import read_index_request
from raftkv.runtime.member import Member


class CurrentSnapshot:
    """stale_reason: why the snapshot may lack acknowledged writes, if that is so."""

    def __init__(self, member: Member) -> None:
        self.stale_reason = ""
        self._member, self._replica = member, member.replica
        self._read_index: int | None = None
        self._applied = self._progress_ms = self._request = 0
        self._is_taken = False
        self._replica.router.submit(read_index_request(self._on_index, self._on_failure, readonly=True))

    def poll(self) -> bool:
        """Return whether the member's newest snapshot is this one or a later one. Raises NotDone if it has failed."""
        if not self._request and not self._must_wait():
            self._request = self._replica.snapshots.request(self._replica.applied)
        if self._request and not self._is_taken:
            outcome = self._replica.snapshots.outcome_of(self._request)
            if isinstance(outcome, str):
                raise NotDone(f"there is no snapshot: {outcome}")
            self._is_taken = outcome is not None
        return self._is_taken

    def _must_wait(self) -> bool:
        """A follower may catch up as long as it applies entries."""
        if self._read_index is None:
            return True
        if self._replica.applied >= self._read_index:
            return False
        if self._replica.applied > self._applied:
            self._note_progress()
        if self._member.now_ms() - self._progress_ms > self._member.settings.raft.request_timeout_ms:
            self.stale_reason = "this member does not catch up with the leader"
        return not self.stale_reason

    def _note_progress(self) -> None:
        self._applied, self._progress_ms = self._replica.applied, self._member.now_ms()

    def _on_index(self, index: int | None) -> None:
        self._read_index = index or 0
        self._note_progress()

    def _on_failure(self, _error: Failure) -> None:
        self._read_index, self.stale_reason = 0, "no quorum has confirmed that this member has all writes"
