"""Notices that a client's leader has been replaced, although its connections are still open.

While a call is overdue, the client asks its member for the leader. If that member is silent or knows none, the client
also asks at all other addresses. It leaves only for a newer term, so a leader that is merely busy keeps its calls.
"""

from collections.abc import Hashable
from contextlib import ExitStack, suppress

import trio

from raftkv.client.connection import background_tasks
from raftkv.client.dialler import ClientDialler
from raftkv.client.identity import is_other_cluster
from raftkv.client.pool import ConnectionPool, MemberEndpoint
from raftkv.client.status import MemberStatus
from raftkv.errors import CommandError, NotDone, OutcomeUnknown

OVERDUE_S = 0.5
"""A call or a check is overdue after this time. It is also the interval at which other members are asked."""

CHECK_INTERVAL_S = 1.0
"""Between two checks of a member that answers, as during a blocking call."""


class LeaderMonitor:
    """Its task runs only while there are calls, so an idle client sends nothing."""

    def __init__(self, pool: ConnectionPool, dialler: ClientDialler, nursery: trio.Nursery) -> None:
        self._pool = pool
        self._dialler = dialler
        self._nursery = nursery
        self._is_running = False
        self._began_s: dict[Hashable, float] = {}
        """The pending calls, the oldest first."""

        self._has_unserved_call = False
        """Whether a call has failed or was cancelled. With a short timeout, no call is ever overdue."""

    def on_call_begun(self, call: Hashable) -> None:
        self._began_s[call] = trio.current_time()
        if not self._is_running and not self._pool.is_closed:
            self._is_running = True
            self._nursery.start_soon(self._run)

    def on_call_ended(self, call: Hashable, *, was_served: bool) -> None:
        del self._began_s[call]
        if not was_served:
            self._has_unserved_call = True

    @property
    def _is_needed(self) -> bool:
        return (bool(self._began_s) or self._has_unserved_call) and not self._pool.is_closed

    async def _run(self) -> None:
        while self._is_needed:
            since_s = trio.current_time()
            await trio.sleep(OVERDUE_S)
            is_overdue = bool(self._began_s) and next(iter(self._began_s.values())) <= since_s
            if is_overdue or self._has_unserved_call:
                self._has_unserved_call = False
                await self._check()
                await trio.sleep(CHECK_INTERVAL_S - OVERDUE_S)
        self._is_running = False

    async def _check(self) -> None:
        """Return when the client's member knows a leader, the client has left it, or no call needs it any more."""
        endpoint = self._pool.endpoint
        if endpoint is None:  # no member has told its term, perhaps because the user may not ask
            return
        async with background_tasks() as nursery:
            nursery.start_soon(self._ask_own_member, nursery.cancel_scope)
            await trio.sleep(OVERDUE_S)
            for address in self._dialler.addresses:
                if address != endpoint.address or not endpoint.is_leader_address:
                    nursery.start_soon(self._ask_at, address, nursery.cancel_scope)
            await trio.sleep(CHECK_INTERVAL_S)
            while self._is_needed:
                self._has_unserved_call = False
                await trio.sleep(CHECK_INTERVAL_S)

    async def _ask_own_member(self, check: trio.CancelScope) -> None:
        """End the check once the member knows a leader. PING would not do, because a partitioned member answers it."""
        while True:
            try:
                status = await self._dialler.ask_status(await self._pool.connection())
                if status is None or status.leader is not None:
                    break
            except CommandError:
                break  # the other members would refuse this client, too
            except NotDone, OutcomeUnknown:
                pass
            await trio.sleep(OVERDUE_S)
        check.cancel()

    async def _ask_at(self, address: str, check: trio.CancelScope) -> None:
        with suppress(CommandError):  # the login is refused
            while True:
                next_s = trio.current_time() + OVERDUE_S
                with suppress(NotDone, OutcomeUnknown):
                    await self._ask_on_new_connection(address, check)
                await trio.sleep_until(next_s)

    async def _ask_on_new_connection(self, address: str, check: trio.CancelScope) -> None:
        """If the member at `address` knows a newer leader, hand this connection to the pool, and end the check."""
        connection, status = await self._dialler.open(address)
        with ExitStack() as cleanup:
            cleanup.callback(connection.close, "is not used any more")
            while True:
                endpoint = self._pool.endpoint
                if status is None or endpoint is None or check.cancel_called or self._pool.is_closed:
                    return
                if self._should_leave(endpoint, address, status):
                    break
                if address == endpoint.address:  # a proxy may give the next connection to another member
                    return
                await trio.sleep(OVERDUE_S)
                status = await self._dialler.ask_status(connection)
            cleanup.pop_all()
        self._pool.fail_over(connection, status)
        check.cancel()

    def _should_leave(self, endpoint: MemberEndpoint, address: str, status: MemberStatus) -> bool:
        # One direction would also hold if the endpoint had no data yet when it sent its status.
        if is_other_cluster(endpoint.status, status) and is_other_cluster(status, endpoint.status):
            # The terms of a restored cluster say nothing, and one given address does not overrule another.
            is_overruled = address == endpoint.address or not self._dialler.is_given(endpoint.address)
            return is_overruled and status.leader is not None
        return is_replaced(endpoint, status)


def is_replaced(endpoint: MemberEndpoint, status: MemberStatus) -> bool:
    """Whether `status` comes from another member, and names another leader that is newer than the endpoint's."""
    known = endpoint.status
    if status.leader is None or endpoint.member_id in (status.id, status.leader):
        return False
    if status.cluster_id == known.cluster_id:
        return status.term > known.term or (status.term == known.term and known.leader is None)
    # Each shard has its own terms. Behind a proxy, another shard's view of ours may be all that the client can get.
    shard = status.groups.get(known.group)
    if endpoint.is_leader_address or shard is None or shard.cluster_id != known.cluster_id:
        return False
    return shard.leader not in (None, known.leader, endpoint.member_id)
