"""RAFT.OUTBOX: lists and discards pending durable effects. Followers redirect, because only the leader runs effects."""

from operator import itemgetter
from typing import Any, Final

from raftkv.commands.effect_ids import DISCARDED_MAX, is_effect_id
from raftkv.commands.failures import NO_LEADER, OUTCOME_UNKNOWN, TIMED_OUT_UNKNOWN
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import Error, Reply
from raftkv.frontend.access import moved
from raftkv.frontend.frontend import ClientState, Frontend
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.specs import LocalSpecs
from raftkv.machine.declared.browsing import page_of
from raftkv.machine.interface import Effect
from raftkv.redis.handlers.arguments import integer

command: Final = LocalSpecs("server", in_transaction="refused")

DEFAULT_COUNT: Final = 100


@command("raft.outbox|list", -2, "admin noscript")
def outbox_list(client: ClientState, argv: list[bytes]) -> Reply:
    frontend = client.frontend
    count = integer(argv[2]) if len(argv) > 2 else DEFAULT_COUNT
    if len(argv) > 4 or count < 1:
        return SYNTAX
    cursor = b"".join(argv[3:]).decode(errors="replace")
    if cursor and not is_effect_id(cursor):
        return Error("ERR invalid cursor")
    _require_leader(frontend, argv)
    rows = (_row(frontend, *each) for each in frontend.replica.effects.pending(cursor))
    return page_of(rows, count, itemgetter("id"))


def _row(frontend: Frontend, effect_id: str, effect: Effect) -> dict[str, Any]:
    attempt = frontend.effects.durable.get(effect_id)
    return {
        "id": effect_id,
        "attempts": 0 if attempt is None else attempt.calls,
        "last_error": None if attempt is None else attempt.failures.last_error or None,
        "name": effect.name,
        "arguments": effect.arguments,
    }


@command("raft.outbox|discard", -3, "admin noscript")
def outbox_discard(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    frontend, effect_ids = client.frontend, argv[2:]
    if len(effect_ids) > DISCARDED_MAX:
        return Error(f"ERR one command takes at most {DISCARDED_MAX} IDs; nothing was discarded")
    if not all(is_effect_id(each.decode(errors="replace")) for each in effect_ids):
        return Error("ERR invalid effect ID; nothing was discarded. RAFT.OUTBOX LIST shows the IDs")
    _require_leader(frontend, argv)
    effects = frontend.replica.effects
    leadership, due_ms = effects.leadership, frontend.now_ms() + frontend.settings.raft.request_timeout_ms
    replies: list[Reply] = []
    effects.discard(effect_ids, replies.append)

    def poll() -> Reply | NoReply:
        if replies:
            return replies[0]
        if effects.leadership != leadership:
            return OUTCOME_UNKNOWN
        return TIMED_OUT_UNKNOWN if frontend.now_ms() >= due_ms else NO_REPLY

    return client.answer_when(poll)


def _require_leader(frontend: Frontend, argv: list[bytes]) -> None:
    replica = frontend.replica
    if not replica.effects.leading:
        leader_id = replica.leader_id
        if leader_id is None or leader_id == frontend.settings.node.id:
            raise Refused(NO_LEADER)
        raise Refused(moved(frontend, argv, leader_id))


command.container("raft.outbox")
