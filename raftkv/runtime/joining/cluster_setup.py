"""RAFT.CLUSTER INIT and JOIN, at a member with a cluster (`ClusterSetup`) and at one without (`UnassignedMember`).
A `Joiner` also asks the members in `cluster.join` by itself.

A task executes such a command, because it may have to ask other members. The client waits until `SetupRequest.reply`
is there. A command that gives the member its cluster outlives the member's incarnation without one: the next
incarnation completes it, so that OK means that the member serves.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec
import trio

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.failures import SETUP_DECIDED, SETUP_RUNNING
from raftkv.commands.replies import OK, Error, Simple
from raftkv.datadir import data_directory, origin
from raftkv.datadir.origin import ClusterOrigin
from raftkv.errors import CommandError, NotDone, RaftkvError, Unavailable
from raftkv.net.threads import in_thread
from raftkv.raft.node import Node
from raftkv.runtime import clock
from raftkv.runtime.joining.join_addresses import first_answer
from raftkv.runtime.joining.joining import (
    PATIENCE_S,
    addresses_in,
    ask_to_be_added,
    ask_to_join,
    blamed_on_settings,
    check_own_address,
    cluster_id_at,
    peer_address,
)
from raftkv.settings import Settings
from raftkv.storage.files import Files

REQUESTS_MAX: Final = 8
LOOK_S: Final = 0.01


class SetupRequest(msgspec.Struct, eq=False):
    """One RAFT.CLUSTER INIT or JOIN, and its reply.

    `addresses`: members of the cluster to join. Empty: this member begins a cluster.
    """

    addresses: list[str]
    reply: Simple | Error | None = None
    """None: the answer is not known yet."""


class SetupRequests:
    """Takes the requests of clients to the task `run` of a subclass."""

    problem = "this member belongs to no cluster yet"
    """What /readyz says as long as that is true."""

    has_unusable_data = False

    def __init__(self, settings: Settings, log: Any) -> None:
        self._settings, self._log = settings, log
        self.may_get_vote: Callable[[], bool] = lambda: True
        self._send, self._requests = trio.open_memory_channel[SetupRequest](REQUESTS_MAX)

    def take(self, request: SetupRequest) -> SetupRequest:
        try:
            self._send.send_nowait(request)
        except trio.WouldBlock:
            request.reply = SETUP_RUNNING
        return request

    def on_join(self, addresses: list[str]) -> SetupRequest:
        return self.take(SetupRequest(addresses))


class ClusterSetup(SetupRequests):
    """Answers INIT and JOIN at a member that belongs to a cluster."""

    def __init__(self, settings: Settings, cluster_id: str, machine: str, node: Node, log: Any) -> None:
        super().__init__(settings, log)
        self._machine = machine
        self._cluster_id = cluster_id
        self._node = node

    def on_init(self) -> SetupRequest:
        return SetupRequest([], Error(f"ERR this member already belongs to cluster {self._cluster_id}"))

    async def run(self) -> None:
        """Execute requests until cancelled."""
        async with trio.open_nursery() as nursery:
            async for request in self._requests:
                nursery.start_soon(self._complete, request)

    async def _complete(self, request: SetupRequest) -> None:
        if not request.addresses:
            while not self._node.leads_and_is_ready:  # noqa: ASYNC110 (a lone voter needs nobody for that)
                await trio.sleep(LOOK_S)
            request.reply = Simple(f"OK {self._cluster_id}")
            return
        try:
            request.reply = await self._join(request.addresses)
        except CommandError as error:
            request.reply = Error(str(error))
        except Exception as error:  # what a server at a client's addresses says must not end this one
            request.reply = Error(f"ERR none of these members answers: {error}")

    async def _join(self, addresses: list[str]) -> Simple | Error:
        """Join, unless this member has joined already. Raises the exceptions of `status_of` and `ask_to_be_added`."""
        other_id = await first_answer(addresses, partial(cluster_id_at, self._settings, log=self._log))
        if other_id != self._cluster_id:
            return Error(f"ERR this member belongs to cluster {self._cluster_id}, those at the addresses to {other_id}")
        membership, own_id = self._node.membership, self._node.id
        if own_id not in membership.voters + membership.learners:
            await ask_to_be_added(
                self._settings, addresses, self._cluster_id, self._machine, self._log, self.may_get_vote
            )
        return OK


NOWHERE: Final = ClusterOrigin("", {})
"""The origin of a member without a cluster."""

JOIN_S_MAX: Final = 3.0
"""How long RAFT.CLUSTER JOIN looks for a member that answers. An operator is waiting."""


class UnassignedMember(SetupRequests):
    """Answers INIT and JOIN at a member without a cluster. `decided`: the request that has given it one, if any, and
    this cluster."""

    def __init__(self, settings: Settings, log: Any) -> None:
        super().__init__(settings, log)
        self.decided: tuple[SetupRequest | None, ClusterOrigin] | None = None
        self._deciding = trio.Lock()

    def on_init(self) -> SetupRequest:
        return self.take(SetupRequest([]))

    async def run(self) -> None:
        """Return when this member has got its cluster."""
        async for request in self._requests:
            try:
                await self._decide(request, await self._begin(request))
            except (OSError, RaftkvError) as error:
                request.reply = Error(f"ERR {str(error).removeprefix('ERR ')}")
            finally:
                if self.decided is not None and self.decided[0] is not request:
                    request.reply = SETUP_DECIDED
            if self.decided is not None:
                return

    async def _decide(self, request: SetupRequest | None, began: ClusterOrigin) -> None:
        """Give this member its cluster, unless another task was first. Raises OSError."""
        async with self._deciding:
            if self.decided is None:
                await in_thread(self._store, began)
                self._log.info("joining" if began.began_empty else "founded", cluster_id=began.cluster_id)
                self.decided = request, began
        for _ in range(self._requests.statistics().current_buffer_used):
            self._requests.receive_nowait().reply = SETUP_DECIDED

    def _store(self, began: ClusterOrigin) -> None:
        origin.store(Files(), self._settings.node.data_dir, began)

    async def _begin(self, request: SetupRequest) -> ClusterOrigin:
        settings = self._settings
        if request.addresses:
            return await ask_to_join(settings, request.addresses, JOIN_S_MAX, self._log)
        if (group := settings.cluster.group) != FIRST_GROUP:
            raise NotDone(f"a cluster begins with group 1, and this member is for group {group}: use RAFT.CLUSTER JOIN")
        check_own_address(settings, addresses_in(settings.cluster.join))
        return ClusterOrigin(clock.new_cluster_id(), {settings.node.id: peer_address(settings)})


class Joiner(UnassignedMember):
    """Finds the cluster for a new member of another group than 1. It waits for ever, because the cluster may be in an
    upgrade, or the member that begins the group may be late."""

    problem = "this member looks for its group in cluster.join"

    async def run(self) -> None:
        """Return when `_look` or a command has given this member its cluster. Raises what `_look` raises."""
        async with trio.open_nursery() as nursery:

            async def first(work: Callable[[], Awaitable[None]]) -> None:
                await work()
                nursery.cancel_scope.cancel()

            nursery.start_soon(first, super().run)
            nursery.start_soon(first, self._look)

    async def _look(self) -> None:
        """Ask the members in `cluster.join` until this member has a cluster.

        Raises ConfigError if the cluster refuses this member.
        """
        settings = self._settings
        while self.decided is None:
            with suppress(Unavailable), blamed_on_settings(settings):
                began = await ask_to_join(settings, addresses_in(settings.cluster.join), PATIENCE_S, self._log)
                await self._decide(None, began)

    def _store(self, began: ClusterOrigin) -> None:
        data_directory.end_joining(Files(), self._settings.node.data_dir)
        if began.began_empty:
            data_directory.begin_joining(Files(), self._settings)
        super()._store(began)
