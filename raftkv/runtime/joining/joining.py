"""Joining an existing cluster (`cluster.join`, RAFT.CLUSTER JOIN), through either port of any of its members.

1. Before it serves, the new member asks which cluster this is, and how it began (`ask_to_join`). Then it can take the
   log from its first entry on, or a snapshot.
2. Once it serves, it asks to be added (`ask_to_be_added`). The leader connects to its peer address, sends it the data,
   and makes it a voter when it has caught up.

A member that restarts does neither: its own data says where it belongs. So only step 1 compares `cluster.name`
(`checking_name`).

With several groups, the member joins its own group in this way. Any member tells where that is (`own_group_at`). If the
list of groups lacks it, the member begins it (`group_begun_at`).
"""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from typing import Any, NamedTuple

import trio

from raftkv.addresses import FIRST_GROUP, WILDCARD_HOSTS, host_of, is_on_this_machine, split_address
from raftkv.client.client import Client, connect
from raftkv.client.identity import require_same_cluster
from raftkv.client.protocol import NotSent
from raftkv.client.status import ListedGroup, MemberStatus, read_group_list, read_status
from raftkv.datadir import origin
from raftkv.datadir.origin import ClusterOrigin
from raftkv.errors import CommandError, ConfigError, InvalidRequest, NotDone, RaftkvError, Unavailable
from raftkv.net.dialling import pinned, time_limit
from raftkv.runtime import clock
from raftkv.runtime.joining.advertising import advertised_address
from raftkv.runtime.joining.join_addresses import (
    JoinAddress,
    Resolved,
    ask_concurrently,
    first_answer,
    keep_trying,
    several_ips,
)
from raftkv.runtime.peers.commands import PeerClient, connect_to_peer, is_peer_port
from raftkv.runtime.security.certificates import context_for_asking
from raftkv.settings import DEFAULTS, Settings
from raftkv.storage.files import Files
from raftkv.wire.arguments import Argument

PATIENCE_S = 30
"""How long a member with `cluster.join` looks for a member that answers."""

RETRY_S = 0.5
POLL_S = 0.05
ANSWER_S_MAX = 5


class JoinRefusal(CommandError):
    """This member does not fit into the cluster. To ask again, or to ask another member, would not help."""


class NoSuchGroup(NotDone):
    """The asked member does not know the group of this one."""


class OtherName(NotDone):
    """The asked member has another `cluster.name`. Other addresses may lead to the right cluster."""


class Learned(NamedTuple):
    """An address that is not in `cluster.join`, with the status that has named it (`client/identity.py`)."""

    address: str
    named_by: MemberStatus

    def __str__(self) -> str:
        return self.address


def peer_address(settings: Settings) -> str:
    """Return the address at which the other members reach this one. `cluster.members` may have an older one: it says
    how the cluster began."""
    return settings.peer.advertise or settings.cluster.members.get(settings.node.id) or settings.peer.address


def check_own_address(settings: Settings, addresses: Sequence[str]) -> None:
    """Raise ConfigError if this member would enter a membership under a wildcard, unless it joins only `addresses` on
    this machine. Other machines would dial themselves, and would take all such members for the same one."""
    own = peer_address(settings)
    stays_here = bool(addresses) and all(is_on_this_machine(host_of(each)) for each in addresses)
    if host_of(own) in WILDCARD_HOSTS and not stays_here:
        reason = f"other machines cannot dial {own}. Set peer.advertise to an address of this member alone"
        raise ConfigError("peer", "advertise", settings.peer.advertise, reason)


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
        is_refusal = isinstance(error, InvalidRequest) or isinstance(error.__cause__, InvalidRequest)
        wrong = ConfigError if is_refusal else Unavailable
        raise wrong("cluster", "join", settings.cluster.join, str(error)) from error


async def ask_to_join(
    settings: Settings, addresses: Sequence[str], patience_s: float, log: Any, known_id: str = ""
) -> ClusterOrigin:
    """Ask the addresses in turn how their cluster began. Raises JoinRefusal, and NotDone if none gives a good answer in
    `patience_s`. `check_name` explains `known_id`."""
    check_own_address(settings, addresses)
    last: Exception | None = None
    refusal: InvalidRequest | OtherName | None = None
    """Says more than the silence of another member, which may have come later."""

    async def attempt(address: JoinAddress) -> ClusterOrigin:
        async with checking_name(settings, address, log, known_id):
            began = await cluster_at(settings, address, log, known_id)
        if began.began_empty:
            log.info("joining", cluster_id=began.cluster_id, by=str(address))
        return began

    def on_failure(address: JoinAddress, error: Exception, is_news: bool) -> None:
        nonlocal last, refusal
        if isinstance(error, JoinRefusal):
            raise error
        if is_news:
            log.warning("joining_delayed", by=str(address), reason=str(error))
        is_unused_ip = isinstance(address, Resolved) and isinstance(error, NotSent)  # such as ::1 of localhost
        last = last if is_unused_ip else error
        refusal = error if isinstance(error, InvalidRequest | OtherName) else refusal

    with suppress(trio.TooSlowError), time_limit(patience_s, "no answer"):
        return await keep_trying(addresses, RETRY_S, partial(status_of, settings, log=log), attempt, on_failure)
    reason = refusal or last
    raise NotDone(f"none of these members lets this one join: {reason or _no_answer(addresses)}") from reason


def _no_answer(addresses: Sequence[str]) -> NotDone:
    return NotDone(f"no answer from {' or '.join(addresses)}. Name a member that runs")


@asynccontextmanager
async def checking_name(settings: Settings, address: JoinAddress, log: Any, known_id: str = "") -> AsyncIterator[None]:
    """Surround an attempt to join through the member at `address`. Raises as `status_of` and `check_name`. Warns if the
    attempt succeeds although only this member has a name."""
    own = settings.cluster.name
    if own == DEFAULTS.cluster.name:
        yield
        return
    status = await status_of(settings, address, log)
    check_name(settings, status, known_id)
    yield
    if status.cluster_name == DEFAULTS.cluster.name and not status.belongs_to(known_id):
        log.warning(
            "cluster_name_unconfirmed",
            by=str(address),
            cluster_id=status.cluster_id,
            reason=f"this member has the cluster.name {own!r}, and joins through a member that has the default name",
            to_do="if it is the wrong cluster, run raftkv member remove there, and empty the data directory",
        )


def check_name(settings: Settings, status: MemberStatus, known_id: str = "") -> None:
    """Raise OtherName if this member and the one with this status have different names, and neither is the default.

    known_id: the cluster whose data this member has, or had before its rebuild. There, any name passes."""
    own, other = settings.cluster.name, status.cluster_name
    if other != own and DEFAULTS.cluster.name not in (own, other) and not status.belongs_to(known_id):
        raise OtherName(
            f"member {status.id} has the cluster.name {other!r}, and this member has {own!r}, so it has not joined."
            " Correct the address, or cluster.name"
        )


async def cluster_at(settings: Settings, address: JoinAddress, log: Any, known_id: str = "") -> ClusterOrigin:
    """The cluster of the member at `address`, for this member to join without data. With several groups:
    its group in this cluster.

    Raises RaftkvError. Among these is InvalidRequest if this member's number has a vote in that cluster, or is in use
    there.
    """
    if (begun := await group_begun_at(settings, address, log)) is not None:
        return begun
    _, status = await own_group_at(settings, address, log)
    check_name(settings, status, known_id)
    _check_nobody_else_is(settings.node.id, status)
    own_id, cluster_id = settings.node.id, status.cluster_id
    if own_id in status.voters:
        # Either this member has lost its data: then it has forgotten whom it voted for, and which entries it has
        # confirmed. Or another member has the same number: then this one would take its place.
        raise InvalidRequest(
            f"member {own_id} already votes in cluster {cluster_id}, but this member has no data. If it is a new"
            " member, give it a number that was never used there (node.id). If it is the same member and has lost its"
            " data, start it with cluster.rebuild"
        )
    return origin_in(status, own_id)


def origin_in(status: MemberStatus, own_id: int) -> ClusterOrigin:
    """How the cluster with this RAFT.STATUS began, for a member that joins it. Raises NotDone."""
    first_id = "" if status.group == FIRST_GROUP else _id_of_group(status, FIRST_GROUP)
    return ClusterOrigin(
        status.cluster_id, status.founders, began_empty=own_id, group=status.group, first_cluster_id=first_id
    )


def _check_nobody_else_is(own_id: int, status: MemberStatus, own_addresses: Sequence[str] = ()) -> None:
    """Raise CommandError if another process is connected to the cluster as this member.

    status: RAFT.STATUS of a member of the cluster.
    own_addresses: what this member may advertise to clients. Empty: it has not connected to the cluster yet."""
    for peer in status.peers:
        address = peer.client_address or ""
        if peer.id == own_id and peer.connected and not peer.abandoned and address not in own_addresses:
            raise CommandError(
                f"ERR another process runs as member {own_id}, at {address}. Give this member a number that was never"
                " used in the cluster (node.id), and an empty data directory"
            )


@asynccontextmanager
async def connected(settings: Settings, address: JoinAddress | Learned, log: Any) -> AsyncIterator[Client | PeerClient]:
    """Log in to another member, at its peer port or its client port. Raises RaftkvError."""
    if isinstance(address, Learned):
        async with connected(settings, address.address, log) as member:
            require_same_cluster(address.address, address.named_by, await member.call("RAFT.STATUS"))
            yield member
    elif isinstance(address, Resolved):
        with pinned(split_address(address.given)[0], address.ip):
            async with connected(settings, address.given, log) as member:
                yield member
    elif await is_peer_port(address):
        async with connect_to_peer(settings, address, log) as peer:
            yield peer
    else:
        password, user = settings.client.requirepass or None, settings.client.user
        try:
            async with connect([address], password=password, user=user, tls=context_for_asking(settings)) as client:
                yield client
        except CommandError as error:
            if error.code != "NOAUTH":
                raise
            raise CommandError(
                "NOAUTH the cluster has a password. Give it to this member: RAFTKV_CLIENT_REQUIREPASS"
            ) from error


async def status_of(settings: Settings, address: JoinAddress | Learned, log: Any) -> MemberStatus:
    """RAFT.STATUS of the cluster at `address`. Raises RaftkvError."""
    try:
        with time_limit(ANSWER_S_MAX, "no answer"):
            async with connected(settings, address, log) as client:
                status = read_status(await client.call("RAFT.STATUS"))
    except trio.TooSlowError as error:
        raise _no_answer([str(address)]) from error
    if not status.cluster_id:
        raise NotDone(f"the member at {address} has no cluster: it waits for RAFT.CLUSTER INIT or RAFT.CLUSTER JOIN")
    return status


async def cluster_id_at(settings: Settings, address: JoinAddress, log: Any) -> str:
    """The id of this member's group in the cluster at `address`. Raises RaftkvError."""
    return _id_of_group(await status_of(settings, address, log), settings.cluster.group)


async def check_no_cluster(settings: Settings, addresses: Sequence[str], log: Any) -> None:
    """Raise NotDone if a member at `addresses` has a cluster. Members that do not answer do not count."""
    ips = [ip for address in addresses for ip in await several_ips(address)]
    answers, _ = await ask_concurrently([*addresses, *ips], partial(status_of, settings, log=log))
    for address, status in answers.items():
        raise NotDone(f"the member at {address} belongs to cluster {status.cluster_id}, so no other one was begun")


async def check_same_cluster(settings: Settings, addresses: Sequence[str], cluster_id: str, log: Any) -> None:
    """Raise CommandError if a member at `addresses` belongs to another cluster than `cluster_id`. Members that do not
    answer do not count: this member may be the first one that starts."""

    async def in_other_cluster(address: JoinAddress) -> JoinAddress:
        if await cluster_id_at(settings, address, log) == cluster_id:
            raise NotDone("it belongs to this cluster")
        return address

    try:
        address = await first_answer(addresses, in_other_cluster)
    except Exception:
        return
    raise CommandError(
        f"ERR the member at {address} belongs to another cluster. This one has begun a cluster of its own,"
        " probably because it was started without cluster.join before. To go on alone, leave out cluster.join."
        f" To join, give up the data of this member: empty {settings.node.data_dir}"
    )


async def ask_to_be_added(
    settings: Settings,
    addresses: Sequence[str],
    cluster_id: str,
    machine: str,
    log: Any,
    may_get_vote: Callable[[], bool] = lambda: True,
) -> None:
    """Return when this member belongs to its cluster. Raises CommandError if the cluster refuses it, or has another
    state machine than `machine`. The member stays a learner until `may_get_vote`, for which it needs the log."""
    command: list[Argument] = ["RAFT.NODE", "ADD", settings.node.id, peer_address(settings)]
    check = partial(_check_cluster, cluster_id, machine)
    if settings.cluster.learner or not may_get_vote():
        await _ask(settings, addresses, [*command, "LEARNER"], log, check)
    if not settings.cluster.learner:
        while not may_get_vote():  # noqa: ASYNC110 (no event says so)
            await trio.sleep(POLL_S)
        await _ask(settings, addresses, command, log, check)
    log.info("joined", as_learner=settings.cluster.learner)


async def ask_to_be_demoted(settings: Settings, addresses: Sequence[str], log: Any, known_id: str = "") -> None:
    """Return when this member has no vote any more. Raises CommandError if the cluster refuses, because this is the
    only voter. A cluster with another name (`check_name`) is not asked, because it may have a member of this number."""
    check = partial(check_name, settings, known_id=known_id)
    await _ask(settings, addresses, ["RAFT.NODE", "DEMOTE", settings.node.id], log, check)


async def _ask(
    settings: Settings,
    addresses: Sequence[str],
    command: Sequence[Argument],
    log: Any,
    check: Callable[[MemberStatus], None] = lambda _: None,
) -> None:
    """Send a command to one member after the other, until one has done it. To repeat it is harmless. Before the
    command, `check` gets the member's RAFT.STATUS.

    Two members may have got the same number by mistake. If the second one took the place of the first, it would vote
    without the entries that the first has acknowledged. So it must find out: before the command, and, if both began at
    the same moment, after it."""
    own_id, own_peer_address = settings.node.id, peer_address(settings)
    own_addresses = [advertised_address(settings, own_peer_address, needs_password=each) for each in (True, False)]

    async def attempt(address: JoinAddress) -> None:
        member, status = await own_group_at(settings, address, log)
        async with connected(settings, member, log) as client:
            check(status)
            _check_nobody_else_is(own_id, status, own_addresses)
            if status.leader is None:  # such as this member, where the command would only wait for its timeout
                raise NotDone(f"member {status.id} knows no leader")
            await client.call(*command)
            _check_nobody_else_is(own_id, read_status(await client.call("RAFT.STATUS")), own_addresses)

    def on_failure(address: JoinAddress, error: Exception, is_news: bool) -> None:
        if isinstance(error, CommandError) and error.code == "ERR":
            raise error
        if is_news:
            log.warning("joining_delayed", by=str(address), reason=str(error))

    await keep_trying(addresses, RETRY_S, partial(status_of, settings, log=log), attempt, on_failure)


def _check_cluster(cluster_id: str, machine: str, status: MemberStatus) -> None:
    """Raise NotDone for a member of another cluster. This may be a member that has lost its data, and must not stop
    others. Also raises as `check_machine`."""
    if status.cluster_id != cluster_id:
        raise NotDone("it belongs to another cluster, or to none")
    check_machine(machine, status)


def check_machine(machine: str, status: MemberStatus) -> None:
    """Raise JoinRefusal if the cluster has another machine. A member with this one would execute nothing of the log,
    and could still lead."""
    other = status.machine
    if other != machine:
        raise JoinRefusal(
            f"ERR the cluster has the state machine {other!r}, and this member has {machine!r}: set machine.class as on"
            " the other members, and begin with an empty data directory"
        )


# ---- several groups


def _listed(status: MemberStatus, group: int) -> ListedGroup:
    """What the list of groups says about one. Raises NoSuchGroup, and NotDone if the member has no list yet."""
    if status.is_sharded and not status.groups:
        raise NotDone(f"group {status.group} has not heard of group 1 yet")
    if group not in status.groups:
        raise NoSuchGroup(f"the cluster has no group {group}")
    return status.groups[group]


def _id_of_group(status: MemberStatus, group: int) -> str:
    """Return the cluster id of `group`, as a member's status gives it. Raises as `_listed`."""
    return status.cluster_id if status.group == group else _listed(status, group).cluster_id


async def own_group_at(
    settings: Settings, address: JoinAddress, log: Any
) -> tuple[JoinAddress | Learned, MemberStatus]:
    """Return the address and the status of a member of this member's group. That is the one at `address`, or one that
    it lists. Raises RaftkvError, such as NoSuchGroup and JoinRefusal."""
    status, group, own_id = await status_of(settings, address, log), settings.cluster.group, settings.node.id
    _check_fits(settings, status.listed_groups or ())
    if status.group == group:
        return address, status
    listed = _listed(status, group)
    others = [member for member in listed.members if member.id != own_id]
    if not others:
        raise JoinRefusal(
            f"ERR member {own_id} is the only member of group {group}, so nobody can send it the data of this group."
            " Start it with its old data directory, or restore a backup"
        )
    for member in sorted(others, key=lambda each: (each.id != listed.leader, not each.connected)):
        with suppress(RaftkvError):
            learned = Learned(member.peer_address, status)
            found = await status_of(settings, learned, log)
            if found.group == group:
                return learned, found
    raise NotDone(f"no member of group {group} answers at the peer addresses that the cluster lists")


async def members_of_first_group(settings: Settings, first_id: str, log: Any) -> dict[int, str]:
    """Return the peer addresses of group 1, from a member in `cluster.join` that knows its leader. Empty: none does."""

    async def ask(address: JoinAddress) -> dict[int, str]:
        with time_limit(ANSWER_S_MAX, "no answer"):
            async with connected(settings, address, log) as client:
                first = read_group_list(await client.call("RAFT.GROUP", "LIST"))[0]
        if first.cluster_id != first_id or first.leader is None:
            raise NotDone("it knows no leader of group 1")
        return {member.id: member.peer_address for member in first.members}

    try:
        return await first_answer(addresses_in(settings.cluster.join), ask)
    except Exception:
        return {}


def _check_fits(settings: Settings, groups: Sequence[ListedGroup]) -> None:
    """Raise JoinRefusal if this member does not fit into a cluster with this list of groups."""
    own_id, databases = settings.node.id, set[int]()
    for listed in groups:
        databases.update(listed.databases, (spread.db for spread in listed.slots))
        if listed.number != settings.cluster.group and listed.has_member(own_id):
            raise JoinRefusal(
                f"ERR member {own_id} is in group {listed.number}, and a member's number is unique in the whole"
                " cluster. Give this member another number (node.id), or its own group (cluster.group)"
            )
    if groups and len(databases) != settings.redis.databases:
        raise JoinRefusal(
            f"ERR the cluster has {len(databases)} databases, and this member has {settings.redis.databases}: set"
            " redis.databases as on the other members"
        )


async def group_begun_at(settings: Settings, address: JoinAddress, log: Any) -> ClusterOrigin | None:
    """Begin this member's group in the cluster at `address`. None: the group is there, and the member has to join it.
    Raises RaftkvError and OSError."""
    group = settings.cluster.group
    if group == FIRST_GROUP:
        return None
    status, begun = await status_of(settings, address, log), origin.load(Files(), settings.node.data_dir)
    with suppress(NoSuchGroup):
        if _id_of_group(status, group) != (begun and begun.cluster_id):
            return None
    check_machine(settings.machine.class_, status)
    async with connected(settings, address, log) as client:
        _check_fits(settings, read_group_list(await client.call("RAFT.GROUP", "LIST")))
        return await _begin_group(settings, client, _id_of_group(status, FIRST_GROUP))


async def _begin_group(settings: Settings, client: Client | PeerClient, first_id: str) -> ClusterOrigin | None:
    """Ask group 1 to list a new group with this member. None: another member was first.

    The directory has the group's id before the question goes out, so the member asks the same again after a crash. A
    member that has lost its directory draws another id, which is refused. So a group never begins twice."""
    files, data_dir, own_id, group = Files(), settings.node.data_dir, settings.node.id, settings.cluster.group
    begun = origin.load(files, data_dir)
    if begun is None:
        members = {own_id: peer_address(settings)}
        begun = ClusterOrigin(clock.new_cluster_id(), members, group=group, first_cluster_id=first_id, is_unlisted=True)
        origin.store(files, data_dir, begun)
    if not begun.is_unlisted or own_id not in begun.members or begun.first_cluster_id != first_id:
        raise JoinRefusal(
            f"ERR {data_dir} belongs to member {min(begun.members)} of cluster {begun.first_cluster_id}. Start that"
            " member with it, or use an empty data directory"
        )
    try:
        await client.call("RAFT.GROUP", "ADD", group, begun.cluster_id, own_id, begun.members[own_id])
    except CommandError as error:
        if error.code not in ("BUSYGROUP", "ERR"):
            raise
        origin.give_up_unlisted(files, data_dir)
        if error.code == "ERR":
            raise JoinRefusal(str(error)) from error
        return None
    return begun
