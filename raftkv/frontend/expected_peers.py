"""Finds out whether `cluster.join` stands for several members of this shard. Then a single voter is a problem.

A member of a further shard joins through the members of other shards, so those do not count.
"""

from typing import Final

import trio

from raftkv.frontend.frontend import Frontend
from raftkv.runtime.joining.join_addresses import count_hosts, resolve
from raftkv.runtime.joining.joining import addresses_in

LOOK_S: Final = 5.0
"""How often the only voter of a shard looks up the names in `cluster.join`."""


def expects_peers(frontend: Frontend) -> bool:
    cluster = frontend.settings.cluster
    lists_several = len({*addresses_in(cluster.join)} - _in_other_shards(frontend)) > 1
    return not cluster.allow_single_voter and (lists_several or frontend.join_resolves_to_several)


async def watch_join_names(frontend: Frontend) -> None:
    """Keep `frontend.join_resolves_to_several` up to date until cancelled."""
    while True:
        status, groups = frontend.replica.status(), frontend.replica.groups
        knows_shards = groups.table is not None or not groups.are_several
        is_only_voter = {*status.membership.all_voters} == {status.member_id}
        matters = is_only_voter and not frontend.settings.cluster.allow_single_voter
        frontend.join_resolves_to_several = matters and knows_shards and await _resolves_to_several(frontend)
        await trio.sleep(LOOK_S)


async def _resolves_to_several(frontend: Frontend) -> bool:
    for address in addresses_in(frontend.settings.cluster.join):
        found = await resolve(address)
        if len(found) > 1:
            foreign = {str(each) for other in _in_other_shards(frontend) for each in await resolve(other)}
            own = {each.ip for each in found if str(each) not in foreign}
            if count_hosts([each.ip for each in found], own.__contains__) > 1:
                return True
    return False


def _in_other_shards(frontend: Frontend) -> set[str]:
    """Return the peer addresses and the known client addresses of the members of other shards."""
    foreign, clients = frontend.replica.groups.addresses, frontend.links.client_addresses
    return {*foreign.values(), *(clients[member] for member in foreign if member in clients)}
