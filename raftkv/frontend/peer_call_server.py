"""Executes another member's `PeerCall`, and sends the reply in pieces. Procedures have the permissions of its user."""

from functools import partial
from typing import Final

from raftkv.commands.command import READ
from raftkv.commands.failures import DECLINED
from raftkv.commands.replies import Reply
from raftkv.errors import ProtocolError
from raftkv.frontend.frontend import Frontend
from raftkv.frontend.handlers.all_clients import execute_for_peer
from raftkv.frontend.huge_replies import kept_bytes, pieces_of
from raftkv.frontend.parts.users import Account
from raftkv.frontend.procedure_transactions import TransactionRun, is_allowed
from raftkv.frontend.procedures import ProcedureRun, is_procedure
from raftkv.machine.internal_commands import QUERY_VIEW
from raftkv.redis.extensions.procedure_host import PAUSE, Submit
from raftkv.redis.extensions.views.interface import Steps
from raftkv.wire.peer import PeerCall, PeerCallReply

PIECE_BYTES: Final = 128 * 1024
"""It fits into the smallest allowed frame."""

UNSENT_BYTES_MAX: Final = 32 * 1024
"""The next piece waits while the link has more to send, because a full queue would close it."""


class _RemoteCaller:
    """A `ProcedureCaller`. It is closed with its link, because a restarted member numbers its calls from 1 again."""

    def __init__(self, frontend: Frontend, peer: int, call: PeerCall, account: Account) -> None:
        self.frontend, self.account = frontend, account
        self.id, self.db, self.resp3 = call.request_id, call.database, call.resp3
        self.address = f"member {peer}"
        self.peer = peer
        self._link_numbers = frontend.procedures.peers.link_numbers
        self._link_number = self._link_numbers.get(peer, 0)

    @property
    def closed(self) -> bool:
        return self._link_numbers.get(self.peer) != self._link_number


def serve(frontend: Frontend, peer: int, call: PeerCall) -> None:
    if call.database >= frontend.settings.redis.databases:
        raise ProtocolError(f"a call names the database {call.database}")
    account = frontend.users.get(call.user)
    caller = _RemoteCaller(frontend, peer, call, account or frontend.users.default)
    answer = partial(_answer, caller)
    frontend.procedures.peers.serving.add((peer, call.request_id))
    if call.purpose == "clients":
        argv = call.commands[0]
        ProcedureRun(caller, argv).begin(execute_for_peer(frontend, argv), answer)
    elif frontend.is_stopping or account is None or not all(_accepts(frontend, call, argv) for argv in call.commands):
        answer(DECLINED, 0)
    elif call.purpose == "transaction":
        transaction = TransactionRun(caller, call.commands)
        transaction.begin(transaction.execute_here(may_wait=call.may_wait), answer)
    else:
        argv = call.commands[0]
        run = ProcedureRun(caller, argv)
        run.begin(_read(run, argv) if call.purpose == "query" else run.call(argv), answer)


def _accepts(frontend: Frontend, call: PeerCall, argv: list[bytes]) -> bool:
    if call.purpose == "query":
        return argv[0] == QUERY_VIEW
    spec = frontend.commands.spec_of(argv)
    if spec is None or not spec.takes(len(argv)):
        return False
    if call.purpose == "transaction":
        return is_allowed(spec)
    return is_procedure(spec) and "write" not in spec.flags


def _read(run: ProcedureRun, argv: list[bytes]) -> Steps[Reply]:
    reply: Reply = yield Submit(READ, argv)
    answers = reply if isinstance(reply, list) else [reply]
    run.reply_bytes = sum(map(kept_bytes, answers))
    return reply


def _answer(caller: _RemoteCaller, reply: Reply, reply_bytes: int) -> None:
    charge = caller.frontend.query_memory.charge(reply_bytes)
    ProcedureRun(caller, [b"reply"]).begin(_send(caller, reply), lambda *_: charge.release(reply_bytes))


def _send(caller: _RemoteCaller, reply: Reply) -> Steps[None]:
    links, peer = caller.frontend.links, caller.peer
    for data in pieces_of([reply], caller.resp3):
        for start in range(0, len(data), PIECE_BYTES):
            while (link := links.get(peer)) is not None and link.out_bytes > UNSENT_BYTES_MAX:
                yield PAUSE
            links.send_all([(peer, PeerCallReply(caller.id, bytes(data[start : start + PIECE_BYTES])))])
            yield
        yield
    links.send_all([(peer, PeerCallReply(caller.id, b""))])
    caller.frontend.procedures.peers.serving.discard((peer, caller.id))
