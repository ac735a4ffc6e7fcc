"""The fast path: the commands of many clients, executed together.

Most clients send a command, or a short pipeline, and wait for the replies. When many clients do, one pass of the event
loop receives something from each. A request to the Raft group costs the same whether it has one command or a hundred,
so the commands of all these clients go as one request::

    client 1: GET a         -.
    client 2: GET b, GET c  --+--> ClientBatch(GET a, GET b, GET c, GET d) --> Raft group --> its replies to each client
    client 3: GET d         -'

During the pass, `ClientConnection.on_event` only notes the client. At the end of the pass, `FastPath.go_on` receives
the data of all these clients, parses the commands and sorts them by kind.

The clients of a batch share the RESP version in which another member would encode their replies, and whether reads may
go to another member (READONLY). So there are four `FastPath` objects, one for each combination. Each user with
restrictions has four more.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Final, TypeVar

import msgspec

from raftkv.commands.command import DIRTY, KINDS, LOCAL, READ
from raftkv.commands.failures import Failure
from raftkv.commands.replies import Reply
from raftkv.frontend.access import redirects_to_groups
from raftkv.frontend.cluster_node import may_be_for_node
from raftkv.frontend.cluster_view import is_cluster
from raftkv.frontend.dispatcher import PIPELINE_COST_MAX
from raftkv.frontend.frontend import ClientState, Frontend
from raftkv.frontend.parts.pubsub.subscriptions import CHANNEL
from raftkv.frontend.parts.users import Account
from raftkv.frontend.table import lowest_kind
from raftkv.group.request import Request, Responder
from raftkv.net.event_loop import End, EventLoop, Message, joined, receive_each, send_each
from raftkv.wire.resp_encode import encode_separately, encode_shares
from raftkv.wire.resp_parse import whole_commands

T = TypeVar("T")

RECEIVE_BYTES: Final = 16 * 1024
"""The most that is received from a client at a time, until it has sent this much at once."""

COST_MAX: Final = 1000
"""A command of a higher cost goes alone, so that other clients need not wait for it."""

BATCH_BYTES_MAX: Final = 128 * 1024
"""A larger batch is submitted, and the next one begins. A batch must fit into one message between members."""

_end_of: Final = attrgetter("end")
_database_of: Final = attrgetter("db")


class FastPathClient(ClientState, Responder):
    """A client that can also take the usual way, as the `Responder` of its own request."""

    __slots__ = ()

    @abstractmethod
    def on_request(self, data: bytes | None) -> None:
        """Take the usual way with `data`, which contains something else than short commands for the machine. None: the
        data could not be received."""

    @abstractmethod
    def on_commands(self, commands: list[list[bytes]]) -> None:
        """Take the usual way with commands that are parsed already."""


class FastPath:
    """Collects the clients that have sent something during one pass of the event loop, and executes their commands
    together."""

    __slots__ = ("_account", "_frontend", "_readonly", "_resp3", "clients")

    def __init__(self, frontend: Frontend, resp3: bool, readonly: bool, account: Account | None) -> None:
        """`account`: the user of all these clients, if it has restrictions."""
        self._frontend = frontend
        self._account = account
        self._resp3 = resp3
        self._readonly = readonly
        self.clients: list[FastPathClient] = []
        """Clients whose data have arrived: nearly always one whole command. The connection that adds the first client
        also asks the event loop to call `go_on`."""

    def go_on(self) -> None:
        """Execute what the pass has brought. Hot: the loop is everything that is done for each client."""
        clients, self.clients = self.clients, []
        frontend = self._frontend
        if (routing := frontend.replica.groups.routing) is not None:
            clients = self._of_one_group(clients, routing.placement.groups)
        parse = whole_commands if self._account is None else self._permitted_commands
        cost_of = frontend.replica.keys.cost_of
        batches: dict[int, ClientBatch] = {}
        batch: ClientBatch | None = None
        may_be_long = False
        long_cost = 0
        name: bytes | None = None  # of the previous command: most commands are like the one before
        count = 0
        requests = receive_each(list(map(_end_of, clients)), RECEIVE_BYTES)
        for client, request in zip(clients, requests, strict=True):
            commands = parse(request) if request and len(request) < RECEIVE_BYTES else None
            if commands is None or request is None:
                client.on_request(request)
                continue
            argv = commands[0]
            if argv[0] != name or len(argv) != count or len(commands) > 1:
                kind, may_be_long = self._kind_of(commands)
                batch = None if kind is None else batches.get(kind)
                if batch is None and kind is not None:
                    batch = batches[kind] = ClientBatch(frontend.event_loop, self._resp3, self._readonly)
                name, count = argv[0] if len(commands) == 1 else None, len(argv)
            if batch is None:
                client.on_request(request)
                continue
            if may_be_long:
                cost = cost_of(argv, client.db) or 0
                long_cost += cost
                if cost > COST_MAX or long_cost > PIPELINE_COST_MAX:  # ten thousand clients may have sent one each
                    client.on_request(request)
                    continue
                batch.cost += cost
            batch.add(client, commands)
            batch.size_bytes += len(request)
            if batch.size_bytes > BATCH_BYTES_MAX:
                self._submit(batches)
                batches, name = {}, None
        self._submit(batches)

    def _of_one_group(self, clients: list[FastPathClient], groups: Mapping[int, int]) -> list[FastPathClient]:
        """A batch goes to one group. Execute the commands for all groups but one, and return the clients of this one.
        `groups`: database -> its group. Batches for spread databases are divided later, by their keys."""
        first, *others = dict.fromkeys(map(groups.get, map(_database_of, clients)))
        for group in others:
            self.clients = [client for client in clients if groups[client.db] == group]
            self.go_on()
        return [client for client in clients if groups[client.db] == first] if others else clients

    def _kind_of(self, commands: list[list[bytes]]) -> tuple[int | None, bool]:
        """The kind of the batch to which a client's commands belong, and whether they may take long. None: they have to
        take the usual way, because they are not all for the machine, or because a pipeline may take long."""
        frontend, argv = self._frontend, commands[0]
        if frontend.watching:
            return None, False
        if len(commands) > 1:
            return lowest_kind(commands, frontend.commands.short_kinds), False
        arity, kind = frontend.commands.kinds.get(argv[0], (0, 0))
        length = len(argv)
        if length != arity and (arity >= 0 or length < -arity):
            is_publish = length == 3 and argv[0] in (b"PUBLISH", b"publish")
            return LOCAL if is_publish and frontend.publishing.takes_many else None, False
        return kind, argv[0] not in frontend.commands.short_kinds

    def _permitted_commands(self, request: bytes) -> list[list[bytes]] | None:
        """Like `whole_commands`, for a user with restrictions. Commands that are not certainly allowed take the usual
        way, where `access.py` finds out why."""
        commands = whole_commands(request)
        rights = None if self._account is None else self._account.rights
        return commands if commands is None or rights is None or all(map(rights.passes, commands)) else None

    def _submit(self, batches: dict[int, ClientBatch]) -> None:
        """Have the commands executed, those that write first."""
        frontend, by_kind = self._frontend, sorted(batches.items())
        if is_cluster(frontend):
            by_kind = [(kind, part) for kind, batch in by_kind for part in self._without_node_commands(kind, batch)]
        if (routing := frontend.replica.groups.routing) is not None:
            by_kind = [(kind, part) for kind, batch in by_kind for part in self._by_group(kind, batch)]
        for kind, batch in by_kind:
            commands = batch.commands
            if not commands:  # its only command was too long to join
                continue
            stats, clients = frontend.stats, len(batch.clients)
            stats.commands += len(commands)
            stats.reads += clients
            stats.traffic.received_bytes += batch.size_bytes
            if kind == DIRTY and (read := frontend.read_dirty(commands, batch.databases)) is not None:
                batch.on_replies(read, 0, len(commands))
            elif kind == LOCAL:
                mark = frontend.meter.begin()
                replies: list[Reply] = [frontend.publishing.publish(CHANNEL, argv) for argv in commands]
                frontend.meter.end(mark, commands)
                batch.on_replies(replies, 0, len(commands))
            else:
                way = READ if kind == DIRTY else KINDS[kind]
                request = Request(
                    way,
                    commands,
                    batch.databases,
                    batch.size_bytes,
                    batch,
                    batch.clients,
                    clients=clients,
                    cost=batch.cost,
                )
                if routing is None:
                    frontend.replica.router.submit(request)
                else:
                    routing.submit_to(batch.destination, request)

    def _by_group(self, kind: int, batch: ClientBatch) -> list[ClientBatch]:
        """Divide a batch for a spread database. Clients that may get -MOVED are left out, and take the usual way."""
        frontend = self._frontend
        routing, redirects = frontend.replica.groups.routing, redirects_to_groups(frontend)
        if routing is None or kind == LOCAL or not (redirects or routing.placement.spread):
            return [batch]
        if destinations := routing.destinations(batch.commands, batch.databases, batch.counts):
            parts = batch.divided(destinations)
            for destination, part in parts.items():
                part.destination = destination
        else:
            parts = batch.divided(batch.group_of_each(routing.placement.routes_of(batch.commands, batch.databases)))
        for group, part in list(parts.items()) if redirects else ():
            if group != routing.number and len(part.databases) < len(part.commands):
                self._hand_back(parts.pop(group))
        return list(parts.values())

    def _without_node_commands(self, kind: int, batch: ClientBatch) -> list[ClientBatch]:
        """Clients whose commands concern `cluster_node.py` are left out, and take the usual way."""
        frontend = self._frontend
        if kind == LOCAL or not may_be_for_node(frontend, batch.commands):
            return [batch]
        parts = batch.divided([may_be_for_node(frontend, list(own)) for own in batch.shares(batch.commands)])
        self._hand_back(parts.pop(True))
        return list(parts.values())

    def _hand_back(self, batch: ClientBatch) -> None:
        stats = self._frontend.stats
        stats.reads += len(batch.clients)
        stats.traffic.received_bytes += batch.size_bytes
        for client, commands in zip(batch.clients, batch.shares(batch.commands), strict=True):
            client.on_commands(list(commands))


class ClientBatch(msgspec.Struct, eq=False):
    """Clients that have sent commands, and the `Responder` for all of them. The commands have the clients' order.

    While the batch is in flight, a client may close its connection, send more, or get a message. It then no longer
    `can_take_fast_path`, and gets its replies the usual way.

    counts: how many of the commands each client has sent.
    encoded: what to send to each client. None: the client has got its replies already.
    prepared: the replies that `encoded` was made from, before anybody knew whether they may be sent.
    destination: see `Routing.submit_to`. None: it is not known yet.
    """

    event_loop: EventLoop
    resp3: bool
    readonly: bool
    remote: bool = False
    clients: list[FastPathClient] = []
    commands: list[list[bytes]] = []
    databases: dict[int, int] = {}
    size_bytes: int = 0
    cost: int = 0
    counts: list[int] = []
    encoded: list[Message | None] = []
    prepared: list[Reply] | None = None
    destination: object = None

    def add(self, client: FastPathClient, commands: list[list[bytes]]) -> None:
        """Add the commands of one more client. Hot."""
        count = len(commands)
        client.last_command = commands[-1][0]
        if client.db:
            start = len(self.commands)
            self.databases.update(dict.fromkeys(range(start, start + count), client.db))
        self.clients.append(client)
        self.counts.append(count)
        self.commands += commands

    def group_of_each(self, groups: Sequence[object]) -> Sequence[object]:
        """Return the group of each client, or None if it needs several. `groups`: that of each command."""
        if len(groups) == len(self.clients):
            return groups
        return [own[0] if len(set(own)) == 1 else None for own in self.shares(groups)]

    def divided(self, groups: Sequence[object]) -> dict[object, ClientBatch]:
        """Return a batch for each group. `groups`: that of each client. Hot in a spread database."""
        distinct = dict.fromkeys(groups)
        if len(distinct) < 2:
            return dict.fromkeys(distinct, self)
        parts = {group: ClientBatch(self.event_loop, self.resp3, self.readonly) for group in distinct}
        start, commands = 0, self.commands
        for client, count, group in zip(self.clients, self.counts, groups, strict=True):
            parts[group].add(client, commands[start : start + count])
            start += count
        size_bytes = self.size_bytes
        for part in parts.values():
            part.size_bytes = self.size_bytes * len(part.commands) // start
            part.cost = self.cost * len(part.commands) // start
            size_bytes -= part.size_bytes
        part.size_bytes += size_bytes  # INFO counts each byte
        return parts

    def shares(self, items: Sequence[T]) -> Iterator[Sequence[T]]:
        """Divide `items`, of which there is one for each command, among the clients."""
        start = 0
        for count in self.counts:
            yield items[start : start + count]
            start += count

    def on_read_ahead(self, replies: list[Reply], start: int, stop: int) -> None:
        """Encode the replies while the read round is still in flight: this process would only wait. See
        `SharedResponder`."""
        self._encode(replies[start:stop])
        self.prepared = replies

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        if replies is not self.prepared:
            self._encode(replies[start:stop])
        if None in self.encoded:
            for client, share, data in zip(self.clients, self.shares(replies[start:stop]), self.encoded, strict=True):
                if data is None:
                    client.on_replies(list(share), 0, len(share))
        self.event_loop.send_at_end(self)

    def _encode(self, replies: list[Reply]) -> None:
        try:
            if len(replies) == len(self.clients):
                self.encoded = encode_separately(replies, self.resp3)
            else:
                self.encoded = encode_shares(replies, self.counts, self.resp3)
        except Exception:  # one of them cannot be encoded: each client encodes its own, and only one has to pay
            self.encoded = [None] * len(self.clients)

    def send_what_is_due(self) -> None:
        """Send the replies at the end of the pass. Hot."""
        clients, encoded = self.clients, self.encoded
        ends: list[End | None] = []
        for client, data in zip(clients, encoded, strict=True):
            if data is not None and client.can_take_fast_path:
                client.busy = False
                ends.append(client.end)
            else:
                ends.append(None)
                if data is not None:
                    client.on_encoded([joined(data)])
        sent_bytes, rest = send_each(ends, encoded)
        if clients:
            clients[0].traffic.sent_bytes += sent_bytes
        for position, sent in rest:
            data = encoded[position]
            assert data is not None
            clients[position].send(joined(data)[sent:])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        """Hot with several groups."""
        if sum(map(len, replies)) > BATCH_BYTES_MAX:  # some may have to be sent in pieces
            for client, share in zip(self.clients, self.shares(replies), strict=True):
                client.on_encoded(share)
            return
        is_one_each = len(replies) == len(self.clients)
        self.encoded = list(replies if is_one_each else map(b"".join, self.shares(replies)))
        self.event_loop.send_at_end(self)

    def on_redirect(self, leader_id: int) -> None:
        for client, _ in self.each():
            client.on_redirect(leader_id)

    def on_not_done(self, error: Failure) -> None:
        for client, _ in self.each():
            client.on_not_done(error)

    def on_unknown(self, error: Failure) -> None:
        for client, _ in self.each():
            client.on_unknown(error)

    def each(self) -> Iterator[tuple[FastPathClient, int]]:
        """See `SharedResponder`."""
        for client, share in zip(self.clients, self.shares(self.commands), strict=True):
            client.pipeline = list(share)
            yield client, len(share)
