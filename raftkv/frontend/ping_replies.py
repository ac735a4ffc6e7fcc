"""Puts the replies to PING and ECHO (`pings.py`) between the machine's, for one pipeline or for a batch of clients."""

from collections.abc import Iterator, Sequence
from itertools import compress, count, islice

from raftkv.commands.replies import Reply
from raftkv.frontend.client_batch import ClientBatch, SharedBatch
from raftkv.frontend.dispatcher import ReplySlots
from raftkv.frontend.frontend import Frontend
from raftkv.frontend.pings import PING_NAMES, Pings, merge_replies, split_pings
from raftkv.replica.request import Responder
from raftkv.wire.resp_encode import encode


def count_pings(frontend: Frontend, pings: Pings) -> None:
    frontend.stats.commands += len(pings.commands)
    frontend.meter.end(frontend.meter.begin(), pings.commands, pings.replies)


class PingSlots(ReplySlots):
    """The slots of a pipeline whose only local commands are pings."""

    __slots__ = ("_pings",)

    def __init__(self, pings: Pings) -> None:
        super().__init__()
        self._pings = pings

    def filled(self, replies: Sequence[Reply]) -> list[Reply]:
        return merge_replies(self._pings.is_other, self._pings.replies, replies)


class BatchWithoutPings(SharedBatch, eq=False, kw_only=True):
    """The other commands of the batch `whole`, which gets all replies.

    detached: the result of `each`. After a failure, or if the request is split, each client fills in its own pings.
    """

    whole: ClientBatch
    pings: Pings
    detached: list[tuple[Responder, int]] = []

    @classmethod
    def of(cls, whole: ClientBatch, pings: Pings) -> BatchWithoutPings:
        rest = cls(whole.event_loop, whole.resp3, whole.readonly, whole=whole, pings=pings)
        rest.clients, rest.commands = whole.clients, pings.others
        rest.size_bytes, rest.cost = whole.size_bytes, whole.cost
        if whole.databases:
            selected = map(whole.databases.get, compress(count(), pings.is_other))
            rest.databases = {position: db for position, db in enumerate(selected) if db}
        return rest

    def each(self) -> Iterator[tuple[Responder, int]]:
        if not self.detached:
            for client, share in zip(self.clients, self.whole.shares(self.whole.commands), strict=True):
                commands = list(share)
                if (pings := split_pings(commands)) is not None:
                    client.pipeline = commands = pings.others
                    client.await_replies(PingSlots(pings))
                self.detached.append((self.whole.first_tries.get(client, client), len(commands)))
        return iter(self.detached)

    def on_read_ahead(self, replies: list[Reply], start: int, stop: int) -> None:
        """Nothing is prepared, because the clients may still be detached."""

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        if self.detached:
            for responder, length in self.detached:
                responder.on_replies(replies, start, start + length)
                start += length
            return
        merged = merge_replies(self.pings.is_other, self.pings.replies, replies[start:stop])
        self.whole.on_replies(merged, 0, len(merged))

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        if self.detached:
            remaining = iter(replies)
            for responder, length in self.detached:
                responder.on_encoded([*islice(remaining, length)])
            return
        to_pings = [encode(reply, self.resp3) for reply in self.pings.replies]
        self.whole.on_encoded(merge_replies(self.pings.is_other, to_pings, replies))


def commands_to_route(batch: ClientBatch) -> list[list[bytes]]:
    """Return the batch's commands, with each ping replaced by another command of its client: a ping needs no shard."""
    if split_pings(batch.commands) is None:
        return batch.commands
    routed: list[list[bytes]] = []
    for share in batch.shares(batch.commands):
        other = next(argv for argv in share if argv[0] not in PING_NAMES)
        routed += [other if argv[0] in PING_NAMES else argv for argv in share]
    return routed
