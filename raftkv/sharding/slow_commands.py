"""A slow command goes into the SLOWLOG of its client's member, also if another group executes it.

Only the leader of that group measures it. It sends `SlowCommand` ahead of the reply, so the other member still has the
command and its client. The parts of a cross-shard transaction stay in the SLOWLOG of the leaders that execute them.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence

from raftkv.group.forwarding.remote_replies import RemoteResponder
from raftkv.group.part import Handlers, Part, ReplicaContext, Tick
from raftkv.group.request import Request, Requester, apart
from raftkv.machine.envelope import commands_in
from raftkv.machine.internal_commands import GROUPS
from raftkv.sharding.remote_group import RemoteGroup
from raftkv.wire.peer import SlowCommand

_Key = int | tuple[bytes, ...]
"""The `id` of a command. A command inside another one is decoded anew, and so is known only by its arguments."""

_Source = tuple[RemoteResponder, int]
"""Who has sent a command, and its `SlowCommand.position`."""


class SlowCommands(Part):
    def __init__(self, group: ReplicaContext, remote: Mapping[int, RemoteGroup]) -> None:
        super().__init__(group)
        self._remote = remote
        self._index(())

    def _parts_of(self, argv: list[bytes]) -> list[list[bytes]]:
        return [] if argv[0] == GROUPS else commands_in(self.group.state.system_machine.inner(argv) or argv)

    # ---- at the leader

    def pass_on(self, argv: list[bytes], duration_ns: int) -> bool:
        """Tell the foreign member that has sent a command which is being executed. Returns whether there is one."""
        if self.group.executing is not self._indexed:
            self._index(self.group.executing)
        sources = self._sources.get(id(argv)) or self._sources.get(tuple(argv))
        if not sources:
            return False
        responder, position = sources.popleft()
        inner = [] if responder.forward.commands[position] is argv else argv
        self.group.links.send(responder.member, SlowCommand(responder.forward.request_id, position, inner, duration_ns))
        return True

    def _index(self, requests: Sequence[Request]) -> None:
        """With a low limit, all commands of an entry are slow, and a search for each would take too long."""
        self._indexed = requests
        self._sources: defaultdict[_Key, deque[_Source]] = defaultdict(deque)
        for request in requests:
            if isinstance(request.responder, RemoteResponder) and request.responder.is_foreign:
                for key, source in self._sources_in(request.responder):
                    self._sources[key].append(source)

    def _sources_in(self, responder: RemoteResponder) -> Iterator[tuple[_Key, _Source]]:
        for position, argv in enumerate(responder.forward.commands):
            for inner in self._parts_of(argv):
                yield id(argv) if inner is argv else tuple(inner), (responder, position)

    def on_tick(self, tick: Tick) -> None:
        if self._indexed:
            self._index(())  # frees the commands

    # ---- at the client's member

    def messages(self) -> Handlers:
        return {SlowCommand: self._on_slow}

    def _on_slow(self, sender: int, slow: SlowCommand) -> None:
        remote = self._remote.get(self.group.links.foreign.get(sender, 0))
        forwarded = None if remote is None else remote.forwarder.in_flight.get(slow.request_id)
        if forwarded is None or slow.position >= len(forwarded.message.commands):
            return
        sent = forwarded.message.commands[slow.position]
        client = _sender_at(forwarded.requests, slow.position)
        meter = self.group.state.meter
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
