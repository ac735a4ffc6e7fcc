"""Where a member of another group finds group 1.

Usually its log has the addresses, and group 1 dials it, too. But the log may have no list of groups yet, or an outdated
one, and nobody dials a group that was removed. So a member without a link to group 1 asks `cluster.join`. Otherwise it
would never learn of its removal.
"""

from collections.abc import Callable
from typing import Any, Final

import trio

from raftkv.addresses import FIRST_GROUP
from raftkv.runtime.joining.joining import members_of_first_group
from raftkv.settings import Settings
from raftkv.sharding.groups import Groups

ASK_S: Final = 2.0


class FirstGroup:
    def __init__(self, settings: Settings, cluster_id: str, groups: Groups, log: Any) -> None:
        """`cluster_id`: that of group 1."""
        self._settings = settings
        self._cluster_id = cluster_id
        self._groups = groups
        self._log = log
        self._found: dict[int, str] = {}

    @property
    def addresses(self) -> dict[int, str]:
        """Member of group 1 -> its peer address. Empty in group 1 itself."""
        table = self._groups.table
        if self._found or table is None or table.number == FIRST_GROUP:
            return self._found
        return table.groups[FIRST_GROUP].addresses

    async def run(self, on_change: Callable[[], None]) -> None:
        """Keep `addresses` up to date until cancelled."""
        while True:
            await trio.sleep(ASK_S)
            is_linked = FIRST_GROUP in self._groups.foreign.values()
            found = {} if is_linked else await members_of_first_group(self._settings, self._cluster_id, self._log)
            if found != self._found:
                self._found = found
                on_change()
