"""The snapshot with which a cluster's only member stops. `raftkv-server` exports it for Redis."""

from collections.abc import Awaitable, Callable
from typing import Final

import trio

from raftkv.errors import NotDone
from raftkv.frontend.frontend import Frontend
from raftkv.runtime.user_code.extra_snapshots import POLL_S, SETTLE_MS_MAX, take_now
from raftkv.storage.files import Files
from raftkv.storage.snapshots import snapshot_paths

_STALLED: Final = f"the member has applied no entry of its log for {SETTLE_MS_MAX // 1000} s"


class LastSnapshot:
    """Takes a snapshot of a member that has stopped serving clients.

    wake: has the event loop take a turn.
    """

    def __init__(self, frontend: Frontend, wake: Callable[[], None]) -> None:
        self._frontend, self._replica = frontend, frontend.replica
        self._wake = wake

    @property
    def is_only_member(self) -> bool:
        """Otherwise the others may go on writing."""
        return self._frontend.is_only_member

    @property
    def has_save_points(self) -> bool:
        """Whether Redis would overwrite its dump at this stop. CONFIG SET may have changed that."""
        return bool(self._frontend.unused_settings["save"])

    async def take(self) -> str:
        """Return the path of a snapshot with every acknowledged write. Raises NotDone."""
        replica, node = self._replica, self._replica.node
        await self._until(lambda: node.leads_and_is_ready)  # just after a start, it does not know what is committed
        replica.snapshots.stop_proposing()
        await self._until(lambda: replica.applied == node.log.last_index)
        if not self.is_only_member:  # the replay may have added shards
            raise NotDone("the cluster has other members")
        if reason := replica.snapshots.code_obstacle() or await take_now(replica, replica.applied, self._wake):
            raise NotDone(f"there is no snapshot, because {reason}")
        return snapshot_paths(Files(), self._frontend.settings.node.data_dir)[0]

    async def _until(self, is_done: Callable[[], bool]) -> None:
        """Wait as long as entries get applied: the replay of a long log takes its time."""
        applied, polls = self._replica.applied, 0
        while not is_done():
            polls = polls + 1 if self._replica.applied == applied else 0
            if polls * POLL_S * 1000 > SETTLE_MS_MAX:
                raise NotDone(_STALLED)
            applied = self._replica.applied
            await trio.sleep(POLL_S)


AtStop = Callable[[LastSnapshot], Awaitable[None]]
"""Runs at a clean stop, after the last reply and while the data directory is locked. It must not raise."""
