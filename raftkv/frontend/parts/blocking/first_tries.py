"""Workers that leave while their first try is in flight (`first_try.py`).

Such a write can pop a job that was pushed after its worker had left, which Redis never does. So the job is put back, as
for a blocked client. But with TCP, a closed connection looks like a half-closed one, whose client waits for its reply,
as in `echo BLPOP q 0 | nc -N`. Only sending tells them apart, because a closed socket responds with a reset.

So the member *probes* the connection: it sends the first bytes of the reply one by one. If the connection breaks
meanwhile, the client has certainly not got the job. Otherwise the rest follows.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, Protocol

import msgspec

from raftkv.commands.replies import Reply
from raftkv.frontend.huge_replies import HugeReplySender, kept_bytes, pieces_of
from raftkv.frontend.no_reply import NoReply
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.frontend.parts.blocking.put_backs import PutBacks
from raftkv.runtime.member import Member

PROBE_BYTES: Final = 4
"""The header of the reply. A proxy may need several writes to notice a reset and pass it on."""

PROBE_INTERVAL_MS: Final = 50


class Worker(PartClient, Protocol):
    db: int
    hidden_replies: int
    huge_reply: HugeReplySender | None

    def send_soon(self, data: bytes) -> None: ...

    def answer_in_pieces(self, pieces: Iterator[bytes], reply_bytes: int, *, is_deferred: bool = False) -> NoReply: ...


class _Probe(msgspec.Struct, eq=False):
    first_piece: bytes
    put_back: Callable[[], None]
    sent_bytes: int = 0
    due_ms: int = 0


class FirstTries(FrontendPart[Worker]):
    def __init__(self, member: Member, put_backs: PutBacks) -> None:
        super().__init__(member)
        self.in_flight: set[Worker] = set()
        self._put_backs = put_backs
        self._probes: dict[Worker, _Probe] = {}
        self._half_closed: set[Worker] = set()
        """Clients that have passed a probe, so that their further replies need none."""

    @property
    def unsettled(self) -> int:
        """How many are in flight for clients that are gone."""
        return sum(client.closed for client in self.in_flight)

    def answer(self, client: Worker, argv: list[bytes], reply: Reply) -> None:
        """Send the reply of a first try, or put its job back."""
        may_be_gone = client.closed or (client.ending and client not in self._half_closed)
        if may_be_gone and not client.hidden_replies and self._put_backs.has_job(argv, reply):
            put_back = partial(self._put_backs.submit, argv, client.db, reply)
            if not client.closed:
                return self._begin_probe(client, reply, put_back)
            put_back()
        return client.answer(reply, client.resp3)

    def _begin_probe(self, client: Worker, reply: Reply, put_back: Callable[[], None]) -> None:
        pieces = pieces_of([reply], client.resp3)
        probe = self._probes[client] = _Probe(next(pieces), put_back)
        client.answer_in_pieces(self._rest(client, pieces), kept_bytes(reply), is_deferred=True)
        self._advance(client, probe, self.member.now_ms())
        self.wake()

    def _rest(self, client: Worker, later_pieces: Iterator[bytes]) -> Iterator[bytes]:
        """The probe ends as soon as the connection asks for the rest of the reply."""
        probe = self._probes.pop(client)
        self._half_closed.add(client)
        yield probe.first_piece[probe.sent_bytes :]
        yield from later_pieces

    def on_tick(self, now_ms: int) -> bool:
        for client, probe in self._probes.items():
            if probe.due_ms <= now_ms:
                self._advance(client, probe, now_ms)
        return bool(self._probes)

    def _advance(self, client: Worker, probe: _Probe, now_ms: int) -> None:
        probe.due_ms = now_ms + PROBE_INTERVAL_MS
        if probe.sent_bytes < PROBE_BYTES:
            client.send_soon(probe.first_piece[probe.sent_bytes : probe.sent_bytes + 1])
            probe.sent_bytes += 1
        elif client.huge_reply is not None:
            client.huge_reply.schedule()

    def on_closed(self, client: Worker) -> None:
        self._half_closed.discard(client)
        if (probe := self._probes.pop(client, None)) is not None:
            probe.put_back()
