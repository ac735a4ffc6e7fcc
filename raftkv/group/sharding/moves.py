"""The leader of the source hands a database over. `group/system/groups.py` has the entries.

It keeps nothing but its progress. After a failure or a failover, the state says what is left: `Give` if the database is
still here, and otherwise all `Keep` and `Take` again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final

from raftkv.commands.replies import Error
from raftkv.group.part import Applied, Part, ReplicaContext, Tick
from raftkv.group.proposer import Proposer
from raftkv.group.sharding.routing import Routing
from raftkv.group.system.group_changes import keyspace_of
from raftkv.group.system.groups import Give, Keep, Move, Take, groups_command
from raftkv.group.system.sessions import Session
from raftkv.raft.state import Role

KEEP_BYTES: Final = 64 * 1024
"""A `Keep` takes no further sessions once it has this size."""

_NUMBER_BYTES: Final = 16
_ID_MAX: Final = 2**63 - 1


class Moves(Part):
    def __init__(self, group: ReplicaContext, proposer: Proposer, routing: Routing) -> None:
        super().__init__(group)
        self._proposer = proposer
        self._routing = routing
        self._system_machine = group.state.system_machine
        self._steps: Iterator[Keep | Take] | None = None
        """What is left to send for `_move`. None: begin anew."""

        self._move: Move | None = None

    def on_role(self, entered: Sequence[Role]) -> None:
        if entered:
            self._steps = None

    def on_tick(self, tick: Tick) -> None:
        self._look()

    def on_applied(self, applied: Applied) -> None:
        if applied.is_system:
            self.wake()

    def poll(self) -> bool:
        self._look()
        return False

    def _look(self) -> None:
        table = self._system_machine.groups
        if table is None or (move := table.move) is None or move.source != table.number or not self.group.may_propose:
            return
        owner = table.owner_of(move.database)
        if owner.version < move.version:
            self._proposer.propose_alone(groups_command(Give(move)))
        elif owner.group == move.target and (self._steps is None or move != self._move):
            self._move, self._steps = move, self._changes(move)
            self._go_on(self._steps, None)

    def _go_on(self, steps: Iterator[Keep | Take], error: Error | None) -> None:
        """Send the next change, now that the target has applied the last one."""
        if steps is not self._steps:
            return
        if error is not None:
            self._steps = None
        elif (change := next(steps, None)) is not None:
            self._routing.submit_change(change.move.target, change, partial(self._go_on, steps))

    def _changes(self, move: Move) -> Iterator[Keep | Take]:
        """The sessions are read as they are at each step. They have all numbers that were applied before `Give`."""
        keyspace, sessions = keyspace_of(self._system_machine), self._system_machine.sessions
        for text in list(keyspace.scripts.loaded.values()):
            yield Keep(move, 0, -1, {}, [text])
        part: dict[int, Session] = {}
        first = size_bytes = 0
        for session_id in sorted(sessions.table):
            if (session := sessions.table.get(session_id)) is not None:
                part[session_id] = session
                size_bytes += session.reply_bytes + _NUMBER_BYTES * (4 + len(session.applied))
            if size_bytes >= KEEP_BYTES:
                yield Keep(move, first, session_id, part, [])
                part, first, size_bytes = {}, session_id + 1, 0
        yield Keep(move, first, _ID_MAX, part, [])
        yield Take(move, keyspace.watches.version)
