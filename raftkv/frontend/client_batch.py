"""The commands of many clients in one request (`fast_path.py`), and how their replies reach the sockets."""

from abc import abstractmethod
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from raftkv.commands.failures import Failure
from raftkv.commands.replies import Reply
from raftkv.frontend.dispatcher import ReplySlots
from raftkv.frontend.first_try import FirstTry
from raftkv.frontend.frontend import ClientState
from raftkv.net.event_loop import End, EventLoop, Message, joined, send_each
from raftkv.replica.request import Responder
from raftkv.wire.resp_encode import NULLS, encode_separately, encode_shares

BATCH_BYTES_MAX: Final = 128 * 1024
"""The size above which a batch is submitted, and the next one begins. A batch must fit into one peer message."""


class FastPathClient(ClientState, Responder):
    """A client that can also take the slow path, as the `Responder` of its own request."""

    __slots__ = ()

    @abstractmethod
    def on_request(self, data: bytes | None) -> None:
        """Take the slow path with received `data` that the fast path cannot execute. None: receiving has failed."""

    @abstractmethod
    def on_commands(self, commands: list[list[bytes]]) -> None:
        """Take the slow path with commands that are parsed already."""

    @abstractmethod
    def await_replies(self, slots: ReplySlots) -> None:
        """Put the replies to the commands in flight into these slots."""


class SharedBatch(msgspec.Struct, eq=False):
    """The commands of several clients, in the order of these clients. Subclasses are their `SharedResponder`.

    counts: how many of the commands each client has.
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

    def add(self, client: FastPathClient, commands: list[list[bytes]]) -> None:
        """Add the commands of one more client. This runs for nearly every request."""
        count = len(commands)
        client.pipeline = commands
        if client.db:
            start = len(self.commands)
            self.databases.update(dict.fromkeys(range(start, start + count), client.db))
        self.clients.append(client)
        self.counts.append(count)
        self.commands.extend(commands)

    def each(self) -> Iterator[tuple[Responder, int]]:
        return zip(self.clients, self.counts, strict=True)

    def on_redirect(self, leader_id: int) -> None:
        for responder, _ in self.each():
            responder.on_redirect(leader_id)

    def on_not_done(self, error: Failure) -> None:
        for responder, _ in self.each():
            responder.on_not_done(error)

    def on_unknown(self, error: Failure) -> None:
        for responder, _ in self.each():
            responder.on_unknown(error)


class ClientBatch(SharedBatch, eq=False):
    """A batch whose clients get the state machine's replies unchanged.

    While the batch is in flight, a client may close its connection, send more, or get a message. It then no longer
    `can_take_fast_path`, and gets its replies by the slow path.

    encoded: what to send to each client. None: the client has got its replies already.
    prepared: the replies that `on_read_ahead` has encoded, before their read round was confirmed.
    destination: the group or groups that get the batch (`Routing.submit_to`). None: not known yet.
    first_tries: the responders of clients with a blocking command. A null reply blocks its client, and is not sent.
    """

    encoded: list[Message | None] = []
    prepared: list[Reply] | None = None
    destination: object = None
    first_tries: dict[FastPathClient, FirstTry] = {}

    def each(self) -> Iterator[tuple[Responder, int]]:
        for client, count in zip(self.clients, self.counts, strict=True):
            yield self.first_tries.get(client, client), count

    def group_of_each(self, groups: Sequence[object]) -> Sequence[object]:
        """Return the group of each client, or None if it needs several. `groups`: that of each command."""
        if len(groups) == len(self.clients):
            return groups
        return [own[0] if len(set(own)) == 1 else None for own in self.shares(groups)]

    def divided(self, groups: Sequence[object]) -> dict[object, ClientBatch]:
        """Return a batch for each group. `groups`: that of each client. Size and cost are shared by number of
        commands."""
        distinct = dict.fromkeys(groups)
        if len(distinct) < 2:
            return dict.fromkeys(distinct, self)
        parts = {group: ClientBatch(self.event_loop, self.resp3, self.readonly) for group in distinct}
        start, commands = 0, self.commands
        for client, count, group in zip(self.clients, self.counts, groups, strict=True):
            parts[group].add(client, commands[start : start + count])
            start += count
        for part in parts.values():
            part.first_tries = self.first_tries
            part.size_bytes = self.size_bytes * len(part.commands) // start
            part.cost = self.cost * len(part.commands) // start
        return parts

    def shares[T](self, items: Sequence[T]) -> Iterator[Sequence[T]]:
        """Divide `items`, of which there is one for each command, among the clients."""
        start = 0
        for count in self.counts:
            yield items[start : start + count]
            start += count

    def on_read_ahead(self, replies: list[Reply], start: int, stop: int) -> None:
        """Encode the replies while the read round is in flight, when this process would otherwise wait. `on_replies`
        sends them (`SharedResponder`)."""
        self._encode(replies[start:stop])
        self.prepared = replies

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        if replies is not self.prepared:
            self._encode(replies[start:stop])
        if None in self.encoded:
            for client, share, data in zip(self.clients, self.shares(replies[start:stop]), self.encoded, strict=True):
                if data is None:
                    self.first_tries.get(client, client).on_replies(list(share), 0, len(share))
        if self.first_tries:
            self._block_unserved()
        self.event_loop.send_at_end(self)

    def _block_unserved(self) -> None:
        """Block the clients whose first try has found nothing, and end the other first tries."""
        for position, (client, data) in enumerate(zip(self.clients, self.encoded, strict=True)):
            first_try = self.first_tries.get(client)
            if first_try is None:
                continue
            if data in NULLS:
                self.encoded[position] = None
                first_try.on_encoded([data])
            else:
                first_try.end()

    def _encode(self, replies: list[Reply]) -> None:
        try:
            if len(replies) == len(self.clients):
                self.encoded = encode_separately(replies, self.resp3)
            else:
                self.encoded = encode_shares(replies, self.counts, self.resp3)
        except Exception:  # let each client encode its own replies, so that a huge or bad one affects no other client
            self.encoded = [None] * len(self.clients)

    def send_what_is_due(self) -> None:
        """Send the replies at the end of the pass. They go straight to the sockets of clients that are still on the
        fast path, which avoids `finish` for each client."""
        clients, encoded = self.clients, self.encoded
        ends: list[End | None] = []
        for client, data in zip(clients, encoded):  # noqa: B905 (a keyword makes the call slow)
            if data is not None and client.can_take_fast_path:
                client.busy = False
                client.pipeline = []
                ends.append(client.end)
            else:
                ends.append(None)
                if data is not None:
                    self.first_tries.get(client, client).on_encoded([joined(data)])

        sent_bytes, rest = send_each(ends, encoded)
        if clients:
            clients[0].traffic.sent_bytes += sent_bytes

        # The connection keeps what its socket did not take, or finds the socket's error.
        for position, sent in rest:
            data = encoded[position]
            assert data is not None
            clients[position].send(joined(data)[sent:])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        """Send replies that are encoded already, such as those of a request that another member has executed."""
        if sum(map(len, replies)) > BATCH_BYTES_MAX:  # some may have to be sent in pieces
            for client, share in zip(self.clients, self.shares(replies), strict=True):
                self.first_tries.get(client, client).on_encoded(share)
            return
        is_one_each = len(replies) == len(self.clients)
        self.encoded = list(replies if is_one_each else map(b"".join, self.shares(replies)))
        if self.first_tries:
            self._block_unserved()
        self.event_loop.send_at_end(self)
