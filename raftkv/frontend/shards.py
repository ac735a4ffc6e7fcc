"""The cluster as clients of Redis Cluster see it: a *shard* for each group, with its slots of database 0.

The leader of a group is the master of its shard, and the other members are its replicas. Of other groups, a member
knows what their leaders have announced.
"""

from dataclasses import dataclass
from typing import Final

from raftkv.commands.slots import SlotRanges
from raftkv.frontend.cluster_view import PeerView, known_peers, node_id, own_view
from raftkv.frontend.frontend import Frontend

DATABASE: Final = 0
"""The only one of a Redis Cluster."""


@dataclass(frozen=True, slots=True)
class Shard:
    """One group, as clients of Redis Cluster see it.

    nodes: the members whose client address is known, the leader first. size: how many members there are.
    leader_id: None if clients cannot be sent to a leader.
    epoch: rises with each election of the group, and whenever slots move.
    """

    cluster_id: str
    slots: SlotRanges
    nodes: list[PeerView]
    size: int
    leader_id: int | None
    epoch: int

    def name_of(self, member_id: int) -> str:
        return node_id(self.cluster_id, member_id)


def shards(frontend: Frontend) -> list[Shard]:
    """The shards in the order of their groups."""
    groups = frontend.replica.groups
    owner, others = groups.owner_of(DATABASE), {each.number: each for each in groups.summaries()}
    found = []
    for number in sorted({groups.number, *others}):
        if number == groups.number:
            cluster_id, size = frontend.cluster_id, 1 + len(frontend.replica.status().peers)
            nodes = [own_view(frontend), *known_peers(frontend)]
        else:
            cluster_id, size = others[number].cluster_id, len(others[number].addresses)
            members = (_foreign_view(frontend, *each) for each in sorted(others[number].addresses.items()))
            nodes = [node for node in members if node.client_address is not None]
        leader_id = frontend.reachable_leader(number)
        nodes.sort(key=lambda node: (node.id != leader_id, node.id))
        epoch = groups.leadership_of(number)[1] + owner.version
        found.append(Shard(cluster_id, owner.slots_of(number, owner.cluster_prefix), nodes, size, leader_id, epoch))
    return found


def own_slots(frontend: Frontend) -> SlotRanges:
    """The slots whose keys this member has now. A leader may have announced more."""
    groups = frontend.replica.groups
    owner = groups.owner_of(DATABASE) if groups.table is None else groups.table.owner_of(DATABASE)
    return owner.slots_of(groups.number, owner.cluster_prefix)


def _foreign_view(frontend: Frontend, member_id: int, peer_address: str) -> PeerView:
    return PeerView(
        id=member_id,
        peer_address=peer_address,
        client_address=frontend.client_address_of(member_id),
        is_connected=frontend.links.get(member_id) is not None,
        silence_ms=None,
        match=None,
        next=None,
        offset=0,
    )
