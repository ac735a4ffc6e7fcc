"""Decides whether a client may send a command now. No other file compares the command's spec with the client's state.

A command can be unknown or wrong in itself, forbidden in the client's present state, or served by another member. All
of this is decided before the command reaches the machine or a handler.
"""

from typing import Final

from raftkv.acl.rights import Denial, Rights
from raftkv.addresses import is_on_this_machine, split_address
from raftkv.commands.command import DIRTY, LOCAL, WRITE, Command
from raftkv.commands.failures import ADDRESS_UNKNOWN, MOVED, USERS_NOT_REPLICATED
from raftkv.commands.glob import has_wildcard
from raftkv.commands.keys import hash_slot, keys_of
from raftkv.commands.refusals import READ_ONLY_REPLICA
from raftkv.commands.replies import Error, Reply, printable, unknown_command, wrong_arity
from raftkv.commands.unsupported import LEFT_OUT
from raftkv.frontend.cluster_node import is_cluster_client, is_served_by_replica, may_be_for_node, replica_refusal
from raftkv.frontend.cluster_view import host_and_port, is_cluster
from raftkv.frontend.descriptions import line
from raftkv.frontend.frontend import DIRTY_READS_DISABLED, ClientState, Frontend
from raftkv.frontend.handlers.unused_names import value_of
from raftkv.frontend.script_debugging import DEBUGGED, NO_DEBUGGER
from raftkv.frontend.shards import DATABASE
from raftkv.machine.envelope import inside_once, is_once
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.settings import Settings
from raftkv.wire.resp_parse import TooLarge
from raftkv.wire.resp_values import error_in

ARGS_MAX: Final = 1024
"""How many arguments one of the connection's own commands may have. CONFIG GET compares each setting with each pattern,
and CLIENT KILL each client with each filter."""

NOAUTH: Final = Error("NOAUTH Authentication required.")
NOT_ALLOWED_IN_TRANSACTION: Final = Error("ERR Command not allowed inside a transaction")
MONITOR_READS_NOTHING: Final = Error("ERR Replica can't interact with the keyspace")
DENIED: Final = Error(
    "DENIED This member is in protected mode: no password is set, so it serves only clients that connect to 127.0.0.1."
    " Set a password on all members (client.requirepass), or, if everybody who can reach this port may read and change"
    " all data, client.protected_mode = false"
)

ONLY_TLS: Final = Error(
    "ERR This member serves only clients with TLS, such as redis-cli --tls or raftkv --tls (tls.clients is required)"
)
NO_TLS: Final = Error(
    "ERR Protocol error: this is the beginning of a TLS handshake, but this member has no TLS (tls.clients is off)"
)


def refusal(client: ClientState, spec: Command | None, argv: list[bytes]) -> Error | None:
    """Why `client` may not send `argv` now. None: it may. `spec` is None for an unknown command."""
    if spec is None:
        return _unknown(client, argv)
    if len(argv) != spec.arity and not spec.takes(len(argv)):
        return wrong_arity(spec.name)
    if (spec.subcommands or len(argv) > ARGS_MAX) and (error := _wrong_arguments(spec, argv)):
        return error
    if not client.authenticated and not spec.before_login:
        return NOAUTH
    if spec.is_system and (error := unknown_inside_once(client.frontend, argv)):
        return error
    if client.account.rights is not None and (error := _denial(client, client.account.rights, spec, argv)):
        return error
    if (client.subscriptions or client.frontend.monitors.clients) and (error := _mode_refusal(client, spec, argv)):
        return error
    if client.wants_debugger and spec.name in DEBUGGED:
        return NO_DEBUGGER
    if spec.kind is DIRTY and not client.frontend.settings.client.dirty_reads:
        return DIRTY_READS_DISABLED
    if is_cluster_client(client):
        return replica_refusal(client, spec, argv) or _for_other_group(client, spec, argv)
    return None


def _unknown(client: ClientState, argv: list[bytes]) -> Error:
    if isinstance(argv, TooLarge):
        return too_large(client.frontend.commands.bytes_max)
    name = printable(argv[0]).lower()
    return Error(f"ERR unknown command '{name}': {LEFT_OUT[name]}") if name in LEFT_OUT else unknown_command(argv)


def _wrong_arguments(spec: Command, argv: list[bytes]) -> Error | None:
    """Check the subcommand, and ARGS_MAX."""
    if spec.subcommands and len(argv) > 1 and isinstance(meant := spec.chosen(argv), Error):
        reason = LEFT_OUT.get(f"{spec.name}|{printable(argv[1]).lower()}")
        is_left_out = reason is not None and spec.subcommand(argv[1]) is None
        return Error(f"ERR unknown subcommand '{printable(argv[1])}': {reason}") if is_left_out else meant
    if len(argv) > ARGS_MAX and spec.kind is LOCAL and not spec.meant(argv).takes_many_words:
        return Error(f"ERR '{spec.name}' takes at most {ARGS_MAX} words here, its name included")
    return None


def unknown_inside_once(frontend: Frontend, argv: list[bytes]) -> Error | None:
    """RAFT.ONCE may not contain itself: a thousand levels would be too deep for the permission checks."""
    if not is_once(argv):
        return None
    numbered = inside_once(argv)
    inner = frontend.commands.lookup(numbered[0])
    return unknown_command(numbered) if inner is None or inner.is_system else None


def _mode_refusal(client: ClientState, spec: Command, argv: list[bytes]) -> Error | None:
    """Why a client in subscriber mode or MONITOR mode may not send `argv`."""
    if client.subscriptions and not client.resp3 and not spec.while_subscribed:
        return Error(
            f"ERR Can't execute '{spec.meant(argv).name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT /"
            " RESET are allowed in this context"
        )
    if spec.kind is not LOCAL and client in client.frontend.monitors.clients:
        return MONITOR_READS_NOTHING
    return None


CHANGED_SINCE: Final = (
    "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. Nothing was"
    " carried out. The first command that is no longer allowed: "
)


def _denial(client: ClientState, rights: Rights, spec: Command, argv: list[bytes]) -> Error | None:
    """Why the user of `client` may not send `argv`. The commands of a transaction are looked at once more at EXEC, if
    the rules have changed since they were queued."""
    transaction = client.transaction
    db = client.db if transaction is None or spec.name == "exec" else transaction.db
    denial = None if rights.allows(argv, db) else rights.denial(argv, db)
    if denial is not None:
        note_refusal(client, denial)
        return denial.error
    if spec.name == "exec" and transaction is not None and transaction.rights is not rights:
        db = client.db
        for queued_spec, queued in transaction.queue:
            denial = rights.denial(queued, db)
            db = database_after(client, db, queued_spec, queued)
            if denial is not None:
                note_refusal(client, denial)
                return Error(CHANGED_SINCE + denial.explanation)
    if client.frontend.shared.users is None and client.account.limited(argv) != argv:
        return USERS_NOT_REPLICATED  # RAFT.ONCE takes no script with rights before there are users (`once_refusal`)
    return None


def database_after(client: ClientState, db: int, spec: Command, argv: list[bytes]) -> int:
    """Return the database of the next command of a transaction, if this one has `db`. The handler of SELECT knows
    which numbers are right, so it is called here."""
    if spec.name != "select":
        return db
    before, client.db = client.db, db
    client.execute(spec, argv)
    db, client.db = client.db, before
    return db


def note_refusal(client: ClientState, denial: Denial, user: bytes | None = None) -> None:
    """Remember for ACL LOG what was refused. `user`: whom the client has claimed to be, if that was wrong."""
    context = "toplevel" if client.transaction is None else "multi"
    frontend, name = client.frontend, client.account.name if user is None else user
    length_max = int(value_of("acllog-max-len", frontend.unused_settings))
    frontend.users.note(name, denial, context, lambda: line(client).rstrip(), length_max)
    frontend.stats.denials[denial.reason] += 1
    if frontend.audit is not None:
        fields = {"reason": denial.reason, "what": printable(denial.what)}
        if frontend.users.get(name) is None:  # a line for each name would let unauthenticated clients fill the disk
            frontend.audit.count("refused", "", client.address, unknown_user=printable(name), **fields)
        else:
            frontend.audit.count("refused", printable(name), client.address, **fields)


def transaction_refusal(client: ClientState, spec: Command, argv: list[bytes]) -> Error | None:
    """Why MULTI may not queue `argv`. None: it may."""
    if spec.in_transaction == "refused" or "no_multi" in spec.flags:
        return NOT_ALLOWED_IN_TRANSACTION
    return redirection(client, spec, argv)


def is_quick(spec: Command, argv: list[bytes]) -> bool:
    """Whether `argv` can be answered in the middle of a pipeline: see `Command.is_quick`.

    A subcommand that takes any number of arguments is quick with one argument. COMMAND INFO without one takes 9 ms, and
    a pipeline may have a thousand of them."""
    if not spec.subcommands:
        return spec.is_quick
    meant = spec.meant(argv)
    return meant.is_quick and len(argv) == (meant.arity if meant.arity > 0 else 3) and not has_wildcard(argv[-1])


def too_large(bytes_max: int) -> Error:
    """Return the error for an oversized command. `bytes_max`: the largest command that members send to each other."""
    return Error(
        f"ERR the command is too large: members carry at most {bytes_max} bytes to each other (peer.frame_bytes_max)."
        " It was not carried out"
    )


# ---- commands that another member serves


def moved(frontend: Frontend, argv: list[bytes], leader_id: int) -> Error:
    """Tell the client to send `argv` to the leader of this group, as a node of Redis Cluster does. EXEC has the keys of
    its transaction. A command without a key counts as slot 0."""
    for part in frontend.replica.machine_info.commands_in(argv):
        spec = frontend.commands.lookup(part[0])
        if spec is not None and (key := _first_key(spec, part)) is not None:
            return _moved(frontend, hash_slot(key), leader_id)
    return _moved(frontend, 0, leader_id)


def moved_if_writing(frontend: Frontend, argv: list[bytes], reply: Reply) -> Reply:
    """Redirect a script with keys that has tried to write at a follower. Libraries send READONLY to masters, too, so
    this is how they learn that the leader has changed."""
    error, leader_id = error_in(reply), frontend.replica.leader_id
    if error is None or leader_id is None or not error.text.startswith(READ_ONLY_REPLICA.text):
        return reply
    return moved(frontend, argv, leader_id)


def _moved(frontend: Frontend, slot: int, member_id: int) -> Error:
    host, port = host_and_port(frontend.client_address_of(member_id))
    # An IPv6 address has no brackets: clients of Redis split the address at its last colon.
    return MOVED.format(slot=slot, host=host, port=port) if host else ADDRESS_UNKNOWN


def _first_key(spec: Command, argv: list[bytes]) -> bytes | None:
    spec = spec.meant(argv)
    if 0 < spec.keys[0] < len(argv):
        return argv[spec.keys[0]]
    keys = keys_of(spec, argv) if spec.takes(len(argv)) else None
    return keys[0][0] if keys else None


def redirects_to_groups(frontend: Frontend) -> bool:
    """Whether some keys get -MOVED because another group has them."""
    groups = frontend.replica.groups
    return groups.routing is not None and is_cluster(frontend) and groups.owner_of(DATABASE).group != groups.number


def may_be_for_other_group(frontend: Frontend, commands: list[list[bytes]]) -> bool:
    """Whether commands for the machine in database 0 have to be looked at one by one."""
    groups = frontend.replica.groups
    return (
        groups.routing is not None
        and redirects_to_groups(frontend)
        and groups.routing.placement.group_of_plain(commands, IN_DATABASE_0) != groups.number
    )


def may_be_redirected(client: ClientState, commands: list[list[bytes]]) -> bool:
    """Whether a member that redirects has to look at the commands of a transaction one by one."""
    frontend = client.frontend
    if not frontend.replica.leads:
        return True
    return client.db == DATABASE and (may_be_for_other_group(frontend, commands) or may_be_for_node(frontend, commands))


def _for_other_group(client: ClientState, spec: Command, argv: list[bytes]) -> Error | None:
    """Messages reach all members, so SPUBLISH and SSUBSCRIBE work at each."""
    if not redirects_to_groups(client.frontend) or (spec.kind is LOCAL and spec.name != "watch"):
        return None
    if (key := _first_key(spec, argv)) is None:
        return None
    owner, slot = client.frontend.replica.groups.owner_of(DATABASE), hash_slot(key)
    is_in_slot_map = owner.group_of(key) == owner.by_slot(owner.cluster_prefix)[slot]
    return moved_to_owner(client.frontend, slot) if is_in_slot_map else None


def moved_to_owner(frontend: Frontend, slot: int) -> Error | None:
    """Return the error MOVED if another group has this slot, and clients can be sent there. Otherwise the command takes
    the way of all others: it waits for a leader, and is forwarded.

    The source of a move also forwards until the target has taken the slot. The target might send the client back."""
    groups = frontend.replica.groups
    owner = groups.owner_of(DATABASE)
    number = owner.by_slot(owner.cluster_prefix)[slot]
    if number == groups.number or (leader_id := frontend.reachable_leader(number)) is None:
        return None
    table = groups.table
    if table is not None and table.given is not None and any(a <= slot <= b for a, b in table.given.slots):
        return None
    return _moved(frontend, slot, leader_id)


def redirection(client: ClientState, spec: Command, argv: list[bytes]) -> Error | None:
    """Return the error MOVED if the leader has to serve `argv`. A node of Redis Cluster refuses to queue such a
    command, and to let a client wait for its keys."""
    frontend = client.frontend
    if frontend.settings.client.routing != "redirect":
        return None
    leader_id = frontend.replica.leader_id
    if frontend.replica.leads or leader_id is None:
        return None
    if spec.kind is LOCAL or not spec.key_specs or (client.readonly and spec.kind is not WRITE):
        return None
    if is_served_by_replica(client, spec, argv):
        return None
    groups, db = frontend.replica.groups, client.db if client.transaction is None else client.transaction.db
    key = _first_key(spec, argv)
    if db == DATABASE and key is not None and groups.owner_of(db).group_of(key) != groups.number:
        return None  # it is forwarded to the other group
    return moved(frontend, argv, leader_id)


# ---- protected mode, as in Redis


def is_open(settings: Settings) -> bool:
    """Whether clients on other machines can reach the port."""
    return not is_on_this_machine(settings.client.host)


def is_denied(settings: Settings, address: str) -> bool:
    """Whether a client at `address` is refused if no password is needed.

    Scanners find a port that was opened to a network by mistake within hours. They get an error that says what to set,
    and so does an operator who meant to open it.
    """
    return is_open(settings) and protects_from(settings, address)


def protects_from(settings: Settings, address: str) -> bool:
    """Whether protected mode keeps `address` away from the data if no password is needed, whichever port it has
    reached."""
    return settings.client.protected_mode and not is_on_this_machine(split_address(address)[0])
