"""The extra snapshots of a member with user code: one when it stops, and one when writes to a small state pause.
Their `obstacle` also postpones the early snapshots that every member takes (`replica/snapshots/log_length.py`).

A restart executes the entries after the newest snapshot again, with whatever the code is by then. If there are none,
an edit cannot change the past.

No member may execute with the new code what another has executed with the old. So a stopping member proposes nothing,
and applies every entry in its log that gets committed (`raft/stopping.py`). At its next start, it gets the later ones
as a snapshot (`replica/changes/recorder.py`).
"""

from collections.abc import Callable
from typing import Final

import trio

from raftkv.machine.interface import StateMachine
from raftkv.machine.user_code import class_of, is_custom
from raftkv.raft.stopping import has_entries_in_doubt, may_leave
from raftkv.replica.replica import Replica
from raftkv.runtime.member import Member

PAUSE_MS: Final = 1000
INTERVAL_MS_MIN: Final = 10_000
"""Limits the disk traffic of a service whose writes pause all the time."""

LINGER_MS: Final = 200
"""A member stays connected this long after it may leave, so that its last messages arrive."""

SETTLE_MS_MAX: Final = 5000
POLL_S: Final = 0.005


class ExtraSnapshots:
    def __init__(self, member: Member, wake: Callable[[], None]) -> None:
        """`wake`: has the event loop take a turn."""
        self._member = member
        self._wake = wake
        self._replica = member.replica
        self._snapshots = member.replica.snapshots
        self._settings = member.settings.snapshot
        self._seen_index = self._due_ms = 0
        self._is_custom = is_custom(member.replica.machine)
        self._snapshots.code_obstacle = lambda: self.obstacle

    @property
    def _user_index(self) -> int:
        """The last committed entry that may have run user code."""
        commit = self._replica.node.log.commit
        return commit if self._is_custom or self._replica.applied < commit else self._replica.state.changes.last_index

    @property
    def _has_entries_to_replay(self) -> bool:
        return self._user_index > self._snapshots.newest_index

    @property
    def obstacle(self) -> str:
        """Why there are no early snapshots. Empty if there are."""
        kind = class_of(self._replica.machine)
        if kind.snapshot is StateMachine.snapshot or kind.restore is StateMachine.restore:
            return "the state machine has no snapshot() and restore()"
        return ""

    def on_tick(self) -> None:
        now_ms, applied = self._member.now_ms(), self._replica.applied
        if self._user_index != self._seen_index or applied < self._seen_index:
            self._seen_index = self._user_index
            self._due_ms = max(self._due_ms, now_ms + PAUSE_MS)
        elif now_ms >= self._due_ms and self._has_entries_to_replay and self._is_cheap and not self.obstacle:
            self._due_ms = now_ms + INTERVAL_MS_MIN
            self._snapshots.request(applied)

    @property
    def _is_cheap(self) -> bool:
        newest = self._snapshots.newest
        size_bytes = 0 if newest is None else newest.size_bytes
        return size_bytes < self._settings.idle_bytes_max and not self._snapshots.is_taking

    async def take_last(self, close_clients: Callable[[], None], close_links: Callable[[], None]) -> None:
        """Take the snapshot of a member that stops."""
        if not self._settings.stop_timeout_ms:
            return
        self._snapshots.stop_proposing()
        close_clients()  # their replies would need new entries
        await self._settle()
        close_links()
        reason = self.obstacle
        with trio.move_on_after(self._settings.stop_timeout_ms / 1000):
            if self._is_cheap and self._replica.applied and not reason:
                reason = await self._take()  # built-in commands may have deleted the keys of an extension
            while self._has_entries_to_replay and not reason:
                reason = await self._take()
        if self._has_entries_to_replay:
            self._member.log.warning(
                "stop_snapshot_skipped",
                reason=reason or "it takes longer than snapshot.stop_timeout_ms",
                hint="The next start replays the log, so it needs code that gives the same results",
            )

    async def _settle(self) -> None:
        node = self._replica.node
        node.is_stopping = True
        with trio.move_on_after(SETTLE_MS_MAX / 1000):
            while self._connected:
                could_leave = may_leave(node, self._connected)
                await trio.sleep(LINGER_MS / 1000 if could_leave else POLL_S)
                if could_leave and may_leave(node, self._connected):
                    break
        if has_entries_in_doubt(node):
            self._member.log.warning(
                "stop_incomplete",
                reason=f"no leader has told this member whether the entries from {node.log.commit + 1} are committed",
                to_do="Before you edit a write without a new version, start all members, and stop them again",
            )

    @property
    def _connected(self) -> set[int]:
        return {peer for peer in self._replica.node.peers if self._member.links.get(peer)}

    async def _take(self) -> str:
        """Return why the snapshot has failed, if it has."""
        while self._replica.applied < self._replica.node.log.commit:  # noqa: ASYNC110 (bounded)
            await trio.sleep(POLL_S)
        return await take_now(self._replica, self._user_index, self._wake)


async def take_now(replica: Replica, index: int, wake: Callable[[], None]) -> str:
    """Take a snapshot with entry `index` of a member that stops. Return why it has failed, if it has."""
    number = replica.snapshots.request_last(index)
    wake()
    while (outcome := replica.snapshots.outcome_of(number)) is None:  # noqa: ASYNC110 (bounded)
        await trio.sleep(POLL_S)
    return f"it failed: {outcome}" if isinstance(outcome, str) else ""
