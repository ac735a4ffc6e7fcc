"""The leader of group 1 commits the batches of all members in rounds. `entries.py` has the protocol.

A group that does not vote in time is *silent*: the round goes on without the transactions that need this group, and so
do later rounds until it has answered. Their members send them again. So other transactions see one short pause.

The sequencer keeps nothing that matters. If it fails, the leaders finish its rounds (`resolver.py`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.commands.replies import Reply
from raftkv.group.deferral import give_replies
from raftkv.group.forwarding.leader_sync import LeaderSyncSender
from raftkv.group.forwarding.receiver import is_sent_again
from raftkv.group.part import Part, Tick
from raftkv.group.proposer import Proposer
from raftkv.group.request import Request
from raftkv.raft.state import Role
from raftkv.redis.copies.copying import KeyCopy
from raftkv.redis.engine.locks import union
from raftkv.settings import FIRST_GROUP
from raftkv.sharding.entries import change_in, groups_command
from raftkv.sharding.scatter import Plan, Routes, Step, StepResponder, run_plan, step_of, system_request
from raftkv.sharding.state import keyspace_of, shard_state
from raftkv.sharding.transactions.entries import (
    AGAIN,
    NOT_PREPARED,
    Abort,
    Commit,
    DecideRound,
    GroupWork,
    PrepareRound,
    Refusals,
    StoreEffects,
    SubmitBatch,
    Verdict,
    VoteCopies,
    decode_refusals,
)
from raftkv.sharding.transactions.limits import round_bytes_max, together_ms_max, vote_ms_max, waited_too_long_ms
from raftkv.wire.resp_values import error_in, value_of

_UNITS_PER_MS: Final = 100
"""A tenth of what an ordinary machine does, so that a round with large effects gets enough time."""


class _Round(msgspec.Struct, eq=False):
    """batches: those whose members wait for this round. work: by group.
    awaited: the groups whose votes are missing. prepared: those that have voted in time, and have locks.
    copies: those of the votes so far. None: the round needs none.
    executed: the transactions that were executed on them. None: it has not happened yet.
    unstored, stored_by_ms: the groups that have not confirmed their effects, and how long the round waits for them.
    """

    id: int
    fence: int
    began_ms: int
    batches: dict[Request, SubmitBatch]
    work: dict[int, GroupWork]
    refusals: Refusals = {}
    awaited: set[int] = set()
    prepared: list[int] = []
    copies: list[KeyCopy] | None = None
    full_groups: set[int] = set()
    executed: set[int] | None = None
    unstored: set[int] = set()
    stored_by_ms: int = 0

    def refuse(self, refusals: Refusals) -> None:
        self.refusals |= {id_: reason or self.refusals.get(id_, AGAIN) for id_, reason in refusals.items()}

    def postpone(self, work: GroupWork) -> None:
        for branch in work.branches():
            self.refusals.setdefault(branch.id, AGAIN)


class Sequencer(Part):
    def __init__(self, routes: Routes, proposer: Proposer, sync_sender: LeaderSyncSender) -> None:
        super().__init__(routes.group)
        sync_sender.forgetting.append(self._forget)
        self._routes = routes
        self._proposer = proposer
        self._state = shard_state(self.group.state.system_machine)
        self._waiting: dict[Request, SubmitBatch] = {}
        self._voting: _Round | None = None
        self._is_deciding = False
        self._committing: tuple[int, int] | None = None
        """The newest round whose `Commit` is on its way, and until when the next round waits for it. Conflicting keys
        would wait anyway, and meanwhile more batches arrive."""

        self._unanswered: set[int] = set()
        """The groups that have not answered their last `PrepareRound`."""

        self._vote_ms: dict[int, int] = {}
        """Group -> how long its last vote took."""

        self._finished: set[int] = set()
        """The noted rounds that all their groups have committed."""

    def take_batches(self, requests: list[Request]) -> None:
        """Take the batches out of the requests for the next entry."""
        for request in [each for each in requests if each.system and len(each.commands) == 1]:
            if (batch := change_in(request.commands[0], SubmitBatch)) is not None:
                requests.remove(request)
                self._waiting[request] = batch
                self.wake()

    def poll(self) -> bool:
        if self.group.may_propose:
            if self._voting is not None:
                self._go_on(self._voting)
            while self._waiting and self._may_begin:
                self._begin()
        return bool(self._waiting) or self._voting is not None

    def _go_on(self, round_: _Round) -> None:
        if round_.executed is None:
            if not self._has_waited_enough(round_):
                return
            for number in sorted(round_.awaited):
                round_.postpone(round_.work[number])
            if round_.copies is not None and round_.batches:
                self._execute(round_, round_.copies)
        is_storing = round_.unstored and all(map(self._routes.has_leader, round_.unstored))
        if not is_storing or self.group.node.now_ms >= round_.stored_by_ms:
            self._decide(round_)

    @property
    def _may_begin(self) -> bool:
        if self._voting is not None or self._is_deciding:
            return False
        return self._committing is None or self.group.node.now_ms > self._committing[1]

    # ---- voting

    def _begin(self) -> None:
        batches, node, table = self._next_batches(), self.group.node, self._state.transactions
        round_ = _Round(self.group.random.getrandbits(62), table.fence, node.now_ms, batches, _work_of(batches))
        for number in self._unanswered & round_.work.keys():
            round_.postpone(round_.work[number])
        self._finished &= table.committed.keys()
        unfinished = sorted(table.committed.keys() - self._finished)
        first = next(iter(batches.values()))
        round_.copies, bytes_max = ([], self._routes.executor.bytes_max) if first.has_copies else (None, 0)
        for number, work in round_.work.items():
            refusals = _refusals_in([work], round_.refusals)
            if _has_accepted(work, refusals):
                sequencer = node.id, node.term, self.group.state.applied
                prepare = PrepareRound(
                    round_.id, *sequencer, round_.fence, unfinished, first.database, work, refusals, bytes_max
                )
                round_.awaited.add(number)
                self._unanswered.add(number)
                self._routes.ask(number, prepare, partial(self._on_vote, round_, number))
        self._voting = round_
        if not round_.awaited:
            self._decide(round_)

    def _next_batches(self) -> dict[Request, SubmitBatch]:
        """Take the oldest batch, and those that can share its round."""
        oldest, room_bytes = next(iter(self._waiting.values())), round_bytes_max(self.group)
        chosen = []
        for request, batch in self._waiting.items():
            is_alike = _kind_of(batch) == _kind_of(oldest)
            if batch is oldest or (is_alike and request.size_bytes <= room_bytes):
                chosen.append(request)
                room_bytes -= request.size_bytes
        # A watch has to wait for the next round if an earlier transaction may write its key.
        chosen.sort(key=lambda request: not self._waiting[request].has_watches)
        return {request: self._waiting.pop(request) for request in chosen}

    def _on_vote(self, round_: _Round, number: int, reply: Reply) -> None:
        self._unanswered.discard(number)
        has_voted = error_in(reply) is None
        if has_voted:
            self._vote_ms[number] = self.group.node.now_ms - round_.began_ms
        if has_voted and round_ is self._voting and round_.executed is None:
            vote = value_of(reply)
            if round_.copies is not None:
                vote, copied = vote[0], msgspec.msgpack.decode(vote[1], type=VoteCopies)
                round_.copies += copied.copies
                round_.refuse(copied.refusals)
                if copied.memory_is_full:
                    round_.full_groups.add(number)
            round_.refuse(refusals := decode_refusals(vote))
            if _has_accepted(round_.work[number], refusals):
                round_.prepared.append(number)
        else:
            round_.postpone(round_.work[number])
            self._abort(round_, [number])
        round_.awaited.remove(number)
        self.wake()

    def _has_waited_enough(self, round_: _Round) -> bool:
        waited_ms = self.group.node.now_ms - round_.began_ms
        return not any(
            self._routes.has_leader(number) and waited_ms < vote_ms_max(self.group, self._vote_ms.get(number, 0))
            for number in round_.awaited
        )

    # ---- writes on copies

    def _execute(self, round_: _Round, copies: list[KeyCopy]) -> None:
        digest = keyspace_of(self._state).scripts.libraries_digest
        branches = (branch for work in round_.work.values() for branch in work.branches())
        round_.refuse({branch.id: AGAIN for branch in branches if branch.libraries not in (b"", digest)})
        database, transactions = next(iter(round_.batches.values())).database, _accepted_in(round_)
        result = self._routes.executor.write(transactions, database, copies, round_.full_groups)
        round_.refuse(result.refusals)
        round_.executed, round_.unstored = transactions.keys() - result.refusals.keys(), set(result.commands)
        slowest_ms = max((self._vote_ms.get(number, 0) for number in round_.unstored), default=0)
        wait_ms = vote_ms_max(self.group, slowest_ms) + result.units // _UNITS_PER_MS
        round_.stored_by_ms = self.group.node.now_ms + wait_ms
        for number, commands in result.commands.items():
            self._routes.ask(number, StoreEffects(round_.id, commands), partial(self._on_stored, round_, number))

    def _on_stored(self, round_: _Round, number: int, reply: Reply) -> None:
        if error_in(reply) is None:
            round_.unstored.remove(number)
            if isinstance(stored := value_of(reply), list):
                round_.refuse(decode_refusals(stored[0]))
        else:
            round_.stored_by_ms = 0
        self.wake()

    # ---- deciding

    def _decide(self, round_: _Round) -> None:
        users_index = self._state.system.users.index
        _send_back(self._take(lambda _, batch: batch.users_index < users_index))
        if round_.executed and (round_.unstored or not round_.executed.isdisjoint(round_.refusals)):
            round_.refuse(dict.fromkeys(round_.executed, AGAIN))  # each may depend on the one that is missing
        self._voting = None
        verdicts = {
            request: Verdict(round_.id, _refusals_in(batch.work.values(), round_.refusals))
            for request, batch in round_.batches.items()
        }
        if not any(_has_accepted(round_.work[number], round_.refusals) for number in round_.prepared):
            for request, verdict in verdicts.items():
                give_replies(request.responder, [msgspec.msgpack.encode(verdict.refusals)])
            self._abort(round_, round_.prepared)
            return
        decision = DecideRound(round_.id, self.group.node.term, round_.fence, round_.prepared, list(round_.refusals))
        own = system_request(groups_command(decision))
        own.responder = StepResponder(own, partial(self._on_decided, round_, decision))
        own.route, own.since_ms = Step(group=FIRST_GROUP), self.group.node.now_ms
        named = [
            replace(request, commands=[groups_command(verdict)], size_bytes=0, cost=0)
            for request, verdict in verdicts.items()
        ]
        self._is_deciding = True
        self._proposer.propose_requests([own, *named])

    def _on_decided(self, round_: _Round, decision: DecideRound, replies: list[Reply]) -> None:
        self._is_deciding = False
        self.wake()
        if error_in(replies[0]) is not None:
            return  # it may still be committed
        if value_of(replies[0]):
            now_ms = self.group.node.now_ms
            self._committing = round_.id, now_ms + min(now_ms - round_.began_ms, together_ms_max(self.group))
            run_plan(self._routes, self._commit(decision))
        else:
            self._abort(round_, round_.prepared)

    def _commit(self, decision: DecideRound) -> Plan[None]:
        commit = system_request(groups_command(Commit(decision.id, decision.left_out)))
        is_done_here = decision.id not in self._state.transactions.prepared
        groups = [number for number in decision.groups if number != FIRST_GROUP or not is_done_here]
        replies = (yield {number: step_of(commit, Step(group=number)) for number in groups}) if groups else {}
        if not any(error_in(reply) for [reply] in replies.values()):
            self._finished.add(decision.id)
        if self._committing is not None and self._committing[0] == decision.id:
            self._committing = None
            self.wake()

    def _abort(self, round_: _Round, groups: list[int]) -> None:
        for number in groups:
            self._routes.ask(number, Abort(round_.id), lambda _: None)

    # ---- batches that are not decided here

    def _take(self, is_taken: Callable[[Request, SubmitBatch], bool]) -> list[Request]:
        """Take batches from the queue, and from the round that is being voted on."""
        taken = [request for request, batch in self._waiting.items() if is_taken(request, batch)]
        for request in taken:
            del self._waiting[request]
        if (round_ := self._voting) is not None:
            for request in [request for request, batch in round_.batches.items() if is_taken(request, batch)]:
                taken.append(request)
                for work in round_.batches.pop(request).work.values():
                    round_.postpone(work)
        return taken

    def _forget(self, member: int) -> None:
        self._take(lambda request, _: is_sent_again(request, member))

    def on_role(self, entered: Sequence[Role]) -> None:
        if not entered:
            return
        self.group.pending.requeue(self._take(lambda *_: True))
        if self._voting is not None:
            self._abort(self._voting, self._voting.prepared)
            self._voting = None

    def on_tick(self, tick: Tick) -> None:
        since_ms = waited_too_long_ms(self.group, tick)
        _send_back(self._take(lambda request, _: request.since_ms < since_ms))


def _send_back(requests: list[Request]) -> None:
    for request in requests:
        give_replies(request.responder, [NOT_PREPARED])


def _kind_of(batch: SubmitBatch) -> object:
    return batch.database, batch.is_flush, batch.has_copies


def _accepted_in(round_: _Round) -> dict[int, dict[int, list[bytes]]]:
    """Return transaction -> group -> the first command of its branch, in the order of execution."""
    accepted = defaultdict[int, dict[int, list[bytes]]](dict)
    for batch in round_.batches.values():
        branches = ((number, each) for number, work in batch.work.items() for each in work.branches(round_.refusals))
        for number, branch in sorted(branches, key=lambda each: each[1].id):
            accepted[branch.id][number] = branch.commands[0]
    return accepted


def _work_of(batches: dict[Request, SubmitBatch]) -> dict[int, GroupWork]:
    """Join the batches. They have the same order in all groups."""
    of_groups = defaultdict[int, list[GroupWork]](list)
    for batch in batches.values():
        for number, work in batch.work.items():
            of_groups[number].append(work)
    return {
        number: GroupWork(
            union([work.read for work in own]),
            union([work.written for work in own]),
            [each for work in own for each in work.sub_batches],
        )
        for number, own in of_groups.items()
    }


def _refusals_in(works: Iterable[GroupWork], refusals: Refusals) -> Refusals:
    if not refusals:  # so the branches stay packed
        return {}
    return {branch.id: refusals[branch.id] for work in works for branch in work.branches() if branch.id in refusals}


def _has_accepted(work: GroupWork, refusals: Refusals) -> bool:
    return not refusals or any(work.branches(refusals))
