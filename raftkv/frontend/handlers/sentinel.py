"""SENTINEL: the cluster as clients of Redis Sentinel expect it. Every member is a sentinel, on its client port.

There is one master, the leader, with the name `cluster.sentinel_name`. The other members are its replicas. Raft does
what Sentinel does by itself (watching, voting, failover), so the subcommands that control this are refused. A question
for the master waits for a leader as long as a command does (`when_led`). Then the answer is that there is none, and the
client asks the next sentinel.
"""

from typing import Final

from raftkv.addresses import join_address
from raftkv.commands.replies import Error, NullArray, Reply, Simple, printable
from raftkv.frontend.cluster_view import PeerView, host_and_port, known_peers, node_id, own_view, peers, when_led
from raftkv.frontend.frontend import ClientState, Frontend
from raftkv.frontend.no_reply import NoReply
from raftkv.frontend.parts.pubsub.leader_watch import DOWN_AFTER_MS
from raftkv.frontend.specs import LocalSpecs
from raftkv.redis.handlers.arguments import integer

command: Final = LocalSpecs("sentinel")


NO_SUCH_MASTER: Final = Error("ERR No such master with that name")
Fields = dict[str, object]


@command("sentinel|get-master-addr-by-name", 3, "admin")
@command("sentinel|get-primary-addr-by-name", 3, "admin")
def get_master_address(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    if not _is_name(client, argv[2]):
        return NullArray()

    def answer(leader_id: int) -> Reply:
        host, port = host_and_port(client.frontend.client_address_of(leader_id))
        return [host, str(port)]

    return when_led(client, answer, otherwise=NullArray())


@command("sentinel|masters", 2, "admin")
@command("sentinel|primaries", 2, "admin")
def masters(client: ClientState, argv: list[bytes]) -> Reply | NoReply:  # noqa: ARG001
    return when_led(client, lambda leader_id: [_texts(_master(client.frontend, leader_id))], otherwise=[])


@command("sentinel|master", 3, "admin")
@command("sentinel|primary", 3, "admin")
def master(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    if not _is_name(client, argv[2]):
        return NO_SUCH_MASTER
    return when_led(client, lambda leader_id: _texts(_master(client.frontend, leader_id)))


def _master(frontend: Frontend, leader_id: int) -> Fields:
    settings = frontend.settings
    silence_ms = next((peer.silence_ms for peer in peers(frontend) if peer.id == leader_id), 0)
    others = len(frontend.replica.status().peers)
    return {
        **_instance(frontend, settings.cluster.sentinel_name, leader_id, "master", silence_ms),
        **_role(frontend, "master", silence_ms),
        "config-epoch": frontend.replica.status().term,
        "num-slaves": others,
        "num-other-sentinels": others,
        "quorum": frontend.replica.status().quorum,
        "failover-timeout": settings.raft.election_timeout_ms_max,
        "parallel-syncs": others,
    }


@command("sentinel|replicas", 3, "admin")
@command("sentinel|slaves", 3, "admin")
def replicas(client: ClientState, argv: list[bytes]) -> Reply:
    if not _is_name(client, argv[2]):
        return NO_SUCH_MASTER
    frontend = client.frontend
    members = [own_view(frontend), *known_peers(frontend)]
    return [_texts(_replica(frontend, member)) for member in members if member.id != frontend.reachable_leader()]


def _replica(frontend: Frontend, member: PeerView) -> Fields:
    leader_id = frontend.reachable_leader()
    host, port = member.client_host_and_port
    master_host, master_port = host_and_port(None if leader_id is None else frontend.client_address_of(leader_id))
    return {
        **_instance(frontend, join_address(host, port), member.id, "slave", member.silence_ms),
        **_role(frontend, "slave", member.silence_ms),
        "master-link-down-time": 0,
        "master-link-status": "err" if leader_id is None else "ok",
        "master-host": master_host,
        "master-port": master_port,
        "slave-priority": 100,
        "slave-repl-offset": member.offset,
        "replica-announced": 1,
    }


@command("sentinel|sentinels", 3, "admin")
def sentinels(client: ClientState, argv: list[bytes]) -> Reply:
    if not _is_name(client, argv[2]):
        return NO_SUCH_MASTER
    return [_texts(_sentinel(client.frontend, peer)) for peer in known_peers(client.frontend)]


def _sentinel(frontend: Frontend, peer: PeerView) -> Fields:
    return {
        **_instance(frontend, node_id(frontend.cluster_id, peer.id), peer.id, "sentinel", peer.silence_ms),
        "last-hello-message": peer.silence_ms or 0,
        "voted-leader": "?",
        "voted-leader-epoch": 0,
    }


def _instance(frontend: Frontend, name: str, member: int, kind: str, silence_ms: int | None) -> Fields:
    """Describe a member in Sentinel's fields.

    silence_ms: the time since this member has heard the other one. None: it is not connected. Members send something
    all the time, so any message counts as the answer to a ping.
    """
    host, port = host_and_port(frontend.client_address_of(member))
    flags = f"s_down,{kind}" if frontend.publishing.leader_watch.is_down(member) else kind
    return {
        "name": name,
        "ip": host,
        "port": port,
        "runid": node_id(frontend.cluster_id, member),
        "flags": flags if silence_ms is not None else f"{flags},disconnected",
        "link-pending-commands": 0,
        "link-refcount": 1,
        "last-ping-sent": 0,
        "last-ok-ping-reply": silence_ms or 0,
        "last-ping-reply": silence_ms or 0,
        "down-after-milliseconds": DOWN_AFTER_MS,
    }


def _role(frontend: Frontend, role: str, silence_ms: int | None) -> Fields:
    return {
        "info-refresh": silence_ms or 0,
        "role-reported": role,
        "role-reported-time": frontend.now_ms() - frontend.publishing.leader_watch.since_ms,
    }


def _texts(fields: Fields) -> Reply:
    """Sentinel sends numbers as texts."""
    return {name.encode(): str(value) for name, value in fields.items()}


def _is_name(client: ClientState, name: bytes) -> bool:
    return name == client.frontend.settings.cluster.sentinel_name.encode()


@command("sentinel|ckquorum", 3, "admin")
def check_quorum(client: ClientState, argv: list[bytes]) -> Reply:
    if not _is_name(client, argv[2]):
        return NO_SUCH_MASTER
    is_down = client.frontend.publishing.leader_watch.is_down
    usable = 1 + sum(not is_down(peer.id) for peer in peers(client.frontend))
    if usable >= client.frontend.replica.status().quorum:
        return Simple(f"OK {usable} usable Sentinels. Quorum and failover authorization can be reached")
    return Error(
        f"NOQUORUM {usable} usable Sentinels. Not enough available Sentinels to reach the majority"
        " and authorize a failover"
    )


@command("sentinel|myid", 2, "admin")
def my_id(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return node_id(client.frontend.cluster_id, client.frontend.settings.node.id)


@command("sentinel|is-master-down-by-addr", 6, "admin")
@command("sentinel|is-primary-down-by-addr", 6, "admin")
def is_master_down(client: ClientState, argv: list[bytes]) -> Reply:
    """Whether the last known leader has this address and cannot be reached. No election depends on this answer."""
    port, _epoch = integer(argv[3]), integer(argv[4])
    frontend = client.frontend
    is_last_known = (printable(argv[2]), port) == host_and_port(frontend.publishing.leader_watch.address)
    return [int(is_last_known and frontend.reachable_leader() is None), "*", 0]


@command("sentinel|config", -3, "admin")
@command("sentinel|debug", -2, "admin")
@command("sentinel|failover", 3, "admin")
@command("sentinel|flushconfig", 2, "admin")
@command("sentinel|info-cache", -3, "admin")
@command("sentinel|monitor", 6, "admin")
@command("sentinel|pending-scripts", 2, "admin")
@command("sentinel|remove", 3, "admin")
@command("sentinel|reset", 3, "admin")
@command("sentinel|set", -5, "admin")
@command("sentinel|simulate-failure", -3, "admin")
def refused(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    arg = printable(argv[1]).upper()
    return Error(f"ERR SENTINEL {arg} is not possible here: Raft watches the members, and elects the leader")


command.container("sentinel", flags="admin")
