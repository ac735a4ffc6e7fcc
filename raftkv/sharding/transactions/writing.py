"""A batch of transactions that goes to the sequencer. It waits for its verdict, and for the replies of its groups."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

import msgspec

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.command import WRITE
from raftkv.commands.failures import COMMIT_REPLY_LOST, decode_error, may_have_run
from raftkv.commands.replies import Reply
from raftkv.redis.admission.check import needs_admission
from raftkv.redis.engine.locks import EVERYTHING, KeySet, union
from raftkv.replica.part import Tick
from raftkv.sharding.entries import groups_command
from raftkv.sharding.scatter import Plan, Routes, Step, run_plan, system_request
from raftkv.sharding.transactions.dry_run import has_limit_without_cost
from raftkv.sharding.transactions.entries import (
    AGAIN,
    WATCH_FAILED,
    GroupWork,
    Refusals,
    ReplyAddress,
    RoundBranch,
    SubBatch,
    SubmitBatch,
    decode_refusals,
)
from raftkv.sharding.transactions.limits import lock_ms_max, together_ms_max
from raftkv.sharding.transactions.splitting import SplitRequest, with_replies
from raftkv.wire.resp_values import error_in, value_of


def _may_be_refused(request: SplitRequest, group: int) -> bool:
    """Whether a group may refuse its part of a transaction, even if no command of it is long."""
    specs, commands = request.placement.keys.commands, request.of_group[group].commands
    return not request.is_pipeline and (needs_admission(specs, commands) or has_limit_without_cost(specs, commands))


class WriteBatch:
    """The requests have one database, placement and RESP version. Their ids count up from the batch's `number`."""

    def __init__(self, routes: Routes, requests: list[SplitRequest], number: int) -> None:
        assert requests
        self.began_ms = self._progress_ms = routes.replica_context.node.now_ms
        self._routes = routes
        self._number = number
        self._system = routes.replica_context.state.system_machine
        self._requests = requests
        """From the verdict on, only the requests that are committed."""

        self._unanswered = set(requests)
        self._expected: Counter[int] | None = None
        """Group -> how many replies it owes in all. None: the verdict has not arrived."""

        self._has_news = False
        of_groups = defaultdict[int, dict[int, SplitRequest]](dict)
        for id_, request in enumerate(requests, number):
            for group in request.of_group:
                of_groups[group][id_] = request
        self._replies: dict[int, list[Reply]] = {group: [] for group in of_groups}
        first = requests[0]
        work = {group: self._work_for(group, own) for group, own in of_groups.items()}
        batch = SubmitBatch(
            database=first.database,
            is_flush=first.is_flush,
            has_watches=first.has_watches,
            users_index=self._system.users.index,
            work=work,
            has_copies=first.has_copies,
        )
        self._step = system_request(groups_command(batch))
        self._step.goes_alone = True
        self._step.route = Step(group=FIRST_GROUP, carries=[each.request for each in requests])
        self.size_bytes = self._step.size_bytes

    @property
    def is_over(self) -> bool:
        return not self._unanswered

    def _work_for(self, group: int, requests: dict[int, SplitRequest]) -> GroupWork:
        first = self._requests[0]
        routes = self._routes
        branches = [
            RoundBranch(id_, each.commands_for(group), each.of_group[group].watched, each.libraries)
            for id_, each in requests.items()
        ]
        names = set[bytes]().union(*[each.names for each in requests.values()])
        may_be_long = any(name in self._system.machine.long_commands for name in names)  # FCALL is among them
        is_plain = not (
            first.has_watches or may_be_long or any(_may_be_refused(each, group) for each in requests.values())
        )
        received = None if group == routes.number else routes.remote_group(group).applied
        address = ReplyAddress(routes.replica_context.node.id, self._number, first.request.responder.resp3, received)
        if first.is_flush:
            slots_digest = first.placement.slots_digest_for(group, first.request)
            read = KeySet(first.database)
            written = EVERYTHING
        else:
            slots_digest = first.placement.slots_digest(group, first.database)
            read, written = self._keys_in(group, requests.values())
        return GroupWork(read, written, [SubBatch(address, slots_digest, is_plain, msgspec.msgpack.encode(branches))])

    def _keys_in(self, group: int, requests: Iterable[SplitRequest]) -> tuple[KeySet, KeySet]:
        """Return `GroupWork.read` and `GroupWork.written`."""
        database = self._requests[0].database
        keys = self._requests[0].placement.keys
        read = [KeySet(database)]
        written = [KeySet(database)]
        for each in requests:
            own = each.of_group[group]
            if not own.watched and keys.only_reading.isdisjoint(each.names):
                written.append(own.used)
                continue
            read.append(own.used)
            if each.request.kind is WRITE:
                databases = dict.fromkeys(range(len(own.commands)), database)
                written += keys.keys_used(own.commands, databases, each.placement.sharded, only_written=True)
        return union(read), union(written)

    # ---- the verdict

    def send(self) -> None:
        run_plan(self._routes, self._plan())

    def _plan(self) -> Plan[None]:
        [verdict] = (yield {FIRST_GROUP: self._step})[FIRST_GROUP]
        if (error := error_in(verdict)) is None:
            self._on_verdict(decode_refusals(value_of(verdict)))
            return
        self._unanswered.clear()
        for request in self._requests:
            if may_have_run(error):
                request.tell_doubt(error)
            else:
                request.retry()

    def _on_verdict(self, refusals: Refusals) -> None:
        assert self._expected is None, "a batch gets one verdict"
        for id_, reason in refusals.items():
            request = self._requests[id_ - self._number]
            self._unanswered.remove(request)
            if reason == AGAIN:
                request.retry()
            elif reason == WATCH_FAILED:
                request.fail_watch()
            else:
                request.refuse(decode_error(reason))
        self._requests = [each for each in self._requests if each in self._unanswered]
        self._expected = Counter()
        for request in self._requests:
            for group in request.of_group:
                self._expected[group] += request.count_for(group)
        self._on_progress()

    # ---- the replies

    def on_replies(self, group: int, start: int, replies: list[Reply]) -> None:
        """Several leaders of a group may tell the same replies, and they may come before the verdict."""
        if group in self._replies and start <= len(self._replies[group]):
            self._replies[group][start : start + len(replies)] = replies
            self._on_progress()

    def _on_progress(self) -> None:
        self._progress_ms = self._routes.replica_context.node.now_ms
        self._has_news = True
        if self._expected is not None and not self._owing():
            self._answer()

    def _owing(self) -> list[int]:
        assert self._expected is not None
        return [group for group, count in self._expected.items() if len(self._replies[group]) < count]

    def _answer(self, lost: Sequence[int] = ()) -> None:
        """Answer the requests that have all their replies, or that lack those of a `lost` group."""
        self._has_news = False
        for request, own in with_replies(self._requests, self._replies):
            if request not in self._unanswered:
                continue
            if len(own) == len(request.of_group):
                self._unanswered.remove(request)
                request.answer(own)
            elif missing := [group for group in lost if group in request.of_group and group not in own]:
                self._unanswered.remove(request)
                request.tell_doubt(COMMIT_REPLY_LOST.format(group=missing[0]))

    def on_tick(self, tick: Tick) -> None:
        if self._expected is None or tick.now_ms - self.began_ms < together_ms_max(self._routes.replica_context):
            return
        lost = [group for group in self._owing() if self._progress_ms < self._timed_out_ms(group, tick)]
        if lost or self._has_news:
            self._answer(lost)

    def _timed_out_ms(self, group: int, tick: Tick) -> int:
        """A group may have to resolve the round first, if the sequencer has failed."""
        routes = self._routes
        if routes.is_down(group):
            return tick.leaderless_ms
        timed_out_ms = tick.timed_out_ms
        if group != routes.number and routes.remote_group(group).gap_ms < self.began_ms:
            timed_out_ms = routes.remote_group(group).timed_out_ms(tick)
        return timed_out_ms - lock_ms_max(routes.replica_context)
