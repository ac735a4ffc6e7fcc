"""CLUSTER, CLUSTERSCAN, READONLY, READWRITE and ASKING: what clients of Redis Cluster need.

With `client.routing = "redirect"`, clients see a cluster with one shard. The leader has all slots, and the other
members are its replicas. After a failover, clients learn of the new leader by -MOVED, or ask for the slots again. The
leader has every key. So it executes commands on keys of different slots, and SELECT, which a Redis Cluster refuses.

After READONLY, a member that does not lead serves reads, too. They are as linearizable as everywhere.

With `client.routing = "forward"`, every member serves everything, and clients need to know no cluster. These commands
are then refused, as by a Redis without a cluster.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

import hiredis

from raftkv.commands.command import READ
from raftkv.commands.keys import SLOTS, hash_slot
from raftkv.commands.refusals import SYNTAX
from raftkv.commands.replies import OK, Encoded, Error, Reply, Verbatim, printable, wrong_arity
from raftkv.frontend.cluster_view import (
    PeerView,
    forty_digits,
    host_and_port,
    is_cluster,
    known_peers,
    node_id,
    own_view,
    when_led,
)
from raftkv.frontend.frontend import ClientState, Frontend
from raftkv.frontend.handlers.cluster_keys import count_keys_in_slot, get_keys_in_slot, slot_in, slot_stats
from raftkv.frontend.no_reply import ForMachine, NoReply
from raftkv.frontend.specs import LocalSpecs
from raftkv.redis.handlers.arguments import integer, option_pairs

command: Final = LocalSpecs("cluster")


NO_CLUSTER: Final = Error("ERR This instance has cluster support disabled")
NOT_A_MASTER: Final = Error("ERR The specified node is not a master")
NO_MOVES: Final = Error("ERR slots cannot move here: a database is whole in one group, which has all its slots")

_SCAN_CURSOR: Final = re.compile(rb"0|0-\{[^}]+\}-([0-9]{1,20})")
_SCAN_COUNT_MAX: Final = 10_000


def nodes(frontend: Frontend, leader_id: int | None) -> list[PeerView]:
    """The members whose client address is known, the leader first."""
    return sorted([own_view(frontend), *known_peers(frontend)], key=lambda node: node.id != leader_id)


@command("cluster|slots", 2, "stale")
def slots(client: ClientState, argv: list[bytes]) -> Reply | NoReply:  # noqa: ARG001
    def answer(leader_id: int) -> Reply:
        known = [node for node in nodes(client.frontend, leader_id) if node.is_connected]
        owners: list[Reply] = [[*node.client_host_and_port, node_id(client.frontend, node.id), {}] for node in known]
        return [[0, SLOTS - 1, *owners]]

    return when_led(client, answer)


@command("cluster|shards", 2, "stale")
def shards(client: ClientState, argv: list[bytes]) -> Reply | NoReply:  # noqa: ARG001
    def answer(leader_id: int) -> Reply:
        known = [_shard_node(client.frontend, node, node.id == leader_id) for node in nodes(client.frontend, leader_id)]
        return [{b"slots": [0, SLOTS - 1], b"nodes": known}]

    return when_led(client, answer)


def _shard_node(frontend: Frontend, node: PeerView, leads: bool) -> Reply:
    host, port = node.client_host_and_port
    is_own = node.id == frontend.settings.node.id
    return {
        b"id": node_id(frontend, node.id),
        b"port": port,
        b"ip": host,
        b"endpoint": host,
        b"role": "master" if leads else "replica",
        b"replication-offset": frontend.replica.status().commit if leads and not is_own else node.offset,
        b"health": "online" if node.is_connected else "fail",
    }


@command("cluster|nodes", 2, "stale")
def nodes_text(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return Verbatim("".join(f"{line}\n" for line in _node_lines(client.frontend)).encode())


@command("cluster|replicas", 3, "admin stale")
@command("cluster|slaves", 3, "admin stale")
def replicas(client: ClientState, argv: list[bytes]) -> Reply:
    """The other members, if `argv` names the leader."""
    frontend = client.frontend
    leader_id, name = frontend.reachable_leader(), printable(argv[2])
    known = {node_id(frontend, node.id): node.id for node in nodes(frontend, leader_id)}
    if name not in known:
        return Error(f"ERR Unknown node {name}")
    if known[name] != leader_id:
        return NOT_A_MASTER
    return [line.encode() for line in _node_lines(frontend) if not line.startswith(name)]


def _node_lines(frontend: Frontend) -> Iterator[str]:
    leader_id = frontend.reachable_leader()
    leader = "-" if leader_id is None else node_id(frontend, leader_id)
    term = frontend.replica.status().term
    for node in nodes(frontend, leader_id):
        is_own = node.id == frontend.settings.node.id
        host, port = node.client_host_and_port
        _, peer_port = host_and_port(frontend.settings.peer.address if is_own else node.peer_address)
        role, master, slots = ("master", "-", f" 0-{SLOTS - 1}") if node.id == leader_id else ("slave", leader, "")
        flags = f"myself,{role}" if is_own else role if node.is_connected else f"{role},fail"
        link = "connected" if node.is_connected else "disconnected"
        yield f"{node_id(frontend, node.id)} {host}:{port}@{peer_port} {flags} {master} 0 0 {term} {link}{slots}"


@command("cluster|info", 2, "stale")
def info(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    """Messages between members are not counted, so these fields are left out. An epoch is a term."""
    frontend = client.frontend
    is_led = frontend.reachable_leader() is not None
    covered = SLOTS if is_led else 0
    fields = {
        "cluster_state": "ok" if is_led else "fail",
        "cluster_slots_assigned": covered,
        "cluster_slots_ok": covered,
        "cluster_slots_pfail": 0,
        "cluster_slots_fail": 0,
        "cluster_known_nodes": 1 + len(frontend.replica.status().peers),
        "cluster_size": int(is_led),
        "cluster_current_epoch": frontend.replica.status().term,
        "cluster_my_epoch": frontend.replica.status().term,
    }
    return Verbatim("".join(f"{name}:{value}\r\n" for name, value in fields.items()).encode())


@command("cluster|myid", 2, "stale")
def my_id(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return node_id(client.frontend, client.frontend.settings.node.id)


@command("cluster|myshardid", 2, "stale")
def my_shard_id(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return forty_digits(f"{client.frontend.cluster_id} shard").encode()


@command("cluster|keyslot", 3, "stale")
def key_slot(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return hash_slot(argv[2])


@command("cluster|addslots", -3, "admin stale no_async_loading")
@command("cluster|addslotsrange", -4, "admin stale no_async_loading")
@command("cluster|bumpepoch", 2, "admin stale no_async_loading")
@command("cluster|count-failure-reports", 3, "admin stale no_async_loading")
@command("cluster|delslots", -3, "admin stale no_async_loading")
@command("cluster|delslotsrange", -4, "admin stale no_async_loading")
@command("cluster|failover", -2, "admin stale no_async_loading")
@command("cluster|flushslots", 2, "admin stale no_async_loading")
@command("cluster|forget", 3, "admin stale no_async_loading")
@command("cluster|links", 2, "stale")
@command("cluster|meet", -4, "admin stale no_async_loading")
@command("cluster|replicate", 3, "admin stale no_async_loading")
@command("cluster|reset", -2, "admin stale no_async_loading")
@command("cluster|saveconfig", 2, "admin stale no_async_loading")
@command("cluster|set-config-epoch", 3, "admin stale no_async_loading")
@command("cluster|setslot", -4, "admin stale no_async_loading")
def refused(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    arg = printable(argv[1]).upper()
    return Error(f"ERR CLUSTER {arg} is not possible here: all slots go with the leader, and Raft says who that is")


@command("cluster|migrateslots", -4, "admin stale no_async_loading")
def migrate_slots(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return NO_MOVES


@command("cluster|getslotmigrations", 2, "admin stale no_async_loading")
def get_slot_migrations(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return []


@command("cluster|cancelslotmigrations", 2, "admin stale no_async_loading")
def cancel_slot_migrations(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return Error("ERR No migrations ongoing")


@command("cluster|migration", -4, "admin stale no_async_loading")
def migration(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    action, length = argv[2].lower(), {b"all": 4, b"id": 5}.get(argv[3].lower())
    if action == b"import":
        return NO_MOVES
    if action not in (b"status", b"cancel") or length is None:
        return Error("ERR unknown argument")
    if len(argv) != length:
        return wrong_arity("cluster|migration")
    return [] if action == b"status" else 0


@command("clusterscan", -2, "readonly", acl="keyspace", keys="not_key", in_transaction="refused")
def cluster_scan(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    """SCAN, with a hash tag in the cursor. The leader has all slots, so the tag is always one of slot 0."""
    if not is_cluster(client.frontend):
        return NO_CLUSTER
    cursor = _SCAN_CURSOR.fullmatch(argv[1])
    if cursor is None:
        return Error("ERR Invalid cursor")
    scan, slot = [b"SCAN", cursor[1] or b"0"], None
    for option, value in option_pairs(argv[2:], b"MATCH", b"COUNT", b"TYPE", b"SLOT"):
        if option == b"COUNT":
            if (count := integer(value)) < 1:
                return SYNTAX
            scan += [option, b"%d" % min(count, _SCAN_COUNT_MAX)]
        elif option != b"SLOT":
            scan += [option, value]
        elif slot is None:
            slot = slot_in(value)
        else:
            return Error("ERR SLOT option can only be specified once")
    if b"scan" not in client.frontend.replica.machine_view.commands:
        return [b"0", []]

    def translate(reply: Reply) -> Reply:
        page: Any = reply
        if isinstance(reply, Encoded):
            reader = hiredis.Reader()
            reader.feed(reply.data)
            page = reader.gets()
        if not isinstance(page, list):
            return reply
        keys = [key for key in page[1] if slot is None or hash_slot(key) == slot]
        return [b"0" if page[0] == b"0" else b"0-{06S}-" + page[0], keys]

    return ForMachine(READ, scan, translate, client.frontend.replica.keys.cost_of(scan, client.db) or 0)


@command("readonly", 1, "loading stale fast", acl="connection")
def readonly(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    client.readonly = is_cluster(client.frontend)
    return no_cluster(client) or OK


@command("readwrite", 1, "loading stale fast", acl="connection")
def readwrite(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    client.readonly = False
    return no_cluster(client) or OK


@command("asking", 1, "fast", acl="connection")
def asking(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    """Accepted without effect. Slots never move one by one, so no client is ever told to ask."""
    return no_cluster(client) or OK


def no_cluster(client: ClientState) -> Error | None:
    return None if is_cluster(client.frontend) else NO_CLUSTER


command("cluster|countkeysinslot", 3, "stale")(count_keys_in_slot)
command("cluster|getkeysinslot", 4, "stale")(get_keys_in_slot)
command("cluster|slot-stats", -4, "stale")(slot_stats)
command.container("cluster", guard=no_cluster)
