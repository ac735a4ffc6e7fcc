"""What a member that starts with an empty log tells the operator. The rules are in `raft/election.py`."""

from typing import Any, Final

from raftkv.addresses import FIRST_GROUP
from raftkv.raft.node import Node
from raftkv.raft.state import Role
from raftkv.settings import Settings

QUIET_MS: Final = 2000
"""Members that start together find each other within this time, and a late one catches up with a small cluster."""

SEE: Final = "see 'Wiped disks' in docs/operations/troubleshooting.md"


class BootstrapLog:
    def __init__(self, node: Node, settings: Settings, has_joined: bool, log: Any) -> None:
        """`has_joined`: this member came with `cluster.join`, so it is empty on purpose."""
        self._node = node
        self._settings = settings
        self._log = log
        self._quiet_until_ms = node.now_ms + QUIET_MS
        self._said_missing: tuple[int, ...] = ()
        self._said_forgotten = has_joined
        self._forgotten_since_ms: int | None = None

    def on_tick(self) -> None:
        node = self._node
        if not node.is_blank:
            if "data_lost" in self._log.unresolved:
                self._log.info("caught_up", reason="this member has the data, and votes")
            return
        if node.log.last_index == 0 and not node.nobody_is_new and node.now_ms >= self._quiet_until_ms:
            self._say_missing()
        elif node.has_forgotten and not self._said_forgotten:
            self._say_forgotten()

    def _say_missing(self) -> None:
        missing = self._node.missing_voters
        if missing and missing != self._said_missing:
            self._said_missing = missing
            self._log.warning(
                "bootstrap_waiting",
                missing=list(missing),
                timeout_ms=self._settings.cluster.bootstrap_timeout_ms or "never",
                reason="this member has no data, and waits for the other first members, because they may have data",
                to_do=f"start them. If this member should have data, check its volume, and {SEE}",
            )

    def _say_forgotten(self) -> None:
        if self._forgotten_since_ms is None:
            self._forgotten_since_ms = self._node.now_ms
        if self._node.now_ms - self._forgotten_since_ms >= QUIET_MS:
            self._said_forgotten = True
            self._log.error(
                "data_lost",
                data_dir=self._settings.node.data_dir,
                reason="the cluster has data, and this member began with none: it has lost its data, or starts for the"
                " first time. It does not vote before it has caught up with a leader: the others could otherwise elect"
                " one that lacks the newest writes",
                to_do=f"if there is no leader, start all other members, or {SEE}",
            )

    def on_role(self) -> None:
        node = self._node
        if node.role is not Role.LEADER or node.term_start != 1:
            return
        if node.missing_voters:
            self._log.warning(
                "bootstrap_incomplete",
                missing=list(node.missing_voters),
                reason="a majority has begun an empty cluster without these members (cluster.bootstrap_timeout_ms)",
                to_do=f"start them. If they have data, {SEE}",
            )
        else:
            what = "cluster" if self._settings.cluster.group == FIRST_GROUP else "group"
            self._log.info("bootstrapped", members=sorted(node.voters), reason=f"a new {what} begins, without data")
