"""MULTI, WATCH and EXEC: how a connection queues commands, and how the whole transaction is executed.

The connection refuses at once whatever Redis refuses at once; EXEC then answers EXECABORT. All other commands wait for
EXEC, the connection's own commands too. A check that another member may judge differently, such as the memory limit, is
repeated by the leader when EXEC comes.

EXEC and WATCH become one internal command each, which the machine executes among the client's other commands. Most
transactions have only commands for the machine, and the machine's array is EXEC's reply. Otherwise the transaction goes
alone (`TransactionRequest`): once the machine has certainly executed its commands, the connection executes its
own ones, and puts their replies between the machine's. `procedure_transactions.py` executes transactions that search.
For a machine without `has_transactions`, raftkv unwraps the internal EXEC (`machine/transactions.py`).
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate, chain, islice
from operator import itemgetter
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.commands.command import KINDS, LOCAL, READ, WRITE, Command, Kind
from raftkv.commands.failures import LEADERSHIP_LOST, REPLY_TOO_LARGE, Failure, Reason, may_have_run, recognize
from raftkv.commands.pattern_index import PatternIndex
from raftkv.commands.refusals import CROSS_SLOT, OUT_OF_MEMORY
from raftkv.commands.replies import OK, Encoded, Error, Reply, Simple
from raftkv.frontend import procedure_transactions
from raftkv.frontend.access import database_after, is_quick, may_be_redirected, too_large, transaction_refusal
from raftkv.frontend.cluster_node import covered_shard, is_cluster_client, is_served_by_replica, is_writing_script
from raftkv.frontend.deferred_messages import publish_each
from raftkv.frontend.frontend import ClientState, Frontend, Transaction
from raftkv.frontend.handlers.subscribe import NAMES_PER_PASS
from raftkv.frontend.internal_requests import InternalRequest
from raftkv.frontend.no_reply import ForMachine, NoReply
from raftkv.frontend.parts.pubsub.confirmations import SUBSCRIPTION_COMMANDS
from raftkv.frontend.parts.pubsub.publishing import CHANNEL_KINDS
from raftkv.frontend.parts.pubsub.scripted import as_script
from raftkv.frontend.parts.pubsub.subscriptions import NAME_BYTES_MAX
from raftkv.frontend.preparation import PreparedCommands, prepare
from raftkv.frontend.procedures import is_procedure
from raftkv.machine.envelope import as_provisional, decode_envelope, unwrap
from raftkv.machine.internal_commands import WATCH, WatchStamp, exec_command, keeping_watches, watch_command
from raftkv.machine.provisional_watches import LocalWatch
from raftkv.redis.engine.limits import TRANSACTION_COST_MAX
from raftkv.wire.limits import command_bytes
from raftkv.wire.resp_encode import encode
from raftkv.wire.resp_interleave import interleave
from raftkv.wire.resp_values import error_in, is_null, value_of

QUEUED: Final = Simple("QUEUED")
TOO_MANY: Final = Error("ERR the transaction has too many commands (client.transaction_commands_max)")
TOO_LARGE: Final = Error("ERR the transaction is too large to be replicated (peer.frame_bytes_max)")
TOO_MANY_MESSAGES: Final = Error(
    "ERR its messages would have to be compared with too many patterns. Publish fewer of them in one transaction"
)
OWN_COMMANDS_MAX: Final = 16
"""How many of the connection's own commands a transaction may have, without quick ones like PING. EXEC executes
all of them at once, and COMMAND or CLIENT LIST take some milliseconds each."""

TOO_MANY_OWN: Final = Error(
    f"ERR the transaction has more than {OWN_COMMANDS_MAX} commands that are about the server or the connection"
)


# ---- between MULTI and EXEC


def queue(client: ClientState, transaction: Transaction, spec: Command, argv: list[bytes]) -> Reply:
    """Queue a command for EXEC. A refused command breaks the transaction."""
    size_bytes = command_bytes(argv)
    is_own = spec.kind is LOCAL
    is_slow = is_own and not is_quick(spec, argv) and not is_procedure(spec)
    refusal = transaction_refusal(client, spec, argv)
    refusal = refusal or _limit_refusal(client.frontend, transaction, size_bytes, is_slow=is_slow)
    if refusal is not None:
        transaction.is_broken = True
        return refusal
    if not transaction.is_broken:  # EXEC will refuse a broken one, so its commands need not be kept
        transaction.queue.append((spec, argv))
        transaction.db = database_after(client, transaction.db, spec, argv)
        transaction.size_bytes += size_bytes
        transaction.own_commands += is_own
        transaction.slow_commands += is_slow
    return QUEUED


def _limit_refusal(frontend: Frontend, transaction: Transaction, size_bytes: int, *, is_slow: bool) -> Error | None:
    if is_slow and transaction.slow_commands >= OWN_COMMANDS_MAX:
        return TOO_MANY_OWN
    # As in Redis, nothing is queued above maxmemory. At the automatic limit, the leader judges the whole transaction,
    # so that workers can drain their queues. It also does for a custom machine, whose commands may all be exempt.
    replica = frontend.replica
    if replica.memory_is_full and frontend.settings.redis.memory_bytes_max and replica.machine_info.has_transactions:
        return OUT_OF_MEMORY
    if len(transaction.queue) >= frontend.settings.client.transaction_commands_max:
        return TOO_MANY
    return TOO_LARGE if transaction.size_bytes + size_bytes > frontend.commands.bytes_max else None


_ENDS: Final = {b"MULTI": [b"EXEC"], b"multi": [b"exec"]}
_name_of: Final = itemgetter(0)


def up_to_exec(commands: list[list[bytes]], start: int) -> list[list[bytes]]:
    """Return the commands from the MULTI at `start` to its EXEC. If that is not found, return only the MULTI."""
    try:
        return commands[start : commands.index(_ENDS[commands[start][0]], start) + 1]
    except KeyError, ValueError:
        return [commands[start]]


def whole_transaction(client: ClientState, commands: list[list[bytes]], cost_max: int) -> PreparedCommands | None:
    """Check a transaction that has come as a whole, as most libraries send it: MULTI, commands for the machine, and
    EXEC. Returns the commands between the two. None: they must be looked at one by one.

    The client must not be `special`, and no part may be watching all commands.
    """
    frontend, multi, queued, last = client.frontend, commands[0], commands[1:-1], commands[-1]
    settings, rights = frontend.settings.client, client.account.rights
    if (
        len(multi) > 1
        or last != _ENDS.get(multi[0])
        or not frontend.commands.checked_in_multi.isdisjoint(map(_name_of, queued))  # MULTI may refuse one
        or not 0 < len(queued) <= settings.transaction_commands_max  # nothing for the machine, or too much
        or frontend.replica.memory_is_full  # queuing may be refused
    ):
        return None
    if rights is not None and not (rights.allows(multi, client.db) and rights.allows(last, client.db)):
        return None
    prepared = prepare(client, queued, cost_max)
    return None if prepared and settings.routing == "redirect" and may_be_redirected(client, queued) else prepared


def exec_request(client: ClientState, queued: PreparedCommands) -> ForMachine:
    """Make the request for a `whole_transaction`. It takes over the client's watches."""
    kind, commands = KINDS[queued.kind], queued.commands
    databases = dict.fromkeys(range(len(commands)), client.db) if client.db else {}
    if not client.watched:
        return ForMachine(kind, exec_command(commands, databases, []), _exec_reply, queued.cost)
    watches = _take_watches(client, kind, [])
    client.exec_watches, client.local_watches = client.local_watches, []
    return ForMachine(watches.kind, exec_command(commands, databases, watches.stamps), watches.on_reply, queued.cost)


# ---- WATCH


def watch(client: ClientState, keys: list[bytes]) -> ForMachine:
    """Have the machine watch keys. The reply is a stamp, by which EXEC will know whether a key has changed. Keys
    in several groups get one each."""
    watched = client.watched  # UNWATCH replaces this dictionary, perhaps before the stamp arrives
    database = client.db
    for key in keys:
        watched[database, key] = None
    argv = watch_command(keys)
    if client.frontend.watch_recovery.covers(database, keys):
        argv = as_provisional(argv)

    def note(reply: Reply) -> Reply:
        stamps = value_of(reply)
        if isinstance(stamps, int):
            if stamps < 0 and watched is client.watched:  # see PROVISIONAL
                _watch_locally(client, database, keys, -stamps)
            stamps = [abs(stamps)] * len(keys)
        elif not isinstance(stamps, list):
            if isinstance(reply, Failure) and reply.reason is Reason.REDIRECTED:  # Redis Cluster watches nothing either
                _forget_unstamped(watched, database, keys)
            return reply
        for key, stamp in zip(keys, stamps):  # noqa: B905 (a keyword makes the call slow)
            if watched is client.watched and watched.get((database, key)) is None:
                watched[database, key] = stamp
            else:
                client.frontend.ended_watches.release([(database, key, stamp)])
        return OK

    return ForMachine(WRITE, argv, note)


def _forget_unstamped(watched: dict[tuple[int, bytes], int | None], database: int, keys: list[bytes]) -> None:
    for key in keys:
        if watched.get((database, key)) is None:
            watched.pop((database, key), None)


def refuse_watch(client: ClientState) -> None:
    """Note a WATCH that is refused for a limit which Redis does not have, with a key that never gets a stamp."""
    client.watched[-1, b""] = None


def has_failed_watch(client: ClientState) -> bool:
    """Whether a WATCH has ended without a stamp. The next EXEC must then execute nothing, because a pipeline has sent
    it before the client could see the error."""
    return None in client.watched.values()


def _watch_locally(client: ClientState, database: int, keys: list[bytes], stamp: int) -> None:
    new_keys = [key for key in keys if client.watched.get((database, key)) is None]
    if new_keys:
        local = LocalWatch(database, new_keys, stamp)
        client.local_watches.append(local)
        client.frontend.watch_recovery.watches.add_local(local)


def outcome_unknown(argv: list[bytes], error: Error) -> Error:
    """The reply to `argv` when nobody knows whether the machine has executed it. A WATCH without a stamp has no
    effect, so the client can safely repeat it."""
    return LEADERSHIP_LOST if unwrap(argv)[0] == WATCH else error


# ---- EXEC


class _ExecWatches(msgspec.Struct):
    """The watches of an EXEC. kind: that of its request. are_kept: whether it leaves their release to this member."""

    client: ClientState
    kind: Kind
    watched: list[WatchStamp]
    are_kept: bool

    @property
    def stamps(self) -> list[WatchStamp]:
        return keeping_watches(self.watched) if self.are_kept else self.watched

    def release(self, reply: Reply) -> None:
        """Release the watches if EXEC has kept them, or was not executed. `reply`: the machine's, or the failure."""
        if self.are_kept or _was_not_executed(reply):
            self.client.frontend.ended_watches.release(self.watched)

    def on_reply(self, reply: Reply) -> Reply:
        self.release(reply)
        return _exec_reply(reply)


def _take_watches(client: ClientState, kind: Kind, conditions: list[WatchStamp]) -> _ExecWatches:
    """Take over the client's watches for its EXEC. `kind`: that of the queued commands."""
    watched = client.take_watches()
    is_provisional = bool(client.local_watches)
    if is_provisional:
        kind = WRITE  # a read could precede the entry that logs the watches
    ended = client.frontend.ended_watches
    are_kept = bool(watched) and ended.should_release(kind, watched + conditions, may_be_repeated=is_provisional)
    return _ExecWatches(client, kind, watched, are_kept)


def _plan(client: ClientState, transaction: Transaction) -> tuple[Kind, list[list[bytes]], dict[int, int], int]:
    """The part of a transaction that goes to the machine: kind, commands, and databases as in `Batch`. The last item is
    their cost."""
    db, cost_of = client.db, client.frontend.replica.keys.cost_of
    kind, cost = READ, 0
    commands: list[list[bytes]] = []
    databases: dict[int, int] = {}
    for spec, argv in transaction.queue:
        if spec.name == "select":
            db = database_after(client, db, spec, argv)
        elif spec.kind is not LOCAL:
            if db:
                databases[len(commands)] = db
            commands.append(argv)
            cost += cost_of(argv, db) or 0
            if spec.kind is WRITE:
                kind = WRITE
    return kind, commands, databases, cost


def must_go_alone(client: ClientState) -> bool:
    """Whether EXEC has to wait for the replies to the commands before it: because one of them is a WATCH, whose stamp
    it needs, or because the transaction has commands of the connection itself, or must not be redirected, or may
    have to be repeated."""
    transaction = client.transaction
    if transaction is None:
        return False
    if client.local_watches:
        return True
    return transaction.own_commands > 0 or None in client.watched.values() or _is_for_replica(client, transaction)


def has_subscriptions(transaction: Transaction | None) -> bool:
    """Whether the transaction has SUBSCRIBE or a related command."""
    if transaction is None or not transaction.slow_commands:
        return False
    return any(spec.name in SUBSCRIPTION_COMMANDS for spec, _ in transaction.queue)


def _node_commands(client: ClientState, transaction: Transaction) -> list[tuple[Command, list[bytes]]]:
    """Return the commands for the machine, if the rules of `cluster_node.py` apply to this transaction."""
    if not is_cluster_client(client) or any(spec.name == "select" for spec, _ in transaction.queue):
        return []
    return [(spec, argv) for spec, argv in transaction.queue if spec.kind is not LOCAL]


def _is_for_replica(client: ClientState, transaction: Transaction) -> bool:
    """Whether a follower has to serve the transaction, because of its commands without keys."""
    queued = _node_commands(client, transaction)
    others = [spec for spec, argv in queued if not is_served_by_replica(client, spec, argv)]
    return len(others) < len(queued) and all(spec.kind is not WRITE for spec in others)


def _for_own_shard(
    client: ClientState, transaction: Transaction, commands: list[list[bytes]], stamps: list[WatchStamp]
) -> list[bytes] | None:
    """Return an EXEC whose commands without keys cover this member's shard. None: it has none, or it needs other
    shards."""
    routing = client.frontend.replica.groups.routing
    shards = [covered_shard(client, spec, argv) for spec, argv in _node_commands(client, transaction)]
    if routing is None or not any(shards):
        return None
    pairs = zip(map(decode_envelope, commands), shards, strict=True)
    argv = exec_command([replace(envelope, shard=shard).encode() for envelope, shard in pairs], {}, stamps)
    return argv if routing.placement.route_of(argv, client.db) == routing.number else None


def execute(client: ClientState, transaction: Transaction, conditions: list[WatchStamp]) -> Reply | NoReply:
    """Execute the queued commands, if the `conditions` of EXEC hold."""
    frontend = client.frontend
    if transaction.own_commands and _compares_too_much(frontend, transaction):
        client.end_transaction()
        return exec_abort(TOO_MANY_MESSAGES)
    frontend.stats.commands += len(transaction.queue)
    if transaction.own_commands:
        _move_messages_into_machine(frontend, transaction)
    if transaction.own_commands and any(is_procedure(spec) for spec, _ in transaction.queue):
        refusal = procedure_transactions.refusal(client, transaction, has_conditions=bool(conditions))
        client.end_transaction()
        return procedure_transactions.execute(client, transaction) if refusal is None else exec_abort(refusal)
    kind, commands, databases, cost = _plan(client, transaction)
    watches = _take_watches(client, kind, conditions)
    stamps = watches.stamps + conditions
    if not commands and not stamps:
        replies: list[Reply] = []
        for spec, argv in transaction.queue:  # HELLO changes the protocol of its reply and of the later ones
            reply = _own_reply(client, spec, argv)
            replies.append(Encoded(encode(reply, client.resp3)))
        client.end_transaction()
        return replies
    limited = list(map(client.account.limited, commands))
    if is_for_replica := _is_for_replica(client, transaction):
        envelopes = map(decode_envelope, limited)
        limited = [replace(each, is_at_replica=is_writing_script(each.argv)).encode() for each in envelopes]
    argv = _for_own_shard(client, transaction, limited, stamps) or exec_command(limited, databases, stamps)
    if len(argv[1]) > frontend.commands.bytes_max:
        frontend.ended_watches.release(watches.watched)
        client.end_transaction()
        return exec_abort(too_large(frontend.commands.bytes_max))
    if not commands:  # the machine cannot tell it from a release of watches
        frontend.meter.add_calls([argv])
    client.exec_watches, client.local_watches = client.local_watches, []
    if transaction.own_commands or is_for_replica:
        request = TransactionRequest(client, transaction, watches.release)
        request.may_redirect = not is_for_replica
        return request.submit(watches.kind, argv, len(argv[1]))
    client.end_transaction()
    return ForMachine(watches.kind, argv, watches.on_reply, cost)


def _move_messages_into_machine(frontend: Frontend, transaction: Transaction) -> None:
    """The connection publishes after the machine's commands, and so after the messages of scripts. To keep its place, a
    message before a script becomes a script, too."""
    queue, script_spec = transaction.queue, frontend.commands.get(b"eval")
    if script_spec is None:
        return
    last = max((at for at, (spec, _) in enumerate(queue) if spec.name in ("eval", "evalsha", "fcall")), default=0)
    for at, (spec, argv) in enumerate(queue[:last]):
        if spec.name in ("publish", "spublish") and len(argv[1]) <= NAME_BYTES_MAX:
            queue[at] = script_spec, as_script(argv)
            transaction.own_commands -= 1


def _compares_too_much(frontend: Frontend, transaction: Transaction) -> bool:
    """Whether counting the subscribers of its messages would stall this member. Outside of a transaction, PUBLISH
    waits for the next pass instead."""
    patterns, own_patterns = frontend.publishing.audiences.counts.patterns, PatternIndex()
    subscriptions = (argv[1 : NAMES_PER_PASS + 1] for spec, argv in transaction.queue if spec.name == "psubscribe")
    for name in set(chain.from_iterable(subscriptions)):
        own_patterns.add(name)
    channels = (argv[1] for spec, argv in transaction.queue if spec.name == "publish")
    costs = (patterns.cost(channel) + own_patterns.cost(channel) for channel in channels)
    return any(units > TRANSACTION_COST_MAX for units in accumulate(costs))


def _was_not_executed(reply: Reply) -> bool:
    """Whether an EXEC has certainly not reached the machine, which would have released its watches."""
    error = error_in(reply)
    return error is not None and recognize(error.text) is not None and not may_have_run(error)


def exec_abort(refusal: Error) -> Error:
    """EXEC's reply when EXEC itself is refused."""
    return Error(f"EXECABORT Transaction discarded because of: {refusal.text.removeprefix('ERR ')}")


def _exec_reply(reply: Reply) -> Reply:
    """EXEC's reply, made from the machine's reply."""
    if isinstance(reply, list):
        return reply
    reply = error_in(reply) or reply
    if not isinstance(reply, Error) or may_have_run(reply):
        return reply
    return reply if reply == CROSS_SLOT else exec_abort(reply)  # as in Redis Cluster


def _own_reply(client: ClientState, spec: Command, argv: list[bytes]) -> Reply:
    meter = client.frontend.meter
    reply = client.execute(spec, argv)
    meter.add_calls([argv])
    if isinstance(reply, Error):
        meter.count_failure(argv, reply)
    return None if isinstance(reply, NoReply) else reply


class TransactionRequest(InternalRequest):
    """An EXEC whose transaction has commands of the connection itself. The client keeps its transaction until the reply
    is there. release_watches: gets the machine's reply, or the failure."""

    def __init__(self, client: ClientState, transaction: Transaction, release_watches: Callable[[Reply], None]) -> None:
        super().__init__(client, next((argv for spec, argv in transaction.queue if spec.key_specs), [b"exec"]))
        self._transaction = transaction
        self._release_watches = release_watches

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:  # noqa: ARG002
        reply = replies[start]
        self._release_watches(reply)
        if not isinstance(reply, list):
            self._answer_without_array(reply)
        elif self.client.closed:
            self._publish_only()
        else:
            self._answer_together(reply)

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        [encoded] = replies
        self._release_watches(Encoded(encoded))
        if encoded.startswith(b"-") or is_null(Encoded(encoded)):
            self._answer_without_array(Encoded(encoded))
        elif self.client.closed:
            self._publish_only()
        else:
            self._answer_interleaved(encoded)

    def _publish_only(self) -> None:
        """The client has left, but its writes are executed. So subscribers must get its messages."""
        messages = [argv for _, argv in self._transaction.queue if argv[0].lower() in CHANNEL_KINDS]
        publish_each(self.client.frontend, messages)
        self.client.finish(b"")  # CLIENT PAUSE may wait for it

    def _answer_without_array(self, reply: Reply) -> None:
        if error_in(reply) == REPLY_TOO_LARGE:  # the machine has executed its part
            list(self._execute_own())
        self._answer(_exec_reply(reply))

    def fail(self, error: Error) -> None:
        self._release_watches(error)
        self.client.end_transaction()
        super().fail(error)

    def _answer(self, reply: Reply) -> None:
        self._end(lambda: self.client.answer(reply, self.resp3))

    def _end(self, answer: Callable[[], object]) -> None:
        """Answer the client. What it has published to itself follows the reply."""
        self.client.end_transaction()
        confirmations = self.client.frontend.confirmations
        if has_subscriptions(self._transaction) and confirmations.must_wait:
            confirmations.confirm_transaction(self.client, answer)
            return
        held = self.client.take_held()
        answer()
        if held:
            self.client.send_message(held)

    def _answer_together(self, machine_replies: Sequence[Reply]) -> None:
        remaining = iter(machine_replies)
        slots = self._execute_own()
        self._answer([self._in_protocol(next(remaining)) if own is None else Encoded(own) for own in slots])

    def _in_protocol(self, reply: Reply) -> Reply:
        """Return a reply of the machine in the protocol that a HELLO before it has chosen."""
        resp3 = self.client.resp3
        return reply if resp3 == self.resp3 else Encoded(encode(reply, resp3))

    def _answer_interleaved(self, machine_replies: bytes) -> None:
        pieces = interleave(machine_replies, list(self._execute_own()))
        start = list(islice(pieces, 2))
        if len(start) == 1:
            self._answer(Encoded(start[0]))
        else:
            self._end(lambda: self.client.answer_in_pieces(chain(start, pieces), len(machine_replies)))

    def _execute_own(self) -> Iterator[bytes | None]:
        """The machine has executed its part, so now the connection does. Yields the connection's replies, with None
        in the places of the machine's. Each reply is encoded at once, because HELLO changes the protocol version."""
        client, has_new_tracking = self.client, False
        for spec, argv in self._transaction.queue:
            if spec.kind is LOCAL:
                has_new_tracking |= spec.name == "client" and argv[1].lower() in (b"tracking", b"caching")
                yield encode(_own_reply(client, spec, argv), client.resp3)
            else:
                if has_new_tracking and client.tracking is not None:  # the machine has read before this was in force
                    client.tracking.on_untracked(spec, argv)
                yield None
