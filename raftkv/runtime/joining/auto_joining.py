"""How a member with `node.id = "auto"` finds its place in the cluster, and keeps it. `datadir/auto_id.py` has the
rules.

Only a leader's view counts, because it has every committed change of the members. Nothing here gives up: without a
leader, the member waits for ever.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio

from raftkv.client.status import MemberStatus
from raftkv.datadir import auto_id, data_directory, origin
from raftkv.datadir.auto_id import ClusterView, Stored
from raftkv.datadir.origin import ClusterOrigin
from raftkv.errors import ConfigError, Fatal, NotDone, RaftkvError, Removed
from raftkv.net.threads import in_thread
from raftkv.raft.node import Node
from raftkv.runtime.joining.cluster_setup import Joiner, SetupRequest
from raftkv.runtime.joining.join_addresses import JoinAddress, first_answer, keep_trying
from raftkv.runtime.joining.joining import (
    JoinRefusal,
    Learned,
    NoSuchGroup,
    OtherName,
    addresses_in,
    ask_to_be_added,
    blamed_on_settings,
    check_machine,
    check_name,
    check_no_cluster,
    check_own_address,
    checking_name,
    connected,
    group_begun_at,
    origin_in,
    own_group_at,
    peer_address,
    status_of,
)
from raftkv.runtime.peers.histories import Histories
from raftkv.settings import Settings
from raftkv.storage.files import Files

RETRY_S: Final = 1.0
LOOK_S: Final = 2.0
"""A member without a leader asks after this time whether it still belongs to the cluster. A leader that was deposed
before this member was added has stepped down by then."""


async def find_leader(settings: Settings, address: JoinAddress, log: Any) -> tuple[JoinAddress | Learned, MemberStatus]:
    """Return the address and the RAFT.STATUS of the leader of this member's group, by the member at `address`. Raises
    RaftkvError."""
    member, status = await own_group_at(settings, address, log)
    if not status.is_leader and (leader := status.peer_addresses.get(status.leader or 0)):
        member = Learned(leader, status)
        status = await status_of(settings, member, log)
    if not status.is_leader:
        raise NotDone(f"cluster {status.cluster_id} has no leader")
    return member, status


def _view_of(address: JoinAddress | Learned, status: MemberStatus) -> ClusterView:
    addresses = {status.id: str(address), **status.peer_addresses}
    return ClusterView(status.cluster_id, status.history, addresses)


class AutoJoiner(Joiner):
    """Joins the cluster as a member with a new number. `stored`: the data in its directory, which it cannot use."""

    def __init__(self, settings: Settings, stored: Stored | None, machine: str, log: Any) -> None:
        check_own_address(settings, addresses_in(settings.cluster.join))
        super().__init__(settings, log)
        self._stored = stored
        self._known_id = "" if stored is None else stored.cluster_id
        self._machine = machine
        self.problem = "this member looks for a leader in cluster.join"
        if stored is not None:
            self.has_unusable_data = True
            self.problem += f", because it cannot use its data: {stored.problem}"

    async def _look(self) -> None:
        """Return when a leader has accepted this member. Raises Removed, and ConfigError if it does not fit."""
        addresses, probe = addresses_in(self._settings.cluster.join), partial(status_of, self._settings, log=self._log)
        await self._decide(None, await keep_trying(addresses, RETRY_S, probe, self._attempt, self._on_failure))

    async def _attempt(self, address: JoinAddress) -> ClusterOrigin:
        async with checking_name(self._settings, address, self._log, self._known_id):
            return await self._ask_for_place(address)

    def _on_failure(self, address: JoinAddress, error: Exception, is_news: bool) -> None:
        if isinstance(error, ConfigError | Fatal):
            raise error
        if isinstance(error, JoinRefusal):
            with blamed_on_settings(self._settings):
                raise error
        if is_news:
            say = self._log.warning if isinstance(error, OtherName) else self._log.info
            say("joining_delayed", by=str(address), reason=str(error))

    async def _ask_for_place(self, address: JoinAddress) -> ClusterOrigin:
        settings, own_address = self._settings, peer_address(self._settings)
        stored = self._stored
        if stored is None and (begun := await group_begun_at(settings, address, self._log)) is not None:
            return begun
        try:
            at, status = await find_leader(settings, address, self._log)
        except NoSuchGroup:
            if stored is not None and stored.is_removed:
                raise Removed(stored.member_id, stored.cluster_id) from None
            raise
        check_name(settings, status, self._known_id)
        view, began = _view_of(at, status), origin_in(status, settings.node.id)
        auto_id.check_may_join(stored, own_address, view, is_forced=settings.cluster.rebuild)
        check_machine(self._machine, status)
        if view.addresses.get(settings.node.id, own_address) != own_address:
            raise NotDone(f"another member has the number {settings.node.id}. Restart this one")
        async with connected(settings, at, self._log) as leader:
            await leader.call("RAFT.NODE", "ADD", settings.node.id, own_address, "LEARNER")
        return began

    async def _begin(self, request: SetupRequest) -> ClusterOrigin:
        """A command must neither give up data, nor begin a second cluster."""
        if self._stored is not None:
            raise NotDone(f"this member has data of cluster {self._stored.cluster_id}: empty its data directory first")
        if not request.addresses:
            await check_no_cluster(self._settings, addresses_in(self._settings.cluster.join), self._log)
        return await super()._begin(request)

    def _store(self, began: ClusterOrigin) -> None:
        files, data_dir = Files(), self._settings.node.data_dir
        if self._stored is not None:
            kept = data_directory.set_aside_once(files, data_dir)
            self._log.warning("data_set_aside", data_dir=data_dir, kept_as=kept, reason=self._stored.problem)
        super()._store(began)


async def ask_for_vote(
    settings: Settings, cluster_id: str, machine: str, log: Any, may_get_vote: Callable[[], bool]
) -> None:
    """Like `ask_to_be_added`, but a refusal is not final: the old member at this address may still be alive."""
    while True:
        try:
            return await ask_to_be_added(
                settings, addresses_in(settings.cluster.join), cluster_id, machine, log, may_get_vote
            )
        except RaftkvError as error:
            log.warning("joining_delayed", reason=str(error))
            await trio.sleep(LOOK_S)


async def keep_place(settings: Settings, node: Node, cluster_id: str, histories: Histories, log: Any) -> None:
    """Run until cancelled. Raises Removed if the cluster has gone on without this member. Nobody tells it so if all
    members that it knows were replaced meanwhile. A leader with another history has no say."""
    history = histories.beginning

    async def find_removal(address: JoinAddress) -> Removed:
        view = _view_of(*await find_leader(settings, address, log))
        is_ours = auto_id.is_same_cluster(cluster_id, history().hex(), view)
        if not is_ours or node.id in view.addresses or histories.differing:
            raise NotDone("this leader has not removed this member")
        return Removed(node.id, cluster_id)

    is_noted = had_no_leader = False
    while True:
        if history() and not is_noted:
            with suppress(OSError):
                await in_thread(origin.note_history, Files(), settings.node.data_dir, history().hex())
                is_noted = True
        if had_no_leader and node.leader_id is None:
            removal = None
            with suppress(Exception):  # another server may say anything
                removal = await first_answer(addresses_in(settings.cluster.join), find_removal)
            if removal is not None:
                raise removal
        had_no_leader = node.leader_id is None
        await trio.sleep(LOOK_S)
