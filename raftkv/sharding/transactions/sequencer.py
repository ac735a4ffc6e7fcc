"""The leader of group 1 commits the batches of all members in rounds. `entries.py` has the protocol.

A round passes through these phases. The next one can begin when it is past DECIDING::

    VOTING --> STORING (only with copies) --> DECIDING --> COMMITTING --> ENDED

It ends early if it has no transaction left, if its decision fails, or if this member stops leading before DECIDING.

A group that does not vote in time is *silent*: the round goes on without the transactions that need this group, and so
do later rounds until it has answered. Their members send them again. So other transactions see one short pause.
A group that has a dry run gets as much time as a long command. Otherwise its transaction could never commit.

The sequencer keeps nothing that matters. If it fails, the leaders finish its rounds (`resolver.py`).
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.replies import Reply
from raftkv.raft.state import Role
from raftkv.redis.copies.copying import KeyCopy
from raftkv.redis.engine.locks import union
from raftkv.replica.deferral import give_replies
from raftkv.replica.forwarding.leader_sync import LeaderSyncSender
from raftkv.replica.forwarding.receiver import is_sent_again
from raftkv.replica.part import Part, Tick
from raftkv.replica.proposer import Proposer
from raftkv.replica.request import Request
from raftkv.sharding.entries import change_in, groups_command
from raftkv.sharding.scatter import Plan, Routes, Step, StepResponder, run_plan, step_of, system_request
from raftkv.sharding.state import keyspace_of, shard_state
from raftkv.sharding.transactions.dry_run import dependents_of, has_dry_run
from raftkv.sharding.transactions.entries import (
    AGAIN,
    NOT_PREPARED,
    Abort,
    Commit,
    DecideRound,
    GroupWork,
    PrepareRound,
    Refusals,
    Resolve,
    StoreEffects,
    SubmitBatch,
    Verdict,
    VoteCopies,
    decode_refusals,
)
from raftkv.sharding.transactions.limits import (
    dry_run_ms_max,
    round_bytes_max,
    together_ms_max,
    vote_ms_max,
    waited_too_long_ms,
)
from raftkv.wire.resp_values import error_in, value_of

_UNITS_PER_MS: Final = 100
"""A tenth of what an ordinary machine does, so that a round with large effects gets enough time."""


class _Phase(Enum):
    VOTING = auto()
    STORING = auto()
    DECIDING = auto()
    COMMITTING = auto()
    ENDED = auto()


_NEXT_PHASES: Final = {
    _Phase.VOTING: (_Phase.STORING, _Phase.DECIDING, _Phase.ENDED),
    _Phase.STORING: (_Phase.DECIDING, _Phase.ENDED),
    _Phase.DECIDING: (_Phase.COMMITTING, _Phase.ENDED),
    _Phase.COMMITTING: (_Phase.ENDED,),
    _Phase.ENDED: (),
}


class _Round(msgspec.Struct, eq=False, kw_only=True):
    """One two-phase commit, as the sequencer tracks it.

    batches: the batches whose members wait for this round. work: their branches, by group.
    awaited: the groups whose votes are missing. prepared: the groups that have voted in time, and have locks.
    votes: group -> the transactions that it has refused. dry_runs: group -> whether it has one, if that was asked.
    due_ms: while STORING, when the round stops waiting for its groups. While COMMITTING, when the next round stops
        waiting for this one. Conflicting keys would wait anyway, and meanwhile more batches arrive.

    Only with `has_copies`:

    copies, full_groups: the keys that the votes have brought, and each full group with its `admits_moves`.
    executed: the transactions that were executed on the copies.
    unstored: the groups that have not confirmed their effects. has_store_failed: whether one has replied an error.
    """

    id: int
    fence: int
    began_ms: int
    database: int
    batches: dict[Request, SubmitBatch]
    work: dict[int, GroupWork]
    phase: _Phase = _Phase.VOTING
    refusals: Refusals = {}
    awaited: set[int] = set()
    prepared: list[int] = []
    votes: dict[int, Refusals] = {}
    dry_runs: dict[int, bool] = {}
    due_ms: int = 0
    has_copies: bool
    copies: list[KeyCopy] = []
    full_groups: dict[int, bool] = {}
    executed: set[int] = set()
    unstored: set[int] = set()
    has_store_failed: bool = False

    def enter(self, phase: _Phase) -> None:
        assert phase in _NEXT_PHASES[self.phase], (self.phase, phase)
        self.phase = phase

    def refuse(self, refusals: Refusals) -> None:
        self.refusals |= {id_: reason or self.refusals.get(id_, AGAIN) for id_, reason in refusals.items()}

    def postpone(self, work: GroupWork) -> None:
        for branch in work.branches():
            self.refusals.setdefault(branch.id, AGAIN)


class Sequencer(Part):
    def __init__(self, routes: Routes, proposer: Proposer, sync_sender: LeaderSyncSender) -> None:
        super().__init__(routes.replica_context)
        sync_sender.forgetting.append(self._forget)
        self._routes = routes
        self._proposer = proposer
        self._state = shard_state(self.replica_context.state.system_machine)
        self._waiting: dict[Request, SubmitBatch] = {}
        self._round: _Round | None = None
        """The newest round, until it ends."""

        self._unanswered: set[int] = set()
        """The groups that have not answered their last `PrepareRound`."""

        self._vote_ms: dict[int, int] = {}
        """Group -> how long its last vote took."""

        self._finished: set[int] = set()
        """The decided rounds that all their groups have committed."""

    def take_batches(self, requests: list[Request]) -> None:
        """Take the batches out of the requests for the next entry. A `Resolve` that would end a round during its dry
        run has to be sent again."""
        for request in [each for each in requests if each.system and len(each.commands) == 1]:
            if (batch := change_in(request.commands[0], SubmitBatch)) is not None:
                requests.remove(request)
                self._waiting[request] = batch
                self.wake()
            elif self._would_end_dry_run(request):
                requests.remove(request)
                _send_back([request])

    def _would_end_dry_run(self, request: Request) -> bool:
        resolve = None if self._round is None else change_in(request.commands[0], Resolve)
        return resolve is not None and self._round is not None and resolve.id == self._round.id and self._has_dry_run

    def poll(self) -> bool:
        if self.replica_context.may_propose:
            if (round_ := self._open_round) is not None:
                self._advance(round_)
            while self._waiting and self._may_begin:
                self._begin()
        return bool(self._waiting) or self._open_round is not None

    @property
    def _open_round(self) -> _Round | None:
        """The round whose transactions can still be left out."""
        if self._round is not None and self._round.phase in (_Phase.VOTING, _Phase.STORING):
            return self._round
        return None

    @property
    def _has_dry_run(self) -> bool:
        """Whether the open round may be slow because of one."""
        round_ = self._open_round
        return round_ is not None and any(self._is_in_dry_run(round_, number) for number in round_.work)

    def _is_in_dry_run(self, round_: _Round, number: int) -> bool:
        """Whether a dry run may be the reason why a group has not answered. With copies, it follows the effects."""
        if round_.has_copies and round_.phase is _Phase.VOTING:
            return False
        if number not in round_.dry_runs:
            round_.dry_runs[number] = has_dry_run(keyspace_of(self._state), round_.work[number])
        return round_.dry_runs[number] and self.replica_context.node.now_ms - round_.began_ms < dry_run_ms_max(
            self.replica_context
        )

    @property
    def has_round(self) -> bool:
        return self._round is not None

    @property
    def _may_begin(self) -> bool:
        if self.replica_context.is_winding_down:
            return False
        if self._round is None:
            return True
        return self._round.phase is _Phase.COMMITTING and self.replica_context.node.now_ms > self._round.due_ms

    def _advance(self, round_: _Round) -> None:
        if round_.phase is _Phase.VOTING and self._has_waited_enough(round_):
            self._end_voting(round_)
        if round_.phase is _Phase.STORING and not self._awaits_storing(round_):
            self._decide(round_)

    def _end(self, round_: _Round) -> None:
        round_.enter(_Phase.ENDED)
        if round_ is self._round:
            self._round = None

    # ---- voting

    def _begin(self) -> None:
        assert self._may_begin, "only one round is undecided at a time"
        table = self._state.transactions
        batches = self._next_batches()
        first = next(iter(batches.values()))
        round_ = _Round(
            id=self.replica_context.random.getrandbits(62),
            fence=table.fence,
            began_ms=self.replica_context.node.now_ms,
            database=first.database,
            batches=batches,
            work=_work_of(batches),
            has_copies=first.has_copies,
        )
        self._round = round_
        for number in self._unanswered & round_.work.keys():
            round_.postpone(round_.work[number])
        self._finished &= table.committed.keys()
        unfinished = sorted(table.committed.keys() - self._finished)
        for number in round_.work:
            self._ask_for_vote(round_, number, unfinished)
        if not round_.awaited:
            self._decide(round_)

    def _ask_for_vote(self, round_: _Round, number: int, unfinished: list[int]) -> None:
        work = round_.work[number]
        refusals = _refusals_in([work], round_.refusals)
        if not _has_accepted(work, refusals):
            return
        prepare = PrepareRound(
            id=round_.id,
            member=self.replica_context.node.id,
            term=self.replica_context.node.term,
            index=self.replica_context.state.applied,
            fence=round_.fence,
            unfinished=unfinished,
            database=round_.database,
            work=work,
            refusals=refusals,
            copy_bytes_max=self._routes.executor.bytes_max if round_.has_copies else 0,
        )
        round_.awaited.add(number)
        self._unanswered.add(number)
        self._routes.ask(number, prepare, partial(self._on_vote, round_, number))

    def _next_batches(self) -> dict[Request, SubmitBatch]:
        """Take the oldest batch, and those that can share its round."""
        oldest = next(iter(self._waiting.values()))
        room_bytes = round_bytes_max(self.replica_context)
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
        assert number in round_.awaited, "a group votes once"
        self._unanswered.discard(number)
        has_voted = error_in(reply) is None
        if has_voted:
            self._vote_ms[number] = self.replica_context.node.now_ms - round_.began_ms
        if has_voted and round_.phase is _Phase.VOTING:
            vote = value_of(reply)
            if round_.has_copies:
                vote, packed_copies = vote
                copied = msgspec.msgpack.decode(packed_copies, type=VoteCopies)
                round_.copies += copied.copies
                round_.refuse(copied.refusals)
                if copied.memory_is_full:
                    round_.full_groups[number] = copied.admits_moves
            refusals = round_.votes[number] = decode_refusals(vote)
            round_.refuse(refusals)
            if _has_accepted(round_.work[number], refusals):
                round_.prepared.append(number)
        else:
            round_.postpone(round_.work[number])
            self._abort(round_, [number])
        round_.awaited.remove(number)
        self.wake()

    def _has_waited_enough(self, round_: _Round) -> bool:
        waited_ms = self.replica_context.node.now_ms - round_.began_ms
        return not any(
            self._routes.has_leader(number)
            and (
                waited_ms < vote_ms_max(self.replica_context, self._vote_ms.get(number, 0))
                or self._is_in_dry_run(round_, number)
            )
            for number in round_.awaited
        )

    def _end_voting(self, round_: _Round) -> None:
        for number in sorted(round_.awaited):
            round_.postpone(round_.work[number])
        if round_.has_copies and round_.batches:
            self._execute(round_)
        else:
            self._decide(round_)

    # ---- writes on copies

    def _execute(self, round_: _Round) -> None:
        round_.enter(_Phase.STORING)
        digest = keyspace_of(self._state).scripts.libraries_digest
        branches = (branch for work in round_.work.values() for branch in work.branches())
        round_.refuse({branch.id: AGAIN for branch in branches if branch.libraries not in (b"", digest)})
        transactions = _accepted_in(round_)
        result = self._routes.executor.write(transactions, round_.database, round_.copies, round_.full_groups)
        round_.refuse(result.refusals)
        round_.executed = transactions.keys() - result.refusals.keys()
        round_.unstored = set(result.commands)
        slowest_ms = max((self._vote_ms.get(number, 0) for number in round_.unstored), default=0)
        wait_ms = vote_ms_max(self.replica_context, slowest_ms) + result.units // _UNITS_PER_MS
        round_.due_ms = self.replica_context.node.now_ms + wait_ms
        for number, commands in result.commands.items():
            self._routes.ask(number, StoreEffects(round_.id, commands), partial(self._on_stored, round_, number))

    def _on_stored(self, round_: _Round, number: int, reply: Reply) -> None:
        assert number in round_.unstored, "a group confirms its effects once"
        if error_in(reply) is None:
            round_.unstored.remove(number)
            if isinstance(stored := value_of(reply), list):
                round_.refuse(decode_refusals(stored[0]))
        else:
            round_.has_store_failed = True
        self.wake()

    def _awaits_storing(self, round_: _Round) -> bool:
        if not round_.unstored or round_.has_store_failed:
            return False
        has_time = self.replica_context.node.now_ms < round_.due_ms or any(
            self._is_in_dry_run(round_, number) for number in round_.unstored
        )
        return has_time and all(map(self._routes.has_leader, round_.unstored))

    # ---- deciding

    def _decide(self, round_: _Round) -> None:
        assert round_ is self._open_round
        users_index = self._state.system.users.index
        _send_back(self._take(lambda _, batch: batch.users_index < users_index))
        if round_.executed and (round_.unstored or not round_.executed.isdisjoint(round_.refusals)):
            round_.refuse(dict.fromkeys(round_.executed, AGAIN))  # each may depend on the one that is missing
        if round_.refusals and not round_.has_copies:
            self._postpone_dependents(round_)
        verdicts = {
            request: Verdict(round_.id, _refusals_in(batch.work.values(), round_.refusals))
            for request, batch in round_.batches.items()
        }
        if not any(_has_accepted(round_.work[number], round_.refusals) for number in round_.prepared):
            self._end(round_)
            for request, verdict in verdicts.items():
                give_replies(request.responder, [msgspec.msgpack.encode(verdict.refusals)])
            self._abort(round_, round_.prepared)
            return
        self._propose_decision(round_, verdicts)

    def _postpone_dependents(self, round_: _Round) -> None:
        """A dry run has assumed that all earlier transactions commit for which its group has voted."""
        keyspace = keyspace_of(self._state)
        numbers = [each for each in round_.prepared if not all(own.is_plain for own in round_.work[each].sub_batches)]
        while dependents := [
            id_
            for number in numbers
            for id_ in dependents_of(
                keyspace, round_.database, round_.work[number].branches(round_.votes[number]), round_.refusals
            )
        ]:
            round_.refuse(dict.fromkeys(dependents, AGAIN))

    def _propose_decision(self, round_: _Round, verdicts: dict[Request, Verdict]) -> None:
        """Each verdict takes the place of its batch in the log."""
        round_.enter(_Phase.DECIDING)
        decision = DecideRound(
            id=round_.id,
            term=self.replica_context.node.term,
            fence=round_.fence,
            groups=round_.prepared,
            left_out=list(round_.refusals),
        )
        own = system_request(groups_command(decision))
        own.responder = StepResponder(own, partial(self._on_decided, round_, decision))
        own.route = Step(group=FIRST_GROUP)
        own.since_ms = self.replica_context.node.now_ms
        named = [
            replace(request, commands=[groups_command(verdict)], size_bytes=0, cost=0)
            for request, verdict in verdicts.items()
        ]
        for request in named if any(round_.dry_runs.values()) else ():
            request.since_ms = own.since_ms  # the dry run may have taken all of its time
        self._proposer.propose_requests([own, *named])

    def _on_decided(self, round_: _Round, decision: DecideRound, replies: list[Reply]) -> None:
        assert round_.phase is _Phase.DECIDING
        self.wake()
        if error_in(replies[0]) is not None:
            self._end(round_)  # it may still be committed, so the leaders resolve it
        elif value_of(replies[0]):
            round_.enter(_Phase.COMMITTING)
            now_ms = self.replica_context.node.now_ms
            round_.due_ms = now_ms + min(now_ms - round_.began_ms, together_ms_max(self.replica_context))
            run_plan(self._routes, self._commit(round_, decision))
        else:
            self._end(round_)
            self._abort(round_, round_.prepared)

    def _commit(self, round_: _Round, decision: DecideRound) -> Plan[None]:
        commit = system_request(groups_command(Commit(decision.id, decision.left_out)))
        is_done_here = decision.id not in self._state.transactions.prepared
        groups = [number for number in decision.groups if number != FIRST_GROUP or not is_done_here]
        replies: dict[int, list[Reply]] = {}
        if groups:
            replies = yield {number: step_of(commit, Step(group=number)) for number in groups}
        if not any(error_in(reply) for [reply] in replies.values()):
            self._finished.add(decision.id)
        self._end(round_)
        self.wake()

    def _abort(self, round_: _Round, groups: list[int]) -> None:
        assert round_.phase is _Phase.ENDED or {*groups}.isdisjoint(round_.prepared), "these groups may have to commit"
        for number in groups:
            self._routes.ask(number, Abort(round_.id), lambda _: None)

    # ---- batches that are not decided here

    def _take(self, is_taken: Callable[[Request, SubmitBatch], bool]) -> list[Request]:
        """Take batches from the queue, and from the open round."""
        taken = [request for request, batch in self._waiting.items() if is_taken(request, batch)]
        for request in taken:
            del self._waiting[request]
        if (round_ := self._open_round) is not None:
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
        self.replica_context.pending.requeue(self._take(lambda *_: True))
        if (round_ := self._open_round) is not None:
            self._end(round_)
            self._abort(round_, round_.prepared)

    def on_tick(self, tick: Tick) -> None:
        since_ms = waited_too_long_ms(self.replica_context, tick)
        round_ = self._open_round

        def is_late(request: Request, _batch: SubmitBatch) -> bool:
            is_in_round = round_ is not None and request in round_.batches
            return request.since_ms < since_ms and not (is_in_round and self._has_dry_run)

        _send_back(self._take(is_late))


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
