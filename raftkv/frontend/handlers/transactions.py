"""MULTI, EXEC, DISCARD, WATCH and UNWATCH. `frontend/transaction.py` queues the commands and executes them."""

from typing import Final

from raftkv.commands.keys import keys_of_conditions
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import NULL_ARRAY, OK, Error, Reply
from raftkv.frontend.frontend import ClientState, Transaction
from raftkv.frontend.no_reply import NoReply
from raftkv.frontend.specs import LocalSpecs
from raftkv.frontend.transaction import exec_abort, execute, has_failed_watch, refuse_watch
from raftkv.frontend.transaction import watch as watch_keys
from raftkv.machine.internal_commands import WATCHED_BYTES_MAX, WATCHED_KEYS_MAX, KeyCondition, WatchStamp
from raftkv.redis.engine.versions import VALKEY_9_2_OPTIONS_SINCE

command: Final = LocalSpecs("transactions", acl="transaction")


NESTED: Final = Error("ERR MULTI calls can not be nested")
EXEC_WITHOUT_MULTI: Final = Error("ERR EXEC without MULTI")
DISCARD_WITHOUT_MULTI: Final = Error("ERR DISCARD without MULTI")
WATCH_INSIDE_MULTI: Final = Error("ERR WATCH inside MULTI is not allowed")
ABORTED: Final = Error("EXECABORT Transaction discarded because of previous errors.")
NO_WATCH: Final = Error(
    "ERR this state machine has no WATCH: give it a command of your own that checks and writes, which is atomic"
)
BAD_CONDITION: Final = Error("ERR invalid check condition syntax")
NO_CONDITIONS: Final = Error(
    "ERR this state machine has no conditions for EXEC: give it a command that checks and writes"
)
CONDITIONS_TOO_NEW: Final = Error(
    f"ERR conditions need version {VALKEY_9_2_OPTIONS_SINCE} of the machine on every member. Finish the upgrade"
)
TOO_MANY_WATCHED: Final = Error(
    f"ERR a connection can watch at most {WATCHED_KEYS_MAX} keys, and {WATCHED_BYTES_MAX} bytes of their names"
)


@command("multi", 1, "noscript loading stale fast allow_busy", in_transaction="at once", is_quick=True)
def multi(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    if client.transaction is not None:
        return NESTED
    client.transaction = Transaction(client.account.rights, client.db)
    return OK


@command(
    "exec",
    -1,
    "noscript loading stale skip_slowlog no_mandatory_keys",
    in_transaction="at once",
    keys="RO access unknown: each condition names a key",
    takes_many_words=True,
)
def exec_(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    transaction = client.transaction
    if transaction is None:
        return EXEC_WITHOUT_MULTI
    if transaction.is_broken:
        client.end_transaction()
        return ABORTED
    if has_failed_watch(client):
        client.end_transaction()
        return NULL_ARRAY
    try:
        conditions = _conditions(client, argv) if len(argv) > 1 else []
    except Refused as refused:
        client.end_transaction()
        return exec_abort(refused.reply)
    return execute(client, transaction, conditions)


def _conditions(client: ClientState, argv: list[bytes]) -> list[WatchStamp]:
    """Read the conditions of EXEC. Raises Refused."""
    positions, replica = keys_of_conditions(argv), client.frontend.replica
    if positions is None:
        raise Refused(BAD_CONDITION)
    if not replica.machine_info.has_transactions:
        raise Refused(NO_CONDITIONS)
    version = replica.machine_info.version if replica.groups.routing is None else replica.groups.version_needed
    if version < VALKEY_9_2_OPTIONS_SINCE:
        raise Refused(CONDITIONS_TOO_NEW)
    ends = [*positions[1:], len(argv) + 1]
    return [
        (client.db, argv[at], KeyCondition(argv[at - 1].upper(), *argv[at + 1 : end - 1]))
        for at, end in zip(positions, ends, strict=True)
    ]


@command("discard", 1, "noscript loading stale fast allow_busy", in_transaction="at once", is_quick=True)
def discard(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    if client.transaction is None:
        return DISCARD_WITHOUT_MULTI
    client.end_transaction()
    return OK


@command(
    "watch",
    -2,
    "noscript loading stale fast allow_busy",
    in_transaction="at once",
    keys="RO at 1 to -1",
    takes_many_words=True,
)
def watch(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    if client.transaction is not None:
        return WATCH_INSIDE_MULTI
    if not client.frontend.replica.machine_info.has_transactions:
        refuse_watch(client)
        return NO_WATCH
    keys = argv[1:]
    if client.watched or len(keys) > 1 or len(keys[0]) > WATCHED_BYTES_MAX:  # usually there is only one key
        keys = [key for key in dict.fromkeys(keys) if client.watched.get((client.db, key)) is None]
        if not keys:
            return OK
        watched = client.watched.keys() | {(client.db, key) for key in keys}
        if len(watched) > WATCHED_KEYS_MAX or sum(len(key) for _, key in watched) > WATCHED_BYTES_MAX:
            refuse_watch(client)
            return TOO_MANY_WATCHED
    return watch_keys(client, keys)


@command("unwatch", 1, "noscript loading stale fast allow_busy", is_quick=True)
def unwatch(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    client.unwatch()
    return OK
