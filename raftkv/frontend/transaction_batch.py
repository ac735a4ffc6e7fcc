"""The WATCHes, or the whole transactions, of many clients in one request (`fast_path.py`).

Each client has one internal command in the batch::

    sent       MULTI   INCR a    EXPIRE a 60   EXEC
    command                                    EXEC <INCR a, EXPIRE a 60>
    replies    +OK     +QUEUED   +QUEUED       the state machine's array

Only success is handled here. After an error or an aborted EXEC, and if the request is split, the client is *detached*:
it continues as if the dispatcher had submitted its command.
"""

from collections.abc import Iterator, Sequence
from functools import cache

from raftkv.commands.replies import OK, Encoded, Reply
from raftkv.frontend.client_batch import ClientBatch, FastPathClient, SharedBatch
from raftkv.frontend.dispatcher import AWAITED, ReplySlots
from raftkv.frontend.no_reply import ForMachine
from raftkv.frontend.transaction import QUEUED
from raftkv.machine.provisional_watches import LocalWatch
from raftkv.replica.request import Request, Responder, between
from raftkv.wire.resp_encode import encode_together
from raftkv.wire.resp_values import error_in, is_null


@cache
def _replies_before(count: int) -> Encoded:
    """Return the replies to MULTI and the queued commands, which are `count` together. A WATCH has none."""
    return Encoded(encode_together([OK, *[QUEUED] * (count - 1)] if count else [], False))


class TransactionBatch(SharedBatch, eq=False):
    """A batch with one WATCH or one whole transaction of each client.

    requests, first_replies: for each client, its command and the replies that precede the reply to it.
    local_watches: position -> the provisional watches of that EXEC.
    detached: position -> the responder of a detached client.
    """

    requests: list[ForMachine] = []
    first_replies: list[Encoded] = []
    local_watches: dict[int, list[LocalWatch]] = {}
    detached: dict[int, Responder] = {}

    def add_request(self, client: FastPathClient, request: ForMachine, sent_count: int) -> None:
        """Add the internal command for the `sent_count` commands of one more client."""
        if client.exec_watches:
            self.local_watches[len(self.clients)] = client.exec_watches
            client.exec_watches = []
        self._add(client, request, _replies_before(sent_count - 1))

    def _add(self, client: FastPathClient, request: ForMachine, first_replies: Encoded) -> None:
        self.add(client, [request.argv])
        self.requests.append(request)
        self.first_replies.append(first_replies)
        self.size_bytes += sum(map(len, request.argv))
        self.cost += request.cost

    def divided(self, routes: Sequence[object]) -> dict[object, TransactionBatch]:
        """Return a batch for each route. `routes`: that of each client."""
        distinct = dict.fromkeys(routes)
        if len(distinct) < 2:
            return dict.fromkeys(distinct, self)
        parts = {route: TransactionBatch(self.event_loop, self.resp3, self.readonly) for route in distinct}
        for position, route in enumerate(routes):
            part = parts[route]
            if position in self.local_watches:
                part.local_watches[len(part.clients)] = self.local_watches[position]
            part._add(self.clients[position], self.requests[position], self.first_replies[position])
        return parts

    def on_read_ahead(self, replies: list[Reply], start: int, stop: int) -> None:
        """Nothing can be prepared, because translating a reply releases watches."""

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        """Answer the clients together. One that is detached, or whose command has failed, is answered by itself."""
        succeeded = ClientBatch(self.event_loop, self.resp3, self.readonly)
        shown: list[Reply] = []
        for position, reply in enumerate(replies[start:stop]):
            if position in self.detached or (not isinstance(reply, (list, int)) and _is_failure(reply)):
                self._detach(position).on_replies([reply], 0, 1)
                continue
            client = self.clients[position]
            if position in self.local_watches:
                client.frontend.watch_recovery.discard(self.local_watches[position])
            succeeded.clients.append(client)
            shown += self.first_replies[position], self.requests[position].translate(reply)
        succeeded.counts = [2] * len(succeeded.clients)
        succeeded.on_replies(shown, 0, len(shown))

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self.on_replies([*map(Encoded, replies)], 0, len(replies))

    def each(self) -> Iterator[tuple[Responder, int]]:
        for position in range(len(self.clients)):
            yield self._detach(position), 1

    def _detach(self, position: int) -> Responder:
        if position not in self.detached:
            self.detached[position] = self._own_responder(position)
        return self.detached[position]

    def _own_responder(self, position: int) -> Responder:
        client, request = self.clients[position], self.requests[position]
        slots = ReplySlots()
        slots += self.first_replies[position], AWAITED
        slots.translations[0] = request.translate
        client.await_replies(slots)
        if position not in self.local_watches:
            return client
        databases = between(position, position + 1, self.databases)
        size_bytes = sum(map(len, request.argv))
        alone = Request(request.kind, [request.argv], databases, size_bytes, client, [client], cost=request.cost)
        return client.frontend.watch_recovery.responder_for(alone, self.local_watches[position])


def _is_failure(reply: Reply) -> bool:
    return is_null(reply) or error_in(reply) is not None
