"""The client's member coordinates commands whose keys are in several groups. They take effect at one moment.

**Writes** take two-phase commit (`entries.py`). The first attempt prepares all groups at once, and
gives up if a key is locked. The second one goes through the groups in ascending order, and waits for locks. So whoever
waits holds locks only in lower groups, and there is no deadlock.

**Reads** take two rounds and no entry (`redis/last_change.py`). After two attempts in vain, they go like writes.

If a slot moves meanwhile, everything is aborted, and the request is routed anew.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from raftkv.commands.command import READ, WRITE, Kind
from raftkv.commands.failures import (
    COMMIT_REPLY_LOST,
    LOCKED,
    NO_LEADER,
    OUTDATED,
    REPLY_TOO_LARGE,
    may_have_run,
)
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Reply
from raftkv.machine.envelope import Envelope
from raftkv.machine.internal_commands import last_change_command
from raftkv.replica.request import INTERNAL, Request
from raftkv.sharding.entries import groups_command, is_change
from raftkv.sharding.scatter import Plan, Routes, Step, run_plan
from raftkv.sharding.transactions.entries import Abort, Commit
from raftkv.sharding.transactions.splitting import TOO_LARGE, SplitRequest
from raftkv.sharding.transactions.unbatched.entries import Branch, Decide, Prepare
from raftkv.wire.limits import command_bytes
from raftkv.wire.resp_values import elements_of, error_in, is_array, is_null, unavailability_in, value_of

READ_ATTEMPTS: Final = 2


_Replies = dict[int, Reply]
_Rounds = Plan[_Replies | None]
"""Returns the replies to the branches, or None if nothing was done and another attempt may follow. Raises Refused, or
one of the following."""


class _WatchFailed(Exception):
    pass


class _MayBeDone(Exception):
    """Its argument is the error for the client."""


def coordinate(routing: Routes, request: SplitRequest) -> None:
    run_plan(routing, Coordinator(routing, request).plan())


class Coordinator:
    def __init__(self, routing: Routes, split: SplitRequest) -> None:
        self._routing, self._replica_context, self._split = routing, routing.replica_context, split
        self._request, self._placement, self._database = split.request, split.placement, split.database
        self._of_group = dict(sorted(split.of_group.items()))

    def _all_rounds(self) -> _Rounds:
        for number in filter(self._routing.is_down, self._of_group):
            raise Refused(NO_LEADER.in_group(number))
        if self._request.kind is READ and not any(own.used.slots for own in self._of_group.values()):
            for _ in range(READ_ATTEMPTS):
                if (replies := (yield from self._read())) is not None:
                    return replies
        if len(self._of_group) > 2 and (replies := (yield from self._commit(may_wait=False))) is not None:
            return replies
        return (yield from self._commit(may_wait=True))

    # ---- reads

    def _read(self) -> _Rounds:
        of_group = self._of_group.items()
        reads = {n: last_change_command(own.used.keys, self._split.exec_for(n, own.watched)) for n, own in of_group}
        self._check_size(reads.values())
        first = yield from self._round(READ, reads)
        if not _are_answers(first.values()):
            return None
        pairs = {number: elements_of(reply) for number, reply in first.items()}
        if any(is_null(reply) for _, reply in pairs.values()):
            raise _WatchFailed
        if not _are_answers(reply for _, reply in pairs.values()):
            return None
        second = yield from self._round(READ, {number: last_change_command(own.used.keys) for number, own in of_group})
        if not _are_answers(second.values()) or any(value_of(second[n]) > value_of(pairs[n][0]) for n in pairs):
            return None
        return {number: reply for number, (_, reply) in pairs.items()}

    # ---- two-phase commit

    def _branch(self, number: int) -> Branch:
        own = self._of_group[number]
        command = Envelope(self._split.exec_for(number, []), origin=self._split.origin).encode()
        return Branch(own.used, command, own.watched, self._request.kind is WRITE, self._split.is_pipeline)

    def _commit(self, *, may_wait: bool) -> _Rounds:
        *others, decider = self._of_group
        member, fence = self._replica_context.node.id, self._routing.fences.get(decider, 0)
        id_, asked = self._replica_context.random.getrandbits(62), list[int]()
        prepares = {n: groups_command(Prepare(id_, self._branch(n), member, decider, fence, may_wait)) for n in others}
        decision = groups_command(Decide(id_, self._branch(decider), others, fence))
        self._check_size([decision, *prepares.values()])
        try:
            for groups in [[number] for number in others] if may_wait else [others]:
                asked += groups
                votes = yield from self._round(WRITE, {number: prepares[number] for number in groups})
                _check_votes(votes.values())
            decided = yield from self._round(WRITE, {decider: decision})
            self._check_decision(decider, decided[decider])
        except (Refused, _WatchFailed) as failure:
            for number in asked:
                self._routing.ask(number, Abort(id_), lambda _: None)
            if isinstance(failure, Refused) and failure.reply == LOCKED:
                return None
            raise
        replies = (yield from self._round(WRITE, dict.fromkeys(others, groups_command(Commit(id_))))) | decided
        if REPLY_TOO_LARGE in map(error_in, replies.values()):
            raise Refused(TOO_LARGE) if self._request.kind is READ else _MayBeDone(REPLY_TOO_LARGE)
        for number in (number for number, reply in replies.items() if error_in(reply) is not None):
            raise _MayBeDone(COMMIT_REPLY_LOST.format(group=number))
        return replies

    def _check_size(self, commands: Iterable[list[bytes]]) -> None:
        if max(map(command_bytes, commands)) > self._replica_context.settings.message_bytes_max:
            raise Refused(TOO_LARGE)

    def _check_decision(self, decider: int, reply: Reply) -> None:
        """Check the decider's reply, and raise unless the transaction is committed. In doubt, the leaders finish it."""
        if (error := error_in(reply)) == REPLY_TOO_LARGE:
            return  # only a branch that was executed has such a reply
        if error is not None and may_have_run(error):
            raise _MayBeDone(error)
        _check_votes([reply])
        if not is_array(reply):
            self._routing.fences[decider] = value_of(reply)
            raise Refused(OUTDATED)

    # ---- sending and answering

    def plan(self) -> Plan[None]:
        try:
            replies = yield from self._all_rounds()
        except _WatchFailed:
            self._split.fail_watch()
        except Refused as refused:
            self._split.refuse(refused.reply)
        except _MayBeDone as doubt:
            self._split.tell_doubt(doubt.args[0])
        else:
            if replies is None:
                self._split.retry()
            else:
                self._split.answer_from_arrays(replies)

    def _round(self, kind: Kind, commands: Mapping[int, list[bytes]]) -> Plan[_Replies]:
        replies = yield {number: self._step(kind, number, argv) for number, argv in commands.items()}
        return {number: reply for number, [reply] in replies.items()}

    def _step(self, kind: Kind, number: int, argv: list[bytes]) -> Request:
        request, is_write = self._request, kind is WRITE
        databases = {0: self._database} if self._database and not is_write else {}
        step = Request(kind, [argv], databases, command_bytes(argv), request.responder, INTERNAL, is_write)
        step.cost, step.goes_alone = request.cost, is_change(argv, Prepare)
        if is_change(argv, Commit):
            step.route = Step(group=number)  # nothing may refuse it
        else:
            step.route = Step(group=number, placement=self._placement, stands_for=request)
        return step


def _are_answers(replies: Iterable[Reply]) -> bool:
    """Whether no reply is an error or null. Raises Refused if a group has not answered, lacks the keys, or cannot send
    so much."""
    are_answers = True
    for reply in replies:
        if (error := error_in(reply)) is not None and unavailability_in(error):
            raise Refused(error)
        if error == REPLY_TOO_LARGE:
            raise Refused(TOO_LARGE)
        are_answers = are_answers and error is None and not is_null(reply)
    return are_answers


def _check_votes(replies: Iterable[Reply]) -> None:
    for reply in replies:
        if (error := error_in(reply)) is not None:
            raise Refused(error)
        if is_null(reply):
            raise _WatchFailed
