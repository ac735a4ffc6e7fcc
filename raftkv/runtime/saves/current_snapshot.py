"""The state with every write that the cluster has acknowledged so far, for saves, dumps and the dashboard's backup.

The member first waits as for a linearizable read. If that fails, there is no copy.
"""

from typing import Final

from raftkv.errors import NotDone
from raftkv.replica.read_index import ReadBarrier
from raftkv.runtime.member import Member

NO_SNAPSHOT: Final = "there is no snapshot: "


class CatchUp:
    """A wait for a `ReadBarrier`. A follower may take as long as it applies entries."""

    def __init__(self, member: Member) -> None:
        self._member, replica = member, member.replica
        self._barrier = ReadBarrier(replica.router.submit, lambda: replica.applied)
        self._applied, self._progress_ms = replica.applied, member.now_ms()

    def poll(self) -> bool:
        """Return whether the member has every write that was acknowledged before. Raises NotDone."""
        member, barrier = self._member, self._barrier
        if barrier.has_failed:
            raise _unconfirmed("no quorum has confirmed that this member has all writes")
        if barrier.index is None or member.replica.applied > self._applied:
            self._applied, self._progress_ms = member.replica.applied, member.now_ms()
        elif not barrier.is_passed and member.now_ms() - self._progress_ms > member.settings.raft.request_timeout_ms:
            raise _unconfirmed("this member does not catch up with the leader")
        return barrier.is_passed


def _unconfirmed(reason: str) -> NotDone:
    return NotDone(f"{reason}. Ask another member, or copy what this one has with `raftkv backup --partial`")


class CurrentSnapshot:
    """A snapshot that is taken after a `CatchUp`."""

    def __init__(self, member: Member) -> None:
        self._replica = member.replica
        self._catch_up = CatchUp(member)
        self._request = 0
        self._is_taken = False

    def poll(self) -> bool:
        """Return whether the member's newest snapshot is this one or a later one. Raises NotDone if it has failed."""
        if not self._request and self._catch_up.poll():
            self._request = self._replica.snapshots.request(self._replica.applied)
        if self._request and not self._is_taken:
            outcome = self._replica.snapshots.outcome_of(self._request)
            if isinstance(outcome, str):
                raise NotDone(NO_SNAPSHOT + outcome)
            self._is_taken = outcome is not None
        return self._is_taken
