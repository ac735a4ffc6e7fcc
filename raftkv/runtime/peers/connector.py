"""Connecting the members with each other: dialling, accepting, and deciding who may connect.

The member with the lower id dials. The other one dials too if it has waited in vain: a member that was away while
others joined does not know yet whom it should dial. If both dial at the same moment, the one with the lower id decides
which connection becomes the link (`_one_handshake`).

    dialler                               listener
      |---- TLS, if `tls.members` says so (streams.py) -------------|
      |---- both prove that they are members (handshake.py) --------|
      |---- Hello: who I am ------------->|   checks the cluster, the id, the protocol version
      |<------------- HelloReply ---------|   let in, or refused with a reason
      the socket leaves trio and becomes a `Link` in the event loop

The newest membership in the log says which members to dial, and at which address. It may change at any time.

A member refuses another one that speaks no common protocol version, is too old for the data of this cluster, belongs
to another cluster, was removed, skips other entries (`datadir/skipped_entries.py`), or has other data, because a
majority had lost its data and has begun anew (`_has_other_data`). It also refuses a second process with the id of a
connected member. A member with an unknown id is let in, because this member may not know the newest membership yet. The
Raft core decides whether its votes count.

An exception closes one connection and nothing else. Unauthenticated callers cannot use up the member's resources: only
a few of them are in the handshake at a time, the oldest is closed first, and the log has few lines about them
(`complaints.py`).
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Any, Final

import msgspec
import trio

from raftkv.datadir import origin
from raftkv.datadir.data_directory import mark_state_wrong
from raftkv.datadir.secret import Secret
from raftkv.datadir.skipped_entries import SkippedEntries
from raftkv.errors import Fatal, ProtocolError, Removed, StateDiffers
from raftkv.net.dialling import open_tcp_stream, time_limit
from raftkv.raft.membership import Membership
from raftkv.raft.node import Node
from raftkv.runtime import clock
from raftkv.runtime.certificates import Certificates, check_names
from raftkv.runtime.peers.complaints import Complaints
from raftkv.runtime.peers.handshake import Handshake, receive, send
from raftkv.runtime.peers.links import Link, Links
from raftkv.runtime.peers.liveness_thread import LivenessThread
from raftkv.runtime.peers.streams import ByteStream, begins_with_tls, encrypted, take_socket, wait_for_busy
from raftkv.settings import ID_MAX, Settings, split_address
from raftkv.storage.files import HOW_TO_REBUILD, Files
from raftkv.wire.peer import PROTOCOL_VERSION, PROTOCOL_VERSION_OLDEST, Hello, HelloReply, Knock, Purpose

UNAUTHENTICATED_MAX: Final = 64
"""The number of connections that may be in the handshake at once. A member needs only milliseconds for its handshake.
"""

DIAL_ANYWAY_S = 1.0
"""How long a member waits for a member with a lower id to dial, before it dials itself."""

MISSING_LIVENESS_S = 1.0
"""How often to dial a linked member that has no connection for liveness heartbeats."""

LIVENESS_S = 5.0
"""How often to check whether the connection for liveness heartbeats is still there."""

FOUNDING_S: Final = 60
"""How long a member that has begun a cluster alone looks out for an older cluster to which it belongs. Later, an old
member that comes back must not stop this one."""

DUPLICATE_S = 60
"""How long the others may say that another process is connected as this member. After a crash of this machine, they
need a few seconds (`KEEPALIVE_S`) to notice that the former process is gone."""

LOOK_S = 5.0
"""How often to write the log lines that are due (`complaints.py`)."""

REASON_LENGTH_MAX: Final = 500

CONNECTED_ALREADY: Final = "connected already"
"""Why a connection is refused if two members dial each other at the same moment. The other connection remains."""

OTHER_DATA: Final = (
    "the members have different data: a majority had lost its data and has begun anew, while another member still has"
    " the old data (see 'When a majority has begun anew' in docs/troubleshooting.md)"
)
WHICH_DATA: Final = (
    "choose which data to keep. Until then, both stay as they are, and only members with a majority serve clients. To"
    " keep the new data, rebuild the member with the old data. To keep the old data, stop all members, run raftkv"
    " recover for the member with the old data, and rebuild the others"
)


class MemberIdentity(msgspec.Struct, frozen=True):
    """How this process introduces itself to other members. `members` are the ones that the cluster began with."""

    cluster_id: str
    member_id: int
    instance: int
    members: dict[int, str]
    peer_address: str
    client_address: str
    machine_version: int = 1
    machine: str = ""
    cluster_name: str = ""
    """The name from which the cluster's id was made, if this member knows it."""

    began_empty: bool = False
    """See `ClusterOrigin`."""

    secret: Secret | None = None
    """None: the network is trusted."""

    @property
    def founders(self) -> Membership:
        """Return the voters at the beginning of the log, as far as this member knows them."""
        members = dict(self.members)
        if self.began_empty:
            members.pop(self.member_id, None)
        return Membership.founding(members)

    def hello(self) -> Hello:
        return Hello(
            PROTOCOL_VERSION,
            self.cluster_id,
            self.member_id,
            self.instance,
            self.peer_address,
            self.client_address,
            self.members,
            self.machine_version,
            PROTOCOL_VERSION_OLDEST,
            machine=self.machine,
        )


class Peers:
    def __init__(
        self,
        settings: Settings,
        identity: MemberIdentity,
        node: Node,
        links: Links,
        liveness: LivenessThread,
        skipped: SkippedEntries,
        history: Callable[[], bytes],
        certificates: Certificates,
        jitter: random.Random,
        log: Any,
    ) -> None:
        """`history`: returns the `SystemState.history` of this member."""
        self._settings = settings.peer
        self._busy_ms_max = settings.raft.stall_ms_max
        self._identity = identity
        self._node = node
        self._dialled: dict[int, tuple[str, trio.CancelScope]] = {}
        self._handshaking: set[int] = set()
        """The members with a higher id that are in a handshake now."""

        self._links = links
        self._liveness = liveness
        self._skipped = skipped
        self._history = history
        self._jitter = jitter
        self._tls = settings.tls.members
        self._certificates = certificates
        self._one_at_a_time = trio.CapacityLimiter(1)
        """Unauthenticated callers can begin TLS handshakes, and must not take all processors."""

        self._handshake = Handshake(
            identity.secret,
            settings.peer.trust_network,
            lambda stream, member_id: check_names(stream.sock.certificate, member_id, settings),
        )
        self._log = log
        self._unauthenticated = Complaints(log, counts_repeats=True)
        self._complaints = Complaints(log)
        self._unproven: dict[trio.SocketStream, trio.CancelScope] = {}
        self._members_changed = trio.Event()
        self._data_dir = settings.node.data_dir
        self._founding_until_ms = 0
        # A log that begins after a snapshot comes from a backup, if it is so young.
        if list(identity.members) == [identity.member_id] and not (identity.began_empty or node.log.snapshot_index):
            age_ms = max(0, clock.wall_ms() - Files().written_ms(f"{self._data_dir}/{origin.FILE}"))
            self._founding_until_ms = clock.now_ms() + 1000 * FOUNDING_S - age_ms
        self._removed_by: set[int] = set()
        """The members that say that this one was removed."""

        self._has_duplicate_since_ms: dict[int, int] = {}
        """Member -> since when it says that another process is connected as this member."""

        self._with_other_data: set[int] = set()
        self._not_compared: dict[int, bytes] = {}
        """Member -> its history. They were let in while this member had no data yet."""

    async def run(self, listeners: list[trio.SocketListener]) -> None:
        """Dial and accept until cancelled. Raises Removed when a quorum says that this member was removed."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, self._accept, listeners)
            while True:
                self._members_changed = trio.Event()
                self._follow(nursery, self._node.membership.addresses)
                self._unauthenticated.on_time()
                self._complaints.on_time()
                with trio.move_on_after(LOOK_S):
                    await self._members_changed.wait()

    def on_members_changed(self) -> None:
        self._members_changed.set()

    def on_tick(self) -> None:
        """Once this member has data, close the links if another member had other data before. The next handshake says
        so."""
        if self._not_compared and self._history():
            if {*self._not_compared.values()} != {self._history()}:
                self._links.close("the data of two members differ from the first entry on")
            self._not_compared.clear()

    def _follow(self, nursery: trio.Nursery, addresses: dict[int, str]) -> None:
        """Dial the members at these addresses, and no others."""
        for peer_id, (address, scope) in list(self._dialled.items()):
            if addresses.get(peer_id) != address:
                scope.cancel()
                del self._dialled[peer_id]
        for peer_id, address in addresses.items():
            if peer_id != self._identity.member_id and peer_id not in self._dialled:
                scope = trio.CancelScope()
                self._dialled[peer_id] = address, scope
                nursery.start_soon(self._stay_connected, peer_id, address, scope)

    # ---- dialling

    async def _stay_connected(self, peer_id: int, address: str, scope: trio.CancelScope) -> None:
        wait_ms = self._settings.reconnect_ms_min
        with scope:
            while True:
                known = self._links.get(peer_id)
                if known is not None:
                    began_ms, pause_ms = clock.now_ms(), self._settings.reconnect_ms_max
                    await self._keep_liveness(known, address)
                    if self._links.get(peer_id) is None and clock.now_ms() - began_ms < pause_ms:
                        # Perhaps the next link will break at once, too: the other member may have wrong data.
                        await trio.sleep(pause_ms / 1000)
                elif peer_id < self._identity.member_id:
                    await trio.sleep(DIAL_ANYWAY_S)
                if self._links.get(peer_id) is None:
                    wait_ms = await self._try_to_connect(peer_id, address, wait_ms)

    async def _try_to_connect(self, peer_id: int, address: str, wait_ms: int) -> int:
        """Dial once. After a failure, wait `wait_ms`. Returns the next waiting time."""
        settings = self._settings
        try:
            stream, reply = await self._dial(peer_id, address)
            if peer_id < self._identity.member_id and self._links.get(peer_id) is not None:
                # The other member has dialled meanwhile. Keep its link: messages may be on their way there.
                take_socket(stream).close()
                return settings.reconnect_ms_min
            self._add_link(stream, peer_id, reply)
        except Fatal:
            raise
        except Exception as error:
            is_back = self._links.get(peer_id) is not None or peer_id in self._handshaking  # it has dialled meanwhile
            # A member that starts at the same time as this one answers before the pauses are longest.
            if not is_back and wait_ms == settings.reconnect_ms_max:
                self._complaints.say(peer_id, "peer_unreachable", _reason(error), address=address)
            # The jitter keeps members that started together from dialling each other at the same moments for ever.
            await trio.sleep(wait_ms * self._jitter.uniform(0.5, 1.0) / 1000)
            return min(wait_ms * 2, settings.reconnect_ms_max)
        return settings.reconnect_ms_min

    async def _keep_liveness(self, link: Link, address: str) -> None:
        """Keep a second connection for liveness heartbeats as long as `link` is open. The member with the lower id
        dials. The other one dials too if the connection is still missing after a while."""
        peer_id = link.peer_id
        waits = peer_id < self._identity.member_id
        while not link.gone.is_set():
            if not waits and not self._liveness.has(peer_id):
                try:
                    stream, reply = await self._dial(peer_id, address, Purpose.LIVENESS)
                    self._liveness.add(peer_id, reply.instance, take_socket(stream))
                except Fatal:
                    raise
                except Exception as error:
                    self._complaints.say(peer_id, "pulses_unreachable", _reason(error), address=address)
            waits = False
            pause_s = LIVENESS_S if self._liveness.has(peer_id) else MISSING_LIVENESS_S
            with trio.move_on_after(pause_s * self._jitter.uniform(0.5, 1.0)):
                await link.gone.wait()

    async def _dial(self, peer_id: int, address: str, purpose: Purpose = Purpose.LINK) -> tuple[ByteStream, HelloReply]:
        """Return a connection to a member that has proven its identity and has let this one in. Raises Removed, or any
        exception of the network."""
        with self._handshake_limit():
            stream = await self._connect(peer_id, address)
            try:
                hello = msgspec.structs.replace(
                    self._identity.hello(), skipped=self._skipped.positions, purpose=purpose, history=self._history()
                )
                with self._one_handshake(peer_id, purpose):
                    await send(stream, hello)
                    reply = await receive(stream, HelloReply)
                    self._check(reply, peer_id)
            except BaseException:
                take_socket(stream).close()
                raise
        return stream, reply

    def _handshake_limit(self) -> AbstractContextManager[None]:
        return time_limit(self._settings.handshake_timeout_ms / 1000, "no handshake (peer.handshake_timeout_ms)")

    @contextmanager
    def _one_handshake(self, peer_id: int, purpose: int) -> Iterator[None]:
        """Make the handshake with a member with a higher id on one connection at a time. Raises ProtocolError if this
        is another one.

        If two members dial each other at the same moment, and each accepts the other one, the second link replaces the
        first one at once. Clients whose commands are already on their way there get -UNKNOWN."""
        if purpose != Purpose.LINK or peer_id < self._identity.member_id:
            yield
            return
        if self._links.get(peer_id) is not None or peer_id in self._handshaking:
            raise ProtocolError(CONNECTED_ALREADY)
        self._handshaking.add(peer_id)
        try:
            yield
        finally:
            self._handshaking.remove(peer_id)

    async def _connect(self, peer_id: int, address: str) -> ByteStream:
        """Return a connection on which both ends have proven themselves."""
        contexts = self._certificates.contexts
        if self._tls != "off" and contexts is not None:
            plain = await open_tcp_stream(*split_address(address))
            try:
                return await self._proven(await encrypted(plain, contexts.dialling, server_side=False), peer_id)
            except (OSError, ProtocolError, trio.BrokenResourceError) as error:
                if self._tls == "required":
                    raise
                self._complaints.say(peer_id, "peer_without_tls", _reason(error), address=address)
        return await self._proven(await open_tcp_stream(*split_address(address)), peer_id)

    async def _proven(self, stream: ByteStream, peer_id: int) -> ByteStream:
        try:
            await self._handshake.as_dialler(stream, self._identity.member_id, peer_id)
        except BaseException:
            take_socket(stream).close()
            raise
        return stream

    def _check(self, reply: HelloReply, peer_id: int) -> None:
        """Raises ProtocolError if the other member refused, and Removed as soon as a quorum says that this one was
        removed."""
        if reply.member_id != peer_id:
            raise ProtocolError(f"member {reply.member_id} answers at the address of member {peer_id}")
        if reply.removed:
            self._on_told_removed(peer_id)
        self._removed_by.discard(peer_id)
        if self._has_other_data(peer_id, reply.history):
            raise ProtocolError(OTHER_DATA)
        if reply.reason == _duplicate_of(self._identity.member_id):
            self._on_duplicate(peer_id)
        if not reply.ok and self._take_over(reply.skipped):
            raise ProtocolError("refused, since it skips entries that this member did not skip until now")
        if not reply.ok:
            raise ProtocolError(f"refused: {reply.reason}")
        if not PROTOCOL_VERSION_OLDEST <= reply.protocol <= PROTOCOL_VERSION:
            raise ProtocolError(f"wants version {reply.protocol} of the protocol")
        split_address(reply.client_address)

    def _on_told_removed(self, peer_id: int) -> None:
        """Believe that this member was removed only if a quorum says so. A single member may be wrong or hostile."""
        identity = self._identity
        self._removed_by.add(peer_id)
        if self._are_quorum(self._removed_by):
            raise Removed(identity.member_id, identity.cluster_id)
        raise ProtocolError(
            f"says that member {identity.member_id} was removed from the cluster; it stops when a quorum says so"
        )

    def _on_duplicate(self, peer_id: int) -> None:
        """Another process has taken this member's place. If it stays there, somebody has copied the data directory.
        Each process could then be connected to a part of the others, and the member would vote twice. Raises
        StateDiffers when a quorum has named the other process for `DUPLICATE_S`."""
        now_ms, own_id = clock.now_ms(), self._identity.member_id
        self._has_duplicate_since_ms.setdefault(peer_id, now_ms)
        if self._are_quorum(
            {peer for peer, ms in self._has_duplicate_since_ms.items() if now_ms - ms >= DUPLICATE_S * 1000}
        ):
            raise StateDiffers(
                f"another process runs as member {own_id}. Somebody has probably copied a data directory, and"
                f" {self._data_dir} is the copy or the original. What to do: use only one of them. To get one more"
                " member, start it with a new number, an empty data directory and --join"
            )

    def _are_quorum(self, members: set[int]) -> bool:
        """Whether these other members can go on without this one."""
        others = self._node.voters - {self._identity.member_id}
        return bool(others) and len(members & others) >= min(self._node.quorum, len(others))

    def _has_other_data(self, peer_id: int, history: bytes) -> bool:
        """Whether the log of another member began separately. This happens if a majority loses its data, and stops
        waiting for the member that has it. The entries of both logs have the same numbers, and perhaps the same terms,
        so the core could not tell them apart.

        Neither side gives way: both may have acknowledged writes, and only an operator knows which ones matter."""
        own = self._history()
        if history and not own:
            self._not_compared[peer_id] = history
            self._node.know_nobody_is_new()  # before any vote on this link
        if not history or not own or history == own:
            self._with_other_data.discard(peer_id)
            return False
        if peer_id not in self._with_other_data:
            self._with_other_data.add(peer_id)
            self._log.error("data_differs", peer=peer_id, reason=OTHER_DATA, to_do=WHICH_DATA)
        return True

    # ---- accepting

    async def _accept(self, plain: trio.SocketStream) -> None:
        """Do the handshake with a new connection. An exception in here must never harm another connection."""
        caller: int | None = None
        try:
            with self._handshake_limit():
                with self._among_unauthenticated(plain):
                    stream = await self._encrypted_if_wanted(plain)
                    knock = await self._handshake.as_listener(stream)
                caller = knock.member_id
                hello = await self._answer_hello(stream, knock)
            if hello.purpose == Purpose.LIVENESS:
                self._liveness.add(caller, hello.instance, take_socket(stream))
            else:
                self._add_link(stream, caller, hello)
        except Fatal:
            raise
        except Exception as error:
            if caller is None:
                self._unauthenticated.say("stranger", "peer_handshake_failed", _reason(error))
            elif str(error) != CONNECTED_ALREADY:
                self._complaints.say(caller, "peer_refused", _reason(error))

    async def _encrypted_if_wanted(self, stream: trio.SocketStream) -> ByteStream:
        """The member that dials decides about TLS, and its first byte shows this."""
        contexts, wants_tls = self._certificates.contexts, await begins_with_tls(stream)
        if wants_tls and self._tls != "off" and contexts is not None:
            return await encrypted(stream, contexts.listening, server_side=True, limiter=self._one_at_a_time)
        if wants_tls:
            raise ProtocolError("it uses TLS, but tls.members is off")
        if self._tls == "required":
            raise ProtocolError("it uses no TLS, but tls.members is required")
        return stream

    @contextmanager
    def _among_unauthenticated(self, stream: trio.SocketStream) -> Iterator[None]:
        """Count this connection among those in the handshake. Raises ProtocolError if it had to make room for newer
        ones."""
        with trio.CancelScope() as scope:
            self._unproven[stream] = scope
            if len(self._unproven) > UNAUTHENTICATED_MAX:
                next(iter(self._unproven.values())).cancel()
            try:
                yield
            finally:
                del self._unproven[stream]
        if scope.cancelled_caught:
            raise ProtocolError(f"more than {UNAUTHENTICATED_MAX} connections had not proven themselves yet")

    async def _answer_hello(self, stream: ByteStream, knock: Knock) -> Hello:
        """Return the Hello of a member that has proven its identity and may connect. Raises ProtocolError otherwise."""
        hello = await receive(stream, Hello)
        reason, identity = self._refusal(knock, hello), self._identity
        reply = HelloReply(
            reason is None,
            reason or "",
            identity.member_id,
            identity.instance,
            identity.client_address,
            identity.machine_version,
            reason is not None and self._was_removed(hello),
            min(hello.protocol, PROTOCOL_VERSION),
            self._skipped.positions,
            self._history() if hello.cluster_id == identity.cluster_id else b"",
        )
        if reason is not None:
            await send(stream, reply)
            raise ProtocolError(reason)
        with self._one_handshake(hello.member_id, hello.purpose):
            await send(stream, reply)
        return hello

    def _refusal(self, knock: Knock, hello: Hello) -> str | None:
        """Return why this member may not connect, or None if it may."""
        identity = self._identity
        if hello.protocol < PROTOCOL_VERSION_OLDEST or hello.protocol_oldest > PROTOCOL_VERSION:
            return f"protocol version {hello.protocol}, but this member speaks {PROTOCOL_VERSION}"
        if not identity.cluster_id:
            return "this member belongs to no cluster yet"
        if hello.cluster_id != identity.cluster_id:
            if knock.peer_id == identity.member_id and clock.now_ms() < self._founding_until_ms:
                self._on_old_cluster(hello)
            if hello.members != identity.members:
                # The cluster's id is made from the member list, so different lists are the usual reason.
                return f"the member lists differ: {hello.members} there, {identity.members} here"
            return f"cluster {hello.cluster_id}, but this member belongs to {identity.cluster_id}"
        if hello.machine and hello.machine != identity.machine:
            return f"state machine {hello.machine!r}, but this member has {identity.machine!r}"
        if not 1 <= hello.member_id <= ID_MAX:
            return f"member id {hello.member_id} is none: they are 1 to {ID_MAX}"
        if hello.member_id == identity.member_id:
            return f"member id {hello.member_id} is this member's own"
        if (knock.member_id, knock.peer_id) != (hello.member_id, identity.member_id):
            return f"member {knock.member_id} wanted member {knock.peer_id}, but this is member {identity.member_id}"
        if self._was_removed(hello):
            return f"member {hello.member_id} was removed from the cluster"
        try:
            split_address(hello.client_address)
        except ValueError as error:
            return f"its address for clients: {error}"
        link = self._links.get(hello.member_id)
        if link is not None and link.instance != hello.instance:
            # Refuse the second process, however long the first has been silent: two followers may have nothing to say
            # to each other for hours, and a second process could vote again in the name of the first. When the first
            # process is really gone, its connection ends soon: at once if the process ended, within KEEPALIVE_S if its
            # machine did.
            return _duplicate_of(hello.member_id)
        if self._has_other_data(hello.member_id, hello.history):
            return OTHER_DATA
        is_connected = link is not None or hello.member_id in self._handshaking
        if is_connected and hello.member_id > identity.member_id and hello.purpose == Purpose.LINK:
            return CONNECTED_ALREADY
        self._take_over(hello.skipped)
        return self._skipped.disagreement(identity.member_id, hello.member_id, hello.skipped)

    def _on_old_cluster(self, hello: Hello) -> None:
        """This member has just begun a cluster, but the members of an older one look for it here. So it belongs there,
        and has lost its data. Its clients would find nothing, and what they write would be missing in the old cluster.
        Raises StateDiffers."""
        own_id = self._identity.member_id
        reason = (
            f"this member has begun a new cluster, but member {hello.member_id} knows it as member {own_id} of cluster"
            f" {hello.cluster_id}: it has lost its data, or was started without --join. What to do: {HOW_TO_REBUILD}."
            f" To begin anew on purpose, stop the others or remove member {own_id} there, and then empty"
            f" {self._data_dir}"
        )
        with suppress(OSError):
            mark_state_wrong(Files(), self._data_dir, reason)
        raise StateDiffers(reason)

    def _take_over(self, skipped: list[tuple[int, int]]) -> bool:
        """Skip the entries that another member skips, if this one may. Returns whether there were any."""
        is_new = self._skipped.take_over(skipped, self._node.log)
        if is_new:
            self._links.close("this member skips more entries than before, and the next handshake tells which")
        return is_new

    def _was_removed(self, hello: Hello) -> bool:
        return hello.cluster_id == self._identity.cluster_id and hello.member_id in self._node.membership.removed

    def _add_link(self, stream: ByteStream, peer_id: int, said: Hello | HelloReply) -> None:
        self._complaints.forget(peer_id)
        self._has_duplicate_since_ms.pop(peer_id, None)
        protocol = min(said.protocol, PROTOCOL_VERSION)
        sock = take_socket(stream)
        wait_for_busy(sock, self._busy_ms_max)
        self._links.add(sock, peer_id, said.instance, said.client_address, said.machine_version, protocol)


def _duplicate_of(member_id: int) -> str:
    """Why a second process with the number of a connected member is refused. Members compare this text."""
    return f"another process is connected as member {member_id}"


def _reason(error: Exception) -> str:
    """Return one short line, whatever bytes the other end has sent."""
    return ascii(str(error) or type(error).__name__)[1:-1][:REASON_LENGTH_MAX]
