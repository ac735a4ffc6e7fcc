"""Client-side caching for reads in a round.

A member subscribes to a group's changed keys with its first request there (`RemoteGroup.poll`). A round reaches the
group through the sequencer instead, and could overtake a subscription. So the member first sends a request without
effect, once for each leader. A later failover needs nothing more, because it invalidates all caches.
"""

from collections.abc import Callable, Mapping

from raftkv.sharding.entries import groups_command
from raftkv.sharding.remote_group import ChangeSubscription
from raftkv.sharding.scatter import Plan, Routes, Step, step_of, system_request
from raftkv.sharding.transactions.entries import Inquire
from raftkv.sharding.transactions.splitting import SplitRequest
from raftkv.wire.resp_values import error_in


def missing_subscriptions(routes: Routes, request: SplitRequest) -> dict[int, ChangeSubscription]:
    """Return the unconfirmed subscriptions that a request needs, by group."""
    if not _may_be_cached(request):
        return {}
    needed = {group: routes.remote_group(group).subscription for group in request.of_group if group != routes.number}
    return {group: subscription for group, subscription in needed.items() if not subscription.is_confirmed}


def _may_be_cached(request: SplitRequest) -> bool:
    """Clients cache the keys of reads and of scripts. A script uses its whole slot."""
    has_reads = not request.placement.keys.only_reading.isdisjoint(request.names)
    return has_reads or request.has_copies or any(own.used.slots for own in request.of_group.values())


def subscribe(
    routes: Routes,
    request: SplitRequest,
    subscriptions: Mapping[int, ChangeSubscription],
    then: Callable[[SplitRequest], None],
) -> Plan[None]:
    """Confirm the subscriptions, and pass the request on, unless its permissions have changed meanwhile."""
    probe = system_request(groups_command(Inquire([])))
    replies = yield {group: step_of(probe, Step(group=group)) for group in subscriptions}
    for group, [reply] in replies.items():
        if (error := error_in(reply)) is not None:
            return request.refuse(error)
        subscriptions[group].is_confirmed = True
    return then(request) if routes.retries.is_allowed(request.request) else request.retry()
