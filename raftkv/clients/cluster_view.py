"""The view of the cluster that several commands show: who leads, and how far the other members are."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache

from raftkv.clients.member import ClientState, ServingMember
from raftkv.clients.no_reply import NO_REPLY, NoReply
from raftkv.commands.replies import Reply
from raftkv.commands.rows import REDIS_VERSION
from raftkv.group.request import NO_LEADER
from raftkv.settings import split_address


@dataclass(frozen=True, slots=True)
class PeerView:
    """A member. Only the leader knows `match` and `next` of the others.

    silence_ms: None if the member is not connected.
    offset: `match`, which a follower hears from the leader once a second.
    """

    id: int
    peer_address: str
    client_address: str | None
    is_connected: bool
    silence_ms: int | None
    match: int | None
    next: int | None
    offset: int

    @property
    def client_host_and_port(self) -> tuple[str, int]:
        return host_and_port(self.client_address)


def peers(server: ServingMember) -> list[PeerView]:
    """All other members, by id."""
    status, links = server.replica.status(), server.links
    found = []
    for peer_id, peer in status.peers.items():
        link = links.get(peer_id)
        found.append(
            PeerView(
                id=peer_id,
                peer_address=status.membership.addresses.get(peer_id, ""),
                client_address=server.client_address_of(peer_id),
                is_connected=link is not None,
                silence_ms=None if link is None else max(0, server.now_ms() - link.heard_ms),
                match=peer.match,
                next=peer.next,
                offset=peer.told_match if peer.match is None else peer.match,
            )
        )
    return found


def own_view(server: ServingMember) -> PeerView:
    """This member, described like the others."""
    status = server.replica.status()
    return PeerView(
        id=status.member_id,
        peer_address=status.membership.addresses.get(status.member_id, ""),
        client_address=server.client_address_of(status.member_id),
        is_connected=True,
        silence_ms=0,
        match=status.synced,
        next=None,
        offset=server.replica.applied,
    )


def known_peers(server: ServingMember) -> list[PeerView]:
    """The other members whose client address is known."""
    return [peer for peer in peers(server) if peer.client_host_and_port[0]]


def leader_address(server: ServingMember) -> str | None:
    """host:port where clients reach the leader. None while no leader or no address is known."""
    leader_id = server.replica.leader_id
    return None if leader_id is None else server.client_address_of(leader_id)


def host_and_port(address: str | None) -> tuple[str, int]:
    """Host and port of an address, or ("", 0) for None."""
    try:
        return split_address(address or "")
    except ValueError:
        return "", 0


def when_led(client: ClientState, answer: Callable[[int], Reply], *, otherwise: Reply = NO_LEADER) -> Reply | NoReply:
    """Return `answer(leader's id)`. Without a leader, wait for one as long as a command does, and then return
    `otherwise`.

    Return the result from a handler. A client that asks during an election would take a quick answer for the last word.
    """
    server = client.server
    due_ms = server.now_ms() + server.settings.raft.no_leader_wait_ms

    def poll() -> Reply | NoReply:
        leader_id = server.reachable_leader()
        if leader_id is not None:
            return answer(leader_id)
        return otherwise if server.is_stopping or server.now_ms() >= due_ms else NO_REPLY

    return client.answer_when(poll)


def is_cluster(server: ServingMember) -> bool:
    """Whether clients see a Redis Cluster, in which the leader has all slots."""
    return server.settings.client.routing == "redirect"


def mode(server: ServingMember) -> str:
    """Redis's word for the way in which a server runs."""
    return "cluster" if is_cluster(server) else "standalone"


def redis_version(server: ServingMember) -> str:
    """The version by which libraries choose their commands. 8.0 would also promise vector sets, JSON and search."""
    return server.settings.redis.version or ("7.4.0" if server.shared.is_upgraded else REDIS_VERSION)


@lru_cache(maxsize=64)
def forty_digits(text: str) -> str:
    """An identity with as many digits as Redis's identities have."""
    return hashlib.sha256(text.encode()).hexdigest()[:40]


def node_id(server: ServingMember, member_id: int) -> str:
    """The name of a member in Redis Cluster and in Sentinel. It is the same on every member, and never changes."""
    return forty_digits(f"{server.cluster_id} {member_id}")
