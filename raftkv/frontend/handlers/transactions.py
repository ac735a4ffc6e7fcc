"""MULTI, EXEC, DISCARD, WATCH and UNWATCH. `frontend/transaction.py` queues the commands and executes them."""

from __future__ import annotations

from typing import Final

from raftkv.commands.replies import NULL_ARRAY, OK, Error, Reply
from raftkv.frontend.frontend import ClientState, Transaction
from raftkv.frontend.no_reply import NoReply
from raftkv.frontend.specs import LocalSpecs
from raftkv.frontend.transaction import execute, has_failed_watch, refuse_watch
from raftkv.frontend.transaction import watch as watch_keys
from raftkv.machine.internal_commands import WATCHED_BYTES_MAX, WATCHED_KEYS_MAX

command: Final = LocalSpecs("transactions", acl="transaction")


NESTED: Final = Error("ERR MULTI calls can not be nested")
EXEC_WITHOUT_MULTI: Final = Error("ERR EXEC without MULTI")
DISCARD_WITHOUT_MULTI: Final = Error("ERR DISCARD without MULTI")
WATCH_INSIDE_MULTI: Final = Error("ERR WATCH inside MULTI is not allowed")
ABORTED: Final = Error("EXECABORT Transaction discarded because of previous errors.")
NO_WATCH: Final = Error(
    "ERR this state machine has no WATCH: give it a command of your own that checks and writes, which is atomic"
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


@command("exec", 1, "noscript loading stale skip_slowlog", in_transaction="at once")
def exec_(client: ClientState, argv: list[bytes]) -> Reply | NoReply:  # noqa: ARG001
    transaction = client.transaction
    if transaction is None:
        return EXEC_WITHOUT_MULTI
    if transaction.is_broken:
        client.end_transaction()
        return ABORTED
    if has_failed_watch(client):
        client.end_transaction()
        return NULL_ARRAY
    return execute(client, transaction)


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
    if not client.frontend.replica.machine_view.has_transactions:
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
