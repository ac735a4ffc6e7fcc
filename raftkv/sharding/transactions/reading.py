"""A batch of reads across groups. It asks each group twice, and needs no entry (`redis/last_change.py`).

An MGET of keys in two groups must see one moment, but the groups answer at different times. The second round checks
that no key has changed since the first.
"""

from collections import defaultdict
from collections.abc import Callable
from typing import Final

import msgspec

from raftkv.commands.command import READ
from raftkv.commands.failures import OUTDATED
from raftkv.commands.replies import Reply
from raftkv.machine.internal_commands import exec_command, last_change_command
from raftkv.replica.part import Tick
from raftkv.replica.request import INTERNAL, Request
from raftkv.sharding.scatter import Plan, Routes, Step, run_plan
from raftkv.sharding.state import shard_state
from raftkv.sharding.transactions.limits import vote_ms_max
from raftkv.sharding.transactions.splitting import SplitRequest, with_replies
from raftkv.wire.resp_values import error_in, is_null, unavailability_in, value_of

CONFLICTS_MIN: Final = 3
CONTENDED_MS: Final = 1000

_NO_COMMANDS: Final = exec_command([], {}, [])


class Contention:
    """Reads that keep conflicting with writes skip their attempt without locks for a while."""

    def __init__(self) -> None:
        self._conflicts = 0
        self._last_ms = 0

    def on_attempt(self, now_ms: int, *, has_conflict: bool) -> None:
        self._conflicts = self._conflicts + 1 if has_conflict else 0
        self._last_ms = now_ms

    def is_high(self, now_ms: int) -> bool:
        return self._conflicts >= CONFLICTS_MIN and now_ms - self._last_ms < CONTENDED_MS


class ReadBatch:
    """The requests have one database, placement and RESP version.

    on_conflict: takes each of them if any key of the batch is locked or has changed.
    on_silence: takes each of them if a group does not answer.
    """

    def __init__(
        self,
        routes: Routes,
        requests: list[SplitRequest],
        *,
        on_conflict: Callable[[SplitRequest], None],
        on_silence: Callable[[SplitRequest], None],
    ) -> None:
        self.began_ms = routes.replica_context.node.now_ms
        self.is_over = self.has_conflict = False
        self._routes = routes
        self._requests = requests
        self._on_conflict = on_conflict
        self._on_silence = on_silence
        self._system = routes.replica_context.state.system_machine
        self._users_index = self._system.users.index
        self._keys = defaultdict[int, list[bytes]](list)
        commands = defaultdict[int, list[list[bytes]]](list)
        for request in requests:
            for group, own in request.of_group.items():
                self._keys[group] += own.used.keys
                commands[group] += request.commands_for(group)
        cost = sum([each.request.cost for each in requests])
        self._reads = {
            group: self._step(group, [last_change_command(keys, _NO_COMMANDS), *commands[group]], cost)
            for group, keys in self._keys.items()
        }
        self.size_bytes = max(step.size_bytes for step in self._reads.values())

    def _step(self, group: int, commands: list[list[bytes]], cost: int = 0) -> Request:
        """The owner checks a digest of slots much faster than keys. But during a move, digests are often outdated."""
        first = self._requests[0]
        table = shard_state(self._system).groups
        is_moving = table is None or table.move is not None
        slots_digest = b"" if is_moving else first.placement.slots_digest(group, first.database)
        databases = dict.fromkeys(range(len(commands)), first.database) if first.database else {}
        size_bytes = len(msgspec.msgpack.encode((commands, databases)))
        step = Request(READ, commands, databases, size_bytes, first.request.responder, INTERNAL, cost=cost)
        step.goes_alone = True
        step.route = Step(group=group, placement=first.placement, slots_digest=slots_digest)
        return step

    def send(self) -> None:
        run_plan(self._routes, self._plan())

    def _plan(self) -> Plan[None]:
        first = yield self._reads
        if not self._may_continue(first):
            return
        second = yield {group: self._step(group, [last_change_command(keys)]) for group, keys in self._keys.items()}
        if not self._may_continue(second):
            return
        if any(value_of(index) > value_of(first[group][0])[0] for group, [index] in second.items()):
            self._take_locks()
            return
        self.is_over = True
        for request, own in with_replies(self._requests, {group: replies[1:] for group, replies in first.items()}):
            request.answer(own)

    def _may_continue(self, replies: dict[int, list[Reply]]) -> bool:
        if self._system.users.index != self._users_index or any(own[0] is OUTDATED for own in replies.values()):
            self._hand_over(SplitRequest.retry)
        elif any(unavailability_in(own[-1]) for own in replies.values()):
            self._separate()
        elif any(is_null(own[0]) or error_in(own[0]) for own in replies.values()):  # an error, if it went into the log
            self._take_locks()
        return not self.is_over

    def on_tick(self, tick: Tick) -> None:
        if len(self._requests) > 1 and tick.now_ms - self.began_ms > vote_ms_max(self._routes.replica_context):
            self._separate()

    def _take_locks(self) -> None:
        self.has_conflict = True
        self._hand_over(self._on_conflict)

    def _separate(self) -> None:
        """A group does not answer, and some requests may not need it."""
        self._hand_over(self._on_silence)

    def _hand_over(self, take: Callable[[SplitRequest], None]) -> None:
        if not self.is_over:
            self.is_over = True
            for request in self._requests:
                take(request)
