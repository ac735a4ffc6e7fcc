"""Load shedding: an overloaded member refuses the queued requests of clients that have left.

Otherwise it would work only for clients that have timed out, while the next ones time out behind them.

A client may also send, close, and rely on the execution. So a wait is measured in the time that this member has spent
executing commands (`Meter.work_ns`). A connection has one request in flight, so that is the work of other clients, and
neither its own backlog nor a slow disk counts. An election starts the measurement anew.

Other members tell the leader when all clients of a `Forward` have left. Since that may never happen, a `Forward` also
times out by this measure. `timeouts.py` would excuse all the time that the leader is busy.
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from raftkv.commands.command import ADMIN
from raftkv.commands.failures import OVERLOADED
from raftkv.raft.state import Role
from raftkv.replica.abandoned import SHED_AFTER_MS, has_left, is_abandoned, shed
from raftkv.replica.forwarding.forwarder import Forwarder
from raftkv.replica.forwarding.remote_replies import RemoteResponder
from raftkv.replica.part import Handlers, Part, ReplicaContext, Tick
from raftkv.replica.proposer import Proposals
from raftkv.replica.request import Request, RequestBatch, apart
from raftkv.wire.peer import ForwardsAbandoned

NS_PER_MS: Final = 1_000_000


class Shedding(Part):
    def __init__(
        self, replica_context: ReplicaContext, follower_reads: RequestBatch, forwarder: Forwarder, proposals: Proposals
    ) -> None:
        super().__init__(replica_context)
        self._forwarder = forwarder
        self._proposals = proposals
        self._follower_reads = follower_reads
        self._meter = replica_context.state.meter
        self._elected_ns = 0
        """`Meter.work_ns` at the end of the last election."""

        self.on_settings()

    def is_backed_up(self, limit_ms: int) -> bool:
        """Whether a request has waited behind `limit_ms` of other commands, here or at the leader."""
        return any(self._waited_ms(request) >= limit_ms for request in self._oldest_requests())

    def _oldest_requests(self) -> Iterator[Request]:
        pending = self.replica_context.pending
        forwarded = (each.requests[0] for each in self._forwarder.in_flight.values() if each.message.kind != ADMIN)
        proposed = (request for each in self._proposals.waiting for request in each.requests)
        for queue in (pending.writes, pending.reads, self._follower_reads, forwarded, proposed):
            yield from islice(queue, 1)

    def on_resumed(self, now_ms: int) -> None:
        self.replica_context.old_writes.on_resumed(now_ms)

    def on_settings(self) -> None:
        """One long script is no overload, so it alone makes no request time out."""
        self._meter.work_step_ns_max = NS_PER_MS * max(
            SHED_AFTER_MS, self.replica_context.settings.request_timeout_ms // 2
        )

    def messages(self) -> Handlers:
        return {ForwardsAbandoned: self._on_abandoned}

    def _on_abandoned(self, sender: int, message: ForwardsAbandoned) -> None:
        pending, numbers = self.replica_context.pending, {*message.request_ids}
        for responder in (request.responder for request in (*pending.writes, *pending.reads)):
            if isinstance(responder, RemoteResponder) and responder.member == sender:
                responder.is_abandoned |= responder.forward.request_id in numbers

    def on_role(self, entered: Sequence[Role]) -> None:
        self._elected_ns = self._meter.work_ns

    def on_lead(self) -> None:
        self._elected_ns = self._meter.work_ns
        writes = self.replica_context.pending.writes
        writes.add_all(self.replica_context.without_old_writes(writes.take_all()))

    def on_tick(self, tick: Tick) -> None:
        replica_context = self.replica_context
        if replica_context.may_propose:
            self._shed_from(replica_context.pending.writes)
            self._shed_from(replica_context.pending.reads)
        elif replica_context.node.leader_id in replica_context.links.connected:
            self._shed_from(self._follower_reads)

    def _shed_from(self, queue: RequestBatch) -> None:
        due = {request for request in queue if self._is_due(request)}
        if not due:
            return
        refused = []
        for request in queue.take_all():
            for part in apart(request) if request in due else [request]:
                if request in due and (part.responder.remote or is_abandoned(part)):
                    refused.append(part)
                else:
                    queue.add(part)
        for request in refused:  # last, because a responder may submit more
            if request.responder.remote:
                request.responder.on_not_done(OVERLOADED)
            else:
                shed(request)

    def _waited_ms(self, request: Request) -> int:
        if request.since_work_ns is None:  # the request has come back from another shard
            request.since_work_ns = self._meter.work_ns
        return (self._meter.work_ns - max(request.since_work_ns, self._elected_ns)) // NS_PER_MS

    def _is_due(self, request: Request) -> bool:
        """Whether to refuse the request, or the commands of some of its clients."""
        waited_ms = self._waited_ms(request)
        if waited_ms < SHED_AFTER_MS or request.route is not None:
            return False
        if not isinstance(request.responder, RemoteResponder):
            return any(map(has_left, request.senders))
        is_late = waited_ms > self.replica_context.settings.request_timeout_ms
        return request.responder.is_abandoned or (is_late and bool(request.commands) and not request.system)
