"""A slow command goes into the SLOWLOG of its client's member, also if another group executes it.

Only the leader of that group measures it. It sends `SlowCommand` ahead of the reply, so the other member still has the
command and its client. The parts of a cross-shard transaction stay in the SLOWLOG of the leaders that execute them.
"""

from collections.abc import Mapping, Sequence

from raftkv.machine.internal_commands import GROUPS
from raftkv.replica.forwarding.remote_replies import RemoteResponder
from raftkv.replica.part import Handlers, Part, ReplicaContext, Tick
from raftkv.replica.request import Request, Requester, apart
from raftkv.sharding.remote_group import RemoteGroup
from raftkv.wire.peer import SlowCommand

_Source = tuple[RemoteResponder, int]
"""Who has sent a command, and its `SlowCommand.position`."""


class SlowCommands(Part):
    def __init__(self, replica_context: ReplicaContext, remote: Mapping[int, RemoteGroup]) -> None:
        super().__init__(replica_context)
        self._remote = remote
        self._index(())

    # ---- at the leader

    def pass_on(self, argv: list[bytes], duration_ns: int) -> bool:
        """Tell the foreign member that has sent a command which is being executed. Returns whether there is one."""
        if self.replica_context.executing is not self._indexed:
            self._index(self.replica_context.executing)
        source = self._sources.get(id(self.replica_context.state.meter.outermost(argv)))
        if source is None:
            return False
        responder, position = source
        inner = [] if responder.forward.commands[position] is argv else argv
        self.replica_context.links.send(
            responder.member, SlowCommand(responder.forward.request_id, position, inner, duration_ns)
        )
        return True

    def _index(self, requests: Sequence[Request]) -> None:
        """Index the commands of foreign members. With a low limit, all commands of an entry are slow, and a search for
        each would take too long."""
        self._indexed = requests
        self._sources: dict[int, _Source] = {}
        """By the `id` of the command."""

        for request in requests:
            if isinstance(request.responder, RemoteResponder) and request.responder.is_foreign:
                for position, argv in enumerate(request.responder.forward.commands):
                    if argv[0] != GROUPS:
                        self._sources[id(argv)] = request.responder, position

    def on_tick(self, tick: Tick) -> None:
        if self._indexed:
            self._index(())  # frees the commands

    # ---- at the client's member

    def messages(self) -> Handlers:
        return {SlowCommand: self._on_slow}

    def _on_slow(self, sender: int, slow: SlowCommand) -> None:
        remote = self._remote.get(self.replica_context.links.foreign.get(sender, 0))
        forwarded = None if remote is None else remote.forwarder.in_flight.get(slow.request_id)
        if forwarded is None or slow.position >= len(forwarded.message.commands):
            return
        sent = forwarded.message.commands[slow.position]
        client = _sender_at(forwarded.requests, slow.position)
        meter = self.replica_context.state.meter
        with meter.contained("slow commands"):
            meter.on_slow_elsewhere(slow.inner or sent, slow.duration_ns, client)


def _sender_at(requests: Sequence[Request], position: int) -> Requester | None:
    """Return the client of the command at this position among the joined requests."""
    for request in requests:
        if position >= request.admitted:
            position -= request.admitted
        elif request.clients > 1:
            return _sender_at(apart(request), position)
        else:
            return next(iter(request.senders), None)
    return None
