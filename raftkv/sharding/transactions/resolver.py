"""The leader finishes the rounds and transactions whose coordinator is gone, and forgets those that are over.

`entries.py` has the entries. All of them may be repeated, so the leader keeps nothing that matters.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import islice
from typing import Final

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.replies import Reply
from raftkv.raft.state import Role
from raftkv.replica.part import Part, ReplicaContext, Tick
from raftkv.sharding.routing import Routing
from raftkv.sharding.state import shard_state
from raftkv.sharding.transactions.entries import Abort, AnyPrepare, Commit, Forget, Inquire, Resolve
from raftkv.sharding.transactions.limits import lock_ms_max
from raftkv.wire.resp_values import error_in, value_of

LOOK_INTERVAL_MS: Final = 50
FORGET_INTERVAL_MS: Final = 1000
INQUIRED_MAX: Final = 20_000
"""The most transactions that one entry names."""


class Resolver(Part):
    def __init__(self, replica_context: ReplicaContext, routing: Routing) -> None:
        super().__init__(replica_context)
        self._routing = routing
        self._state = shard_state(replica_context.state.system_machine)
        self._look_due_ms = self._forget_due_ms = 0
        self._inquired: set[int] = set()
        """The groups that have not answered their `Inquire` yet."""

        self._finished_elsewhere: dict[int, set[int]] = {}
        """Committed transaction -> the groups that have executed it."""

        self._resolving: dict[int, int | None] = {}
        """Prepared transaction -> from when on this leader may commit it. None: it waits for an answer."""

    def on_role(self, entered: Sequence[Role]) -> None:
        if entered:
            self._finished_elsewhere = {}
            self._resolving = {}

    def on_tick(self, tick: Tick) -> None:
        if self.replica_context.node.role is not Role.LEADER or tick.now_ms < self._look_due_ms:
            return
        self._look_due_ms = tick.now_ms + LOOK_INTERVAL_MS
        self._resolve_old(tick)
        if self._state.transactions.committed and tick.now_ms >= self._forget_due_ms:
            self._forget_due_ms = tick.now_ms + FORGET_INTERVAL_MS
            self._inquire()

    def _is_removed(self, number: int) -> bool:
        """A removed group has no locks and no commit records (`Mover`). One that is not listed yet is new."""
        listed = None if self._state.groups is None else self._state.groups.groups.get(number)
        return listed is not None and not listed.addresses

    # ---- locks

    def _resolve_old(self, tick: Tick) -> None:
        prepared = self._state.transactions.prepared
        settings = self.replica_context.settings
        self._resolving = {id_: due_ms for id_, due_ms in self._resolving.items() if id_ in prepared}
        age_ms_max = tick.now_ms - tick.timed_out_ms - settings.request_timeout_ms + lock_ms_max(self.replica_context)
        for id_, each in prepared.items():
            is_gone = self._is_coordinator_gone(each.prepare)
            if id_ not in self._resolving:
                if is_gone or self.replica_context.state.time.now_ms - each.time_ms > age_ms_max:
                    self._resolve(each.prepare)
            elif (due_ms := self._resolving[id_]) is not None and (is_gone or tick.now_ms >= due_ms):
                self._finish(Commit(id_))

    def _is_coordinator_gone(self, prepare: AnyPrepare) -> bool:
        node = self.replica_context.node
        links = self.replica_context.links
        member = prepare.member
        first = node if self._routing.number == FIRST_GROUP else self._routing.remote_group(FIRST_GROUP)
        if prepare.is_orphaned_in(first.term):
            return True
        return member != node.id and member not in links.connected and member not in links.foreign

    def _resolve(self, prepare: AnyPrepare) -> None:
        self._resolving[prepare.id] = None
        if self._is_removed(prepare.decider):
            self._finish(Abort(prepare.id))
        else:
            self._routing.ask(prepare.decider, Resolve(prepare.id, prepare.fence), partial(self._on_resolved, prepare))

    def _on_resolved(self, prepare: AnyPrepare, reply: Reply) -> None:
        if error_in(reply) is not None:
            self._resolving.pop(prepare.id, None)
        elif not (record := value_of(reply)):
            self._finish(Abort(prepare.id))
        elif prepare.commit_has_reply:  # the client's member may have just heard the decision, too, so it goes first
            self._resolving[prepare.id] = (
                self.replica_context.node.now_ms + self.replica_context.settings.raft.election_timeout_ms_max
            )
        else:
            left_out = record if isinstance(record, list) else []
            self._finish(Commit(prepare.id, left_out))

    def _finish(self, change: Commit | Abort) -> None:
        def on_end(_: Reply) -> None:
            self._resolving.pop(change.id, None)

        self._resolving[change.id] = None
        self._routing.ask(self._routing.number, change, on_end)

    # ---- commit records

    def _inquire(self) -> None:
        committed = self._state.transactions.committed
        by_group = defaultdict[int, list[int]](list)
        self._finished_elsewhere = {id_: self._finished_elsewhere.get(id_, set()) for id_ in committed}
        for id_, others in committed.items():
            for number in others:
                if number not in self._finished_elsewhere[id_]:
                    by_group[number].append(id_)
        for number, all_ids in by_group.items():
            ids = all_ids[:INQUIRED_MAX]
            if self._is_removed(number):
                self._on_inquired(number, ids, [])
            elif number not in self._inquired:
                self._inquired.add(number)
                self._routing.ask(number, Inquire(ids), partial(self._on_inquired, number, ids))
        self._forget(self._finished_elsewhere)

    def _on_inquired(self, number: int, ids: list[int], reply: Reply) -> None:
        self._inquired.discard(number)
        if error_in(reply) is None:
            finished = {*ids}.difference(value_of(reply)) & self._finished_elsewhere.keys()
            for id_ in finished:
                self._finished_elsewhere[id_].add(number)
            self._forget(sorted(finished))

    def _forget(self, ids: Iterable[int]) -> None:
        committed = self._state.transactions.committed
        finished = self._finished_elsewhere
        over = (id_ for id_ in ids if id_ in committed and finished[id_].issuperset(committed[id_]))
        if forgotten := list(islice(over, INQUIRED_MAX)):
            self._routing.ask(self._routing.number, Forget(forgotten), lambda _: None)
