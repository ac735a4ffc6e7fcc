"""One `ClientHandle.query` at the client's member. `messages.py` has the protocol.

If a shard answers that its view is being built, its other members are asked, each with linearizable reads of its own.
The next ordinary read confirms that the shard still owns the keys of such a result. Only if no member has the view may
its predecessor answer. A partial result is the last resort, and only for the first build of a view.
"""

from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.commands.command import READ
from raftkv.commands.failures import QUERY_TIMED_OUT, VIEW_LOADING, VIEW_TOO_LARGE, Failure
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import printable
from raftkv.machine.internal_commands import QUERY_VIEW
from raftkv.machine.query_memory import Reserve
from raftkv.redis.extensions.procedure_host import PAUSE, ProcedureHost, Submit
from raftkv.redis.extensions.views.interface import Steps
from raftkv.redis.extensions.views.messages import ShardAnswer, ViewId, ViewQuery, decode_answer

ASK_INTERVAL_MS: Final = 200
"""How often a waiting query asks the other members."""


class QueryRun:
    def __init__(
        self, host: ProcedureHost, view: ViewId, request: bytes, timeout_ms: int, reserve: Reserve, *, is_partial: bool
    ) -> None:
        # The name is unique, because an abandoned equal query would go on with an outdated state.
        name = f"{host.member_id}:{host.memory.random.getrandbits(64)}"
        self._query = ViewQuery(view, name, request, is_partial=False, progress={}, tries_others=not is_partial)
        self._accepts_partial = is_partial
        self._host = host
        self._timeout_ms = timeout_ms
        self._started_ms = self._ask_ms = host.now_ms()
        self._reserve = reserve
        self._results: dict[int, list[bytes]] = {}

    def run(self) -> Steps[list[list[bytes]]]:
        try:
            return (yield from self._read_until_done())
        except Refused as refused:
            if not self._accepts_partial or refused.reply != VIEW_TOO_LARGE.format(
                name=printable(self._query.view.name)
            ):
                raise
        self._query.is_partial = True
        return (yield from self._read_until_done())

    def _read_until_done(self) -> Steps[list[list[bytes]]]:
        query = self._query
        while True:
            answers = yield from _read(query)
            query.progress = {}
            for answer in answers.values():
                self._take(answer)
            states = {each.state for each in query.progress.values()}
            if states == {"done"}:
                return [self._results[group] for group in answers]
            self._check_time(VIEW_LOADING if "loading" in states else QUERY_TIMED_OUT)
            if "loading" in states and self._host.now_ms() >= self._ask_ms:
                yield from self._ask_other_members()
            elif "running" not in states:
                yield PAUSE

    def _ask_other_members(self) -> Steps[None]:
        query = self._query
        for group in [group for group, each in query.progress.items() if each.state == "loading"]:
            for member in self._host.other_members(group):
                if (yield from self._ask(member, group)):
                    break
        if query.accepts_predecessor:
            self._ask_ms = self._host.now_ms() + ASK_INTERVAL_MS
            query.is_partial = self._accepts_partial
        query.accepts_predecessor = True
        query.tries_others = False

    def _ask(self, member: int, group: int) -> Steps[bool]:
        """Return whether the member has given the result. The other shards count as done, so that they do no work."""
        progress = {number: replace(each, state="done") for number, each in self._query.progress.items()}
        while True:
            progress[group] = self._query.progress[group]
            try:
                answers = yield from _read(replace(self._query, progress=progress, is_partial=False), member)
            except Refused as refused:
                if not isinstance(refused.reply, Failure):
                    raise
                return False
            if group not in answers:
                return False
            self._take(answers[group])
            state = answers[group].progress.state
            if state in ("done", "loading"):
                return state == "done"
            self._check_time(QUERY_TIMED_OUT)
            if state == "waiting":
                yield PAUSE

    def _take(self, answer: ShardAnswer) -> None:
        self._reserve(answer.add_to(self._results.setdefault(answer.group, [])))
        self._query.progress[answer.group] = answer.progress

    def _check_time(self, failure: Failure) -> None:
        if self._timeout_ms and self._host.now_ms() - self._started_ms >= self._timeout_ms:
            raise Refused(failure.format(name=printable(self._query.view.name), timeout_ms=self._timeout_ms))


def _read(query: ViewQuery, member: int = 0) -> Steps[dict[int, ShardAnswer]]:
    """Return the answers by group. There are none if `member` is unreachable."""
    reply = yield Submit(READ, [QUERY_VIEW, msgspec.msgpack.encode(query)], member)
    encoded = [reply] if isinstance(reply, bytes) else reply or []
    return {answer.group: answer for answer in map(decode_answer, encoded)}
