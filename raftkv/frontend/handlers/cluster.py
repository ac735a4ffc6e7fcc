"""CLUSTER, READONLY, READWRITE and ASKING: what clients of Redis Cluster need.

With `client.routing = "redirect"`, clients see a shard for each group (`frontend/shards.py`). After a failover or a
move, they learn of the new owner by -MOVED (`frontend/access.py`), or ask for the slots again. A leader that has all of
a database executes commands on keys of different slots, and any member executes SELECT. A Redis Cluster refuses both.

After READONLY, a member that does not lead serves reads, too. They are as linearizable as everywhere.

With `client.routing = "forward"`, every member serves everything, and clients need to know no cluster. These commands
are then refused, as by a Redis without a cluster. Only those that help to plan a move work with several shards.
"""

from collections.abc import Callable, Iterator
from typing import Final

from raftkv.commands.command import Command
from raftkv.commands.failures import NO_LEADER
from raftkv.commands.keys import SLOTS, hash_slot
from raftkv.commands.replies import OK, Error, Reply, Verbatim, printable, wrong_arity
from raftkv.commands.slots import count_slots
from raftkv.frontend.cluster_view import NO_CLUSTER, PeerView, forty_digits, host_and_port, is_cluster, node_id
from raftkv.frontend.frontend import ClientState, Frontend
from raftkv.frontend.handlers.cluster_keys import count_keys_in_slot, get_keys_in_slot, slot_stats
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.shards import DATABASE, Shard, shards
from raftkv.frontend.specs import LocalSpecs

command: Final = LocalSpecs("cluster")


FOR_RESHARDING: Final = frozenset({"cluster|keyslot", "cluster|slot-stats"})
NOT_A_MASTER: Final = Error("ERR The specified node is not a master")
NO_MOVES: Final = Error("ERR slots cannot move here by this command: use raftkv move, or RAFT.GROUP MOVE")


def _when_led(client: ClientState, answer: Callable[[list[Shard]], Reply]) -> Reply | NoReply:
    """Answer when each slot has a leader: a client that asks during an election would take a quick answer for final.
    Wait as long as a command does. A group that is down must not keep clients from the others."""
    frontend = client.frontend
    groups, due_ms = frontend.replica.groups, frontend.now_ms() + frontend.settings.raft.no_leader_wait_ms

    def poll() -> Reply | NoReply:
        owners = groups.owner_of(DATABASE).groups
        leaderless = [number for number in owners if frontend.reachable_leader(number) is None]
        is_late = frontend.is_stopping or frontend.now_ms() >= due_ms
        if leaderless == owners:
            return NO_LEADER if is_late else NO_REPLY
        return answer(shards(frontend)) if is_late or all(map(groups.is_down, leaderless)) else NO_REPLY

    return client.answer_when(poll)


@command("cluster|slots", 2, "stale")
def slots(client: ClientState, argv: list[bytes]) -> Reply | NoReply:  # noqa: ARG001
    """Libraries refuse to work if a slot is missing. So a shard without a leader has any member in the first place."""

    def answer(known: list[Shard]) -> Reply:
        ranges = []
        for shard in known:
            nodes = [node for node in shard.nodes if node.is_connected] or shard.nodes[:1]
            owners: list[Reply] = [[*node.client_host_and_port, shard.name_of(node.id), {}] for node in nodes]
            ranges += [(first, last, owners) for first, last in shard.slots if owners]
        return [[first, last, *owners] for first, last, owners in sorted(ranges)]

    return _when_led(client, answer)


@command("cluster|shards", 2, "stale")
def shard_list(client: ClientState, argv: list[bytes]) -> Reply | NoReply:  # noqa: ARG001
    def described(shard: Shard) -> Reply:
        nodes = [_shard_node(client.frontend, shard, node) for node in shard.nodes]
        return {b"slots": [slot for ends in shard.slots for slot in ends], b"nodes": nodes}

    return _when_led(client, lambda known: list(map(described, known)))


def _shard_node(frontend: Frontend, shard: Shard, node: PeerView) -> Reply:
    host, port = node.client_host_and_port
    is_followed = node.id == frontend.replica.leader_id != frontend.settings.node.id
    return {
        b"id": shard.name_of(node.id),
        b"port": port,
        b"ip": host,
        b"endpoint": host,
        b"role": "master" if node.id == shard.leader_id else "replica",
        b"replication-offset": frontend.replica.status().commit_bound if is_followed else node.offset,
        b"health": "online" if node.is_connected else "fail",
    }


@command("cluster|nodes", 2, "stale")
def nodes_text(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    lines = (line for shard in shards(client.frontend) for line in _node_lines(client.frontend, shard))
    return Verbatim("".join(f"{line}\n" for line in lines).encode())


@command("cluster|replicas", 3, "admin stale")
@command("cluster|slaves", 3, "admin stale")
def replicas(client: ClientState, argv: list[bytes]) -> Reply:
    """The other members of a group, if `argv` names its leader."""
    name = printable(argv[2])
    for shard in shards(client.frontend):
        for node in shard.nodes:
            if shard.name_of(node.id) == name:
                _, *others = _node_lines(client.frontend, shard)
                return [line.encode() for line in others] if node.id == shard.leader_id else NOT_A_MASTER
    return Error(f"ERR Unknown node {name}")


def _node_lines(frontend: Frontend, shard: Shard) -> Iterator[str]:
    leader = "-" if shard.leader_id is None else shard.name_of(shard.leader_id)
    ranges = "".join(f" {first}" if first == last else f" {first}-{last}" for first, last in shard.slots)
    for node in shard.nodes:
        is_own = node.id == frontend.settings.node.id
        host, port = node.client_host_and_port
        _, peer_port = host_and_port(frontend.settings.peer.address if is_own else node.peer_address)
        role, master, slots = ("master", "-", ranges) if node.id == shard.leader_id else ("slave", leader, "")
        flags = f"myself,{role}" if is_own else role if node.is_connected else f"{role},fail"
        link = "connected" if node.is_connected else "disconnected"
        yield f"{shard.name_of(node.id)} {host}:{port}@{peer_port} {flags} {master} 0 0 {shard.epoch} {link}{slots}"


@command("cluster|info", 2, "stale")
def info(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    """Messages between members are not counted, so these fields are left out."""
    known = shards(client.frontend)
    serving = [shard for shard in known if shard.slots and shard.leader_id is not None]
    covered = sum(count_slots(shard.slots) for shard in serving)
    fields = {
        "cluster_state": "ok" if covered == SLOTS else "fail",
        "cluster_slots_assigned": covered,
        "cluster_slots_ok": covered,
        "cluster_slots_pfail": 0,
        "cluster_slots_fail": 0,
        "cluster_known_nodes": sum(shard.size for shard in known),
        "cluster_size": len(serving),
        "cluster_current_epoch": max(shard.epoch for shard in known),
        "cluster_my_epoch": next(shard.epoch for shard in known if shard.cluster_id == client.frontend.cluster_id),
    }
    return Verbatim("".join(f"{name}:{value}\r\n" for name, value in fields.items()).encode())


@command("cluster|count-failure-reports", 3, "admin stale")
def count_failure_reports(client: ClientState, argv: list[bytes]) -> Reply:
    """Members do not report failures to each other."""
    name = printable(argv[2])
    is_known = any(shard.name_of(node.id) == name for shard in shards(client.frontend) for node in shard.nodes)
    return 0 if is_known else Error(f"ERR Unknown node {name}")


@command("cluster|links", 2, "stale")
def links(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    """Two members share one connection, which is listed for both directions. Its age and buffers are not reported."""
    frontend = client.frontend
    unreported: dict[bytes, Reply] = {
        b"create-time": 0,
        b"events": b"r",
        b"send-buffer-allocated": 0,
        b"send-buffer-used": 0,
    }
    return [
        {b"direction": direction, b"node": shard.name_of(node.id), **unreported}
        for shard in shards(frontend)
        for node in shard.nodes
        if node.is_connected and node.id != frontend.settings.node.id
        for direction in (b"to", b"from")
    ]


@command("cluster|myid", 2, "stale")
def my_id(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return node_id(client.frontend.cluster_id, client.frontend.settings.node.id)


@command("cluster|myshardid", 2, "stale")
def my_shard_id(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return forty_digits(f"{client.frontend.cluster_id} shard").encode()


@command("cluster|keyslot", 3, "stale")
def key_slot(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return hash_slot(argv[2])


@command("cluster|addslots", -3, "admin stale no_async_loading")
@command("cluster|addslotsrange", -4, "admin stale no_async_loading")
@command("cluster|bumpepoch", 2, "admin stale no_async_loading")
@command("cluster|delslots", -3, "admin stale no_async_loading")
@command("cluster|delslotsrange", -4, "admin stale no_async_loading")
@command("cluster|failover", -2, "admin stale no_async_loading")
@command("cluster|flushslots", 2, "admin stale no_async_loading")
@command("cluster|forget", 3, "admin stale no_async_loading")
@command("cluster|meet", -4, "admin stale no_async_loading")
@command("cluster|replicate", 3, "admin stale no_async_loading")
@command("cluster|reset", -2, "admin stale no_async_loading")
@command("cluster|saveconfig", 2, "admin stale no_async_loading")
@command("cluster|set-config-epoch", 3, "admin stale no_async_loading")
@command("cluster|setslot", -4, "admin stale no_async_loading")
def refused(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    arg = printable(argv[1]).upper()
    return Error(f"ERR CLUSTER {arg} is not possible here: Raft elects the masters, and raftkv move assigns slots")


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
    """Accepted without effect. The keys of a slot change their owner all at once, so no client is ever told to ask."""
    return no_cluster(client) or OK


def no_cluster(client: ClientState) -> Error | None:
    return None if is_cluster(client.frontend) else NO_CLUSTER


def _refusal(client: ClientState, subcommand: Command) -> Error | None:
    if subcommand.name in FOR_RESHARDING and client.frontend.replica.groups.are_several:
        return None
    return no_cluster(client)


command("cluster|countkeysinslot", 3, "stale")(count_keys_in_slot)
command("cluster|getkeysinslot", 4, "stale")(get_keys_in_slot)
command("cluster|slot-stats", -4, "stale")(slot_stats)
command.container("cluster", guard=_refusal)
