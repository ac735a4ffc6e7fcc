"""Joining an existing cluster (`cluster.join`, RAFT.CLUSTER JOIN), through either port of any of its members.

1. Before it serves, the new member asks which cluster this is, and how it began (`ask_to_join`). Then it can take the
   log from its first entry on, or a snapshot.
2. Once it serves, it asks to be added (`ask_to_be_added`). The leader connects to its peer address, sends it the data,
   and makes it a voter when it has caught up.

A member that restarts does neither: its own data says where it belongs.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from typing import Any

import trio

from raftkv.client.client import Client, connect
from raftkv.datadir.origin import ClusterOrigin
from raftkv.errors import CommandError, ConfigError, NotDone, Unavailable, YourFault
from raftkv.net.dialling import time_limit
from raftkv.runtime.certificates import context_for_asking
from raftkv.runtime.peers.commands import PeerClient, connect_to_peer, is_peer_port
from raftkv.settings import Settings
from raftkv.wire.arguments import Argument

PATIENCE_S = 30
"""How long a member with `cluster.join` looks for a member that answers."""

RETRY_S = 0.5
ANSWER_S_MAX = 5


def peer_address(settings: Settings) -> str:
    """Return the address at which the other members reach this one. `cluster.members` may have an older one: it says
    how the cluster began."""
    return settings.peer.advertise or settings.cluster.members.get(settings.node.id) or settings.peer.address


def addresses_in(text: str) -> list[str]:
    """The addresses in the value of `cluster.join`."""
    return [address.strip() for address in text.split(",") if address.strip()]


@contextmanager
def blamed_on_settings(settings: Settings) -> Iterator[None]:
    """Turn failures to join into errors about `cluster.join`, which names the members to ask.

    Raises ConfigError if they refuse this member, and Unavailable if they do not answer: they may just be late.
    """
    try:
        yield
    except (CommandError, NotDone) as error:
        is_refusal = isinstance(error, YourFault) or isinstance(error.__cause__, YourFault)
        wrong = ConfigError if is_refusal else Unavailable
        raise wrong("cluster", "join", settings.cluster.join, str(error)) from error


async def ask_to_join(settings: Settings, addresses: Sequence[str], patience_s: float, log: Any) -> ClusterOrigin:
    """Ask the addresses in turn how their cluster began. Raises NotDone if none gives a good answer in `patience_s`."""
    last: Exception | None = None
    refusal: YourFault | None = None
    """Says more than the silence of another member, which may have come later."""

    with suppress(trio.TooSlowError), time_limit(patience_s, "no answer"):
        while True:
            for address in addresses:
                try:
                    began = await cluster_at(settings, address, log)
                except Exception as error:  # another server may say anything: that must not end this member
                    if str(error) != str(last):
                        log.warning("joining_delayed", by=address, reason=str(error))
                    last = error
                    refusal = error if isinstance(error, YourFault) else refusal
                else:
                    log.info("joining", cluster_id=began.cluster_id, by=address)
                    return began
            await trio.sleep(RETRY_S)
    reason = refusal or last
    raise NotDone(f"none of these members lets this one join: {reason or _no_answer(addresses)}") from reason


def _no_answer(addresses: Sequence[str]) -> NotDone:
    return NotDone(f"no answer from {' or '.join(addresses)}. Name a member that runs")


async def cluster_at(settings: Settings, address: str, log: Any) -> ClusterOrigin:
    """The cluster of the member at `address`, for this member to join without data.

    Raises RaftkvError. Among these is YourFault if this member's number has a vote in that cluster, or is in use there.
    """
    fields = await status_of(settings, address, log)
    _check_nobody_else_is(settings.node.id, fields)
    own_id, cluster_id = settings.node.id, fields[b"cluster_id"].decode()
    if own_id in fields[b"voters"]:
        # Either this member has lost its data: then it has forgotten whom it voted for, and which entries it has
        # confirmed. Or another member has the same number: then this one would take its place.
        raise YourFault(
            f"member {own_id} already votes in cluster {cluster_id}, but this member has no data. If it is a new"
            " member, give it a number that was never used there (node.id). If it is the same member and has lost its"
            " data, start it with cluster.rebuild"
        )
    return origin_in(fields, own_id)


def origin_in(status: dict[bytes, Any], own_id: int) -> ClusterOrigin:
    """How the cluster with this RAFT.STATUS began, for a member that joins it."""
    founders = {int(member_id): peer.decode() for member_id, peer in status[b"founders"].items()}
    return ClusterOrigin(status[b"cluster_id"].decode(), founders, began_empty=own_id)


def _check_nobody_else_is(own_id: int, fields: dict[bytes, Any], own_address: str = "") -> None:
    """Raise CommandError if another process is connected to the cluster as this member.

    fields: RAFT.STATUS of a member of the cluster.
    own_address: where clients reach this member. Empty: it has not connected to the cluster yet."""
    for peer in fields[b"peers"]:
        address = (peer[b"client_address"] or b"").decode()
        if peer[b"id"] == own_id and peer[b"connected"] and address != own_address:
            raise CommandError(
                f"ERR another process runs as member {own_id}, at {address}. Give this member a number that was never"
                " used in the cluster (node.id), and an empty data directory"
            )


@asynccontextmanager
async def connected(settings: Settings, address: str, log: Any) -> AsyncIterator[Client | PeerClient]:
    """Log in to another member, at its peer port or its client port. Raises RaftkvError."""
    if await is_peer_port(address):
        async with connect_to_peer(settings, address, log) as peer:
            yield peer
    else:
        password, user = settings.client.requirepass or None, settings.client.user
        async with connect([address], password=password, user=user, tls=context_for_asking(settings)) as client:
            yield client


async def status_of(settings: Settings, address: str, log: Any) -> dict[bytes, Any]:
    """RAFT.STATUS of the cluster at `address`. Raises RaftkvError."""
    try:
        with time_limit(ANSWER_S_MAX, "no answer"):
            async with connected(settings, address, log) as client:
                fields: dict[bytes, Any] = await client.call("RAFT.STATUS")
    except trio.TooSlowError as error:
        raise _no_answer([address]) from error
    if not fields[b"cluster_id"]:
        raise NotDone(f"the member at {address} has no cluster: it waits for RAFT.CLUSTER INIT or RAFT.CLUSTER JOIN")
    return fields


async def cluster_id_at(settings: Settings, address: str, log: Any) -> str:
    """Raises RaftkvError."""
    return str((await status_of(settings, address, log))[b"cluster_id"].decode())


async def check_same_cluster(settings: Settings, addresses: Sequence[str], cluster_id: str, log: Any) -> None:
    """Raise CommandError if a member at `addresses` belongs to another cluster than `cluster_id`. Members that do not
    answer do not count: this member may be the first one that starts."""
    for address in addresses:
        other_id = cluster_id
        with suppress(Exception):  # another server may say anything
            other_id = await cluster_id_at(settings, address, log)
        if other_id != cluster_id:
            raise CommandError(
                f"ERR the member at {address} belongs to another cluster. This one has begun a cluster of its own,"
                " probably because it was started without cluster.join before. To go on alone, leave out cluster.join."
                f" To join, give up the data of this member: empty {settings.node.data_dir}"
            )


async def ask_to_be_added(
    settings: Settings, addresses: Sequence[str], cluster_id: str, machine: str, log: Any
) -> None:
    """Return when this member belongs to its cluster. Raises CommandError if the cluster refuses it, or has another
    state machine than `machine`."""
    command: list[Argument] = ["RAFT.NODE", "ADD", settings.node.id, peer_address(settings)]
    if settings.cluster.learner:
        command.append("LEARNER")
    await _ask(settings, addresses, command, log, partial(_check_cluster, cluster_id, machine))
    log.info("joined", as_learner=settings.cluster.learner)


async def ask_to_be_demoted(settings: Settings, addresses: Sequence[str], log: Any) -> None:
    """Return when this member has no vote any more. Raises CommandError if the cluster refuses, because this is the
    only voter."""
    await _ask(settings, addresses, ["RAFT.NODE", "DEMOTE", settings.node.id], log)


async def _ask(
    settings: Settings,
    addresses: Sequence[str],
    command: Sequence[Argument],
    log: Any,
    check: Callable[[dict[bytes, Any]], None] = lambda _: None,
) -> None:
    """Send a command to one member after the other, until one has done it. To repeat it is harmless. Before the
    command, `check` gets the member's RAFT.STATUS.

    Two members may have got the same number by mistake. If the second one took the place of the first, it would vote
    without the entries that the first has acknowledged. So it must find out: before the command, and, if both began at
    the same moment, after it."""
    own_id, own_address, last = settings.node.id, settings.client.address, ""
    while True:
        for address in addresses:
            try:
                async with connected(settings, address, log) as client:
                    status = await client.call("RAFT.STATUS")
                    _check_nobody_else_is(own_id, status, own_address)
                    check(status)
                    await client.call(*command)
                    _check_nobody_else_is(own_id, await client.call("RAFT.STATUS"), own_address)
            except Exception as error:
                if isinstance(error, CommandError) and error.code == "ERR":
                    raise
                if str(error) != last:
                    log.warning("joining_delayed", by=address, reason=str(error))
                last = str(error)
            else:
                return
        await trio.sleep(RETRY_S)


def _check_cluster(cluster_id: str, machine: str, status: dict[bytes, Any]) -> None:
    """Raises NotDone for a member of another cluster. This may be a member that has lost its data, and must not stop
    others. Also raises as `check_machine`."""
    if status[b"cluster_id"].decode() != cluster_id:
        raise NotDone("it belongs to another cluster, or to none")
    check_machine(machine, status)


def check_machine(machine: str, status: dict[bytes, Any]) -> None:
    """Raises CommandError if the cluster has another machine. A member with this one would execute nothing of the log,
    and could still lead."""
    other = status[b"machine"].decode()
    if other != machine:
        raise CommandError(
            f"ERR the cluster has the state machine {other!r}, and this member has {machine!r}: set machine.class as on"
            " the other members, and begin with an empty data directory"
        )
