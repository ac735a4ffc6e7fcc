"""EXEC of a read-only transaction with procedures, such as FT.SEARCH. All its replies are of one state.

One member of the database's shard executes it. That member waits until it has applied the read index, and then reads
its own state. An attempt first *holds* the event loop, so no entry is applied meanwhile. If it needs longer, it goes on
in slices, and is void once an indexed key changes. So a short transaction always succeeds, and a long one never blocks
writes for more than a hold.
"""

from collections.abc import Callable
from contextlib import closing
from typing import Any, Final

from raftkv.commands.command import DIRTY, LOCAL, READ, Command
from raftkv.commands.failures import DECLINED, INDEXED_KEYS_CHANGED
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Encoded, Error, Reply
from raftkv.frontend.frontend import ClientState, Transaction
from raftkv.frontend.huge_replies import kept_bytes, pieces_of
from raftkv.frontend.no_reply import NoReply
from raftkv.frontend.procedures import Await, ProcedureCaller, ProcedureRun, answer_with, is_procedure, resume
from raftkv.machine.internal_commands import QUERY_VIEW, READ_CATALOG, exec_command
from raftkv.redis.extensions.procedure_host import PAUSE, Submit
from raftkv.redis.extensions.views.interface import Steps
from raftkv.replica.read_index import read_index_request
from raftkv.wire.peer import PeerCall
from raftkv.wire.resp_values import error_in

HOLDS_MS: Final = (10, 80, 80)
"""One for each attempt."""

CATCH_UP_MS: Final = 500
"""A member that needs longer to apply the read index leaves the transaction to another one."""


class _Declined(BaseException):
    """Another member should try. It passes through procedures, which may catch any `Exception`."""


class _Conflict(Exception):
    """The state has changed since the attempt's hold."""


def is_allowed(spec: Command) -> bool:
    if spec.kind is LOCAL:
        return is_procedure(spec) and "no_multi" not in spec.flags
    return spec.kind in (READ, DIRTY) and not spec.is_system


def refusal(client: ClientState, transaction: Transaction, *, has_conditions: bool) -> Error | None:
    specs = [spec for spec, _ in transaction.queue]
    if forbidden := next((spec for spec in specs if not is_allowed(spec)), None):
        reason = f"can only read data, so it cannot have {forbidden.name.upper()}"
    elif client.watched:
        reason = "cannot follow WATCH"
    elif has_conditions:
        reason = "cannot have conditions"
    elif client.tracking is not None and not all(map(is_procedure, specs)):
        reason = "cannot read keys while CLIENT TRACKING is on"
    elif client.frontend.replica.groups.owner_of(client.db).is_sharded:
        reason = "is not possible in a sharded database"
    else:
        return None
    name = next(filter(is_procedure, specs)).name.upper()
    return Error(f"ERR a transaction with {name} {reason}. Use a pipeline without MULTI")


def execute(client: ClientState, transaction: Transaction) -> NoReply:
    client.frontend.meter.add_calls([argv for spec, argv in transaction.queue if is_procedure(spec)])
    run = TransactionRun(client, [argv for _, argv in transaction.queue])
    return answer_with(client, run, run.execute_anywhere())


class TransactionRun(ProcedureRun):
    in_transaction = True

    def __init__(self, caller: ProcedureCaller, commands: list[list[bytes]]) -> None:
        super().__init__(caller, [b"exec"])
        self._commands = commands
        self._replica = caller.frontend.replica
        self._may_wait = False
        self._has_waited = False
        self._held: tuple[int, object] | None = None
        """The applied index and `Views.version` at the end of this attempt's hold."""

    def execute_anywhere(self) -> Steps[Reply]:
        """Prefer this member, and then one that has the views."""
        group = self._replica.groups.owner_of(self.database).group
        for may_wait in (False, True):
            if group == self._replica.groups.number:
                reply = yield from self.execute_here(may_wait=may_wait)
                if reply is not DECLINED:
                    return reply
            call = PeerCall("transaction", self._commands, self.user, self.database, self.wants_resp3, may_wait)
            for peer in super().other_members(group):
                reply = yield from self._call_peer(peer, call)
                if reply is not None and error_in(reply) != DECLINED:
                    self.reply_bytes = kept_bytes(reply)
                    return error_in(reply) or reply
        return DECLINED

    def execute_here(self, *, may_wait: bool) -> Steps[Reply]:
        self._may_wait = may_wait
        due_ms = self.now_ms() + self._frontend.settings.raft.request_timeout_ms
        holds_ms = list(HOLDS_MS)
        try:
            yield from self._catch_up()
            while holds_ms:
                try:
                    return (yield from self._attempt(holds_ms[0]))
                except _Conflict:
                    if not self._has_waited or self.now_ms() > due_ms:
                        del holds_ms[0]
        except _Declined:
            return DECLINED
        return INDEXED_KEYS_CHANGED

    def other_members(self, group: int) -> list[int]:  # noqa: ARG002
        """A view is being built here. Another member's answer would be of another state."""
        if not self._may_wait:
            raise _Declined
        return []

    def _trusts_state(self) -> bool:
        status = self._replica.status()
        if status.is_outvoted or self._replica.groups.fenced:
            return False
        return self._replica.leads or (status.has_compared and status.divergence is None)

    def _catch_up(self) -> Steps[None]:
        def ask(then: Callable[[Any], None]) -> None:
            self._replica.router.submit(read_index_request(then, then, readonly=True))

        if not self._trusts_state():
            raise _Declined
        index = yield Await(ask)
        if isinstance(index, Error):
            raise Refused(index)
        due_ms = self.now_ms() + CATCH_UP_MS
        while index is not None and self._replica.applied < index:
            if self.now_ms() > due_ms:
                raise _Declined
            yield PAUSE

    def _attempt(self, hold_ms: int) -> Steps[Reply]:
        self._held, self._has_waited = None, False
        due_ms = self.now_ms() + hold_ms
        reply: Reply = None
        with closing(self._execute_all()) as steps:
            while True:
                try:
                    wanted = resume(steps, reply)
                except StopIteration as end:
                    replies: Reply = end.value
                    return replies
                reply = self._read(wanted.argv) if isinstance(wanted, Submit) else None
                if wanted is PAUSE or self.now_ms() >= due_ms:
                    self._held = self._held or (self._replica.applied, self._version())
                    self._has_waited |= wanted is PAUSE
                    yield PAUSE if wanted is PAUSE else None

    def _execute_all(self) -> Steps[Reply]:
        """The machine's commands go first, while the attempt holds the event loop."""
        procedures = self._replica.machine_info.extensions.procedures
        of_machine = iter(self._read_together([argv for argv in self._commands if argv[0].lower() not in procedures]))
        replies: list[Reply] = []
        with self.memory.budget.reservation() as reserve:
            for argv in self._commands:
                if argv[0].lower() not in procedures:
                    replies.append(next(of_machine))
                    continue
                pieces = []
                for piece in pieces_of([(yield from self.call(argv))], self.wants_resp3):
                    reserve(len(piece))
                    pieces.append(piece)
                    yield
                replies.append(Encoded(b"".join(pieces)))
        self.reply_bytes = sum(map(kept_bytes, replies))
        return replies

    def _read_together(self, commands: list[list[bytes]]) -> list[Reply]:
        if not commands:
            return []
        for argv in commands:
            if (denied := self._refusal(argv)) is not None:
                raise Refused(denied)
        limited = list(map(self._caller.account.limited, commands))
        replies = self._read_state(exec_command(limited, dict.fromkeys(range(len(limited)), self.database), []))
        if isinstance(replies, Error):
            raise Refused(replies)
        assert isinstance(replies, list)
        return replies

    def _read(self, argv: list[bytes]) -> Reply:
        reply = self._refusal(argv) or self._read_state(self._caller.account.limited(argv))
        if self._held is not None:
            applied, version = self._held
            reads_any_key = argv[0] not in (QUERY_VIEW, READ_CATALOG)
            if version != self._version() or (reads_any_key and applied != self._replica.applied):
                raise _Conflict
        return reply

    def _read_state(self, argv: list[bytes]) -> Reply:
        replies = self._replica.keys.read_dirty([argv], {0: self.database}, self.now_ms())
        if replies is None:
            raise _Declined
        return replies[0]

    def _version(self) -> object:
        views = self._replica.machine_info.extensions.views
        return self._replica.applied if views is None else views.version(self.database)
