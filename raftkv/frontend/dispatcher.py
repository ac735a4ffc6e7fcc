"""The dispatcher: takes a pipeline whose commands do not all go to the machine, and deals with them one after another.

Commands for the machine are collected, and later go into the log or into a read round together. The connection's own
commands are answered at once. Every reply has a slot, so that the client gets the replies in the order of its
commands::

    SET a 1 | SELECT 2 | GET a      commands for the machine:   SET a 1, GET a
    slots:   (machine) "+OK" (machine)

Most of the connection's own commands need to find all commands before them finished. The pipeline ends before such a
command, and the next pipeline begins with it. The pipeline also ends after a command that is answered later.

Each command meets these checks, in this order. The first one that applies deals with it (`Dispatcher.take`)::

    1. CLIENT PAUSE stops it          the pipeline ends before it, as it does before a script after deferred messages
    2. it is refused (`access.py`)    the error is its reply
    3. it restores a Roaring bitmap   the pipeline ends before it, until it is converted (`parts/bitmap_restores.py`)
    4. a transaction is open          it is queued for EXEC
    5. it begins a whole transaction  the transaction is collected for the machine, as one command
    6. it publishes after a write     the message waits for the machine's replies (`deferred_messages.py`)
    7. it is the connection's own     its handler is executed
    8. it is a read with MAXLAG       it is answered when this member's state is new enough
    9. it may wait for a key          see `first_try.py`
    10. it restores many libraries    see `function_restore.py`
    11. a follower has to serve it    it goes to the machine alone, and is not redirected (`cluster_node.py`)
    12. otherwise                     it is collected for the machine
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import repeat
from operator import itemgetter
from typing import Any, Final, cast

import msgspec
from msgspec.structs import replace

from raftkv.addresses import join_address
from raftkv.commands.command import DIRTY, LOCAL, Command, Kind
from raftkv.commands.replies import OK, Encoded, Error, Reply
from raftkv.frontend import first_try, function_restore
from raftkv.frontend.access import is_quick, moved_if_writing, refusal
from raftkv.frontend.cluster_node import (
    covered_shard,
    is_cluster_client,
    is_keyless_script,
    is_served_by_replica,
    is_writing_script,
)
from raftkv.frontend.deferred_messages import (
    DEFERRED_BYTES_MAX,
    DeferredMessages,
    may_defer,
    publish_deferred,
    split_messages,
)
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.no_reply import NO_REPLY, UNFINISHED, ForMachine, NoReply
from raftkv.frontend.parts.audit import AuditedCommand
from raftkv.frontend.parts.pubsub.confirmations import SUBSCRIPTION_COMMANDS, WHILE_UNCONFIRMED
from raftkv.frontend.parts.staleness import max_lag_ms
from raftkv.frontend.parts.tracking import Tracking
from raftkv.frontend.preparation import may_publish
from raftkv.frontend.script_debugging import note_debug_mode
from raftkv.frontend.script_reads import returning_reads
from raftkv.frontend.transaction import (
    QUEUED,
    exec_abort,
    exec_request,
    has_subscriptions,
    must_go_alone,
    queue,
    refuse_watch,
    up_to_exec,
    whole_transaction,
)
from raftkv.machine.envelope import decode_envelope, inside_once, is_once, unwrap
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.replica.request import BYTES_PER_COST
from raftkv.settings import HttpSettings
from raftkv.wire.limits import command_bytes
from raftkv.wire.resp_encode import encode
from raftkv.wire.resp_parse import TooLarge

WEB_REQUEST_ARGS: Final = frozenset({b"post", b"host:"})
"""The first words of lines that reveal an HTTP request. A web page can make a browser send such a request here. The
lines of its body would be executed as inline commands, so the connection ends at such a word, as in Redis."""

WEB_METHODS: Final = frozenset({b"GET", b"HEAD", b"POST", b"PUT", b"DELETE", b"OPTIONS"})

PIPELINE_COST_MAX: Final = 100_000
"""A pipeline ends when its commands may take this many microseconds together, so that other clients are served between
long commands."""

WATCHED_TOGETHER_MAX: Final = 100
"""With more watched keys than this, a WATCH begins a new pipeline, because each WATCH looks at all of them."""

SUBCOMMAND_COST: Final = 300
"""The work of COMMAND INFO for a command with many subcommands."""

NAME_COST: Final = 50
"""The work of subscribing to a name, on all members together."""


_PUBLISHING: Final = frozenset({"publish", "spublish"})
_WAITING_SOMETIMES: Final = _PUBLISHING | {"exec", "watch"}
"""These commands of the connection wait for the commands before them only in some cases."""

AWAITED: Final[Any] = sentinel("AWAITED")
"""A slot for a reply of the machine."""

HIDDEN: Final[Any] = sentinel("HIDDEN")
"""A slot for a reply of the machine that the client has turned off (CLIENT REPLY)."""

_name_of: Final = itemgetter(0)

Handler = Callable[[Command, list[bytes]], Reply | NoReply]


class ReplySlots(list[Reply]):
    """The replies to one pipeline, in order. Those of the machine come later.

    translations: position among the machine's replies -> the function that makes the client's reply from that one.
        It also gets the error if the whole request fails, but its result is then ignored.
    measures: the same position -> the function that measures the client's reply (`parts/usage.py`).
    """

    __slots__ = ("measures", "translations")

    def __init__(self) -> None:
        super().__init__()
        self.translations: dict[int, Callable[[Reply], Reply]] = {}
        self.measures: dict[int, Callable[[Reply], None]] = {}

    def filled(self, replies: Sequence[Reply]) -> list[Reply]:
        """Return all replies in order, where `replies` are the machine's. This publishes the deferred messages."""
        if self.translations:
            replies = list(replies)
            for position, translate in self.translations.items():
                replies[position] = translate(replies[position])
        for position, measure in self.measures.items():
            measure(replies[position])
        remaining = iter(replies)
        deferred: dict[int, DeferredMessages] = {}
        shown: list[Reply] = []
        slot: Any
        for slot in self:
            if slot is AWAITED:
                shown.append(next(remaining))
            elif slot is HIDDEN:
                next(remaining)
            elif type(slot) is DeferredMessages:
                if not slot.is_transaction:
                    shown.append(None)
                deferred[len(shown) - 1] = slot
            else:
                shown.append(slot)
        if deferred:
            publish_deferred(deferred, shown)
        return shown


class Dispatcher(msgspec.Struct, eq=False):
    """Executes or collects the commands of one pipeline.

    slots: the replies that are known, and places for the machine's.
    commands, kind, databases, system, may_redirect: the commands for the machine, as `Replica.submit` takes them.
    cost: the cost of the commands so far (`KeyQueries.cost_of`).
    added_bytes: the room that the commands need in the log beyond that of the pipeline, in multiples of BYTES_PER_COST.
    own_commands, own_replies: what the connection has answered itself, for the `Meter`.
    may_have_transactions: whether the other transactions of this pipeline may be taken as a whole, too.
    began_in_transaction: whether an earlier pipeline has queued commands for an EXEC of this one.
    deferred_bytes: the size of the messages that wait for the machine's replies.
    must_confirm: whether the replies wait until the other members know of changed subscriptions.
    position: the index of the next command in the pipeline.
    is_over: whether the pipeline ends at `position`.
    """

    client: ClientState
    slots: ReplySlots = msgspec.field(default_factory=ReplySlots)
    commands: list[list[bytes]] = []
    kind: Kind = DIRTY
    databases: dict[int, int] = {}
    system: bool = False
    may_redirect: bool = True
    cost: int = 0
    added_bytes: int = 0
    own_commands: list[list[bytes]] = []
    own_replies: list[Reply] = []
    may_have_transactions: bool = True
    began_in_transaction: bool = False
    deferred_bytes: int = 0
    must_confirm: bool = False
    position: int = 0
    is_over: bool = False

    def take(self, commands: list[list[bytes]]) -> int:
        """Execute or collect `commands`, as far as they can go together, and return how many were taken. The rest
        belongs to the next pipeline. Afterwards the client may be closed, or busy: then its last command is answered
        later."""
        client = self.client
        pause, table = client.frontend.pause, client.frontend.commands
        self.began_in_transaction = client.transaction is not None
        unconfirmed, client.held = client.held, None  # the output of earlier pipelines precedes the slots
        self.must_confirm = unconfirmed is not None
        while self.position < len(commands) and not self.is_over:
            argv = commands[self.position]

            # Deferred messages are published last. A command that publishes in the machine would overtake them.
            if self.deferred_bytes and (
                self.deferred_bytes >= DEFERRED_BYTES_MAX or argv[0] not in table.never_publishing
            ):
                break

            spec = table.get(argv[0])
            if spec is None or spec.is_divided:
                spec = table.spec_of(argv)
            if self.must_confirm and (spec is None or spec.name not in WHILE_UNCONFIRMED):
                client.busy = not self.position  # the next confirmation resumes the client
                break

            # The checks that the module's docstring lists, in that order. `_take_single` continues them.
            if pause.until_ms and pause.stops(spec, argv, self._queued):
                self._pause()
                break
            if spec is not None:
                client.last_command = argv[0]
            if (refused := refusal(client, spec, argv)) is not None:
                self._refuse(spec, argv, refused)
                continue
            assert spec is not None  # otherwise the command is unknown, and refused
            if client.frontend.bitmap_restores.is_needed(spec, argv):
                if not self.position:
                    client.frontend.bitmap_restores.add(client, argv)
                break
            if spec.name == "script":
                note_debug_mode(client, argv)
            if client.transaction is not None and spec.in_transaction != "at once":
                self._answer(queue(client, client.transaction, spec, argv))
                self.position += 1
            elif spec.name == "multi" and self.may_have_transactions:
                self._take_transaction(commands)
            elif self.commands and may_publish(client, argv) and self._may_defer(commands, [argv]):
                self._defer([argv], is_transaction=False)
                self.position += 1
            else:
                self._take_single(spec, argv)
        if self.must_confirm:
            self._hold_replies(unconfirmed)
        return len(commands) if client.closed or client.close_when_sent else self.position

    def _hold_replies(self, unconfirmed: bytearray | None) -> None:
        """Hold back the replies until the other members know of the changed subscriptions. `unconfirmed`: the output
        that is held from earlier pipelines."""
        client = self.client
        client.held = unconfirmed
        if self.slots and not (client.busy or client.closed):
            slots, self.slots = self.slots, ReplySlots()
            client.frontend.confirmations.confirm(client, b"".join([encode(reply, client.resp3) for reply in slots]))

    # ---- what becomes of a command

    def _take_single(self, spec: Command, argv: list[bytes]) -> None:
        client = self.client
        if spec.kind is LOCAL:
            must_wait = self.position > 0 and not self.must_confirm and self._must_find_all_done(spec, argv)
            self._execute(client.execute, spec, argv, must_wait=must_wait)
        elif spec.kind is DIRTY and (lag_ms := _lag_ms_of(client, spec, argv)) is not None:
            self._execute(partial(read_within, client, lag_ms), spec, argv, must_wait=bool(self.commands))
        elif (spec.wait_ms or spec.is_system) and (wait_ms := first_try.wait_ms_of(client, spec, argv)) is not None:
            self._execute(partial(first_try.execute, client, wait_ms), spec, argv, must_wait=self.position > 0)
        elif function_restore.is_long(spec, argv):
            self._execute(partial(function_restore.execute, client), spec, argv, must_wait=self.position > 0)
        elif is_cluster_client(client):
            self._take_for_node(spec, argv)
        else:
            self._take_for_machine(spec, argv)

    def _pause(self) -> None:
        """Pause the client at a command that CLIENT PAUSE stops. If commands precede it, they are answered first."""
        if not self.position:
            self.client.frontend.pause.add(self.client)

    def _refuse(self, spec: Command | None, argv: list[bytes], refused: Error) -> None:
        """Answer a refused command. Refusing a command breaks the transaction; refusing EXEC ends it."""
        if _is_web_request(spec, argv):
            return self._refuse_web_request()
        client = self.client
        client.frontend.meter.reject(argv, refused)
        if client.tracking is not None:
            client.tracking.on_command(None, argv, self._queued)
        if spec is not None and spec.name == "exec":
            client.end_transaction()
            refused = exec_abort(refused)
        elif client.transaction is not None:
            client.transaction.is_broken = True
        elif isinstance(argv, TooLarge) and argv.name.lower() == b"watch":
            refuse_watch(client)
        self.position += 1
        return self._answer(refused)

    def _refuse_web_request(self) -> None:
        """End the connection, once the commands before this line are answered."""
        client, frontend = self.client, self.client.frontend
        self.is_over = True
        if not self.position:
            frontend.complain("web_request", client.address, reason="its body could carry commands")
            self.slots.append(Encoded(web_answer(frontend.settings.http if client.authenticated else None)))
            client.close_when_sent = True

    def _take_transaction(self, commands: list[list[bytes]]) -> None:
        """Collect MULTI to EXEC as one command for the machine. If that is not possible, MULTI stays the next
        command."""
        client, frontend = self.client, self.client.frontend
        self.may_have_transactions = False  # looking for an EXEC again at each MULTI could take long
        if frontend.watching or client.special or client.watched:  # an EXEC with watches may have to go alone
            return

        whole = up_to_exec(commands, self.position)
        rest, messages = split_messages(client, whole)
        if (messages or self.deferred_bytes) and not self._may_defer(commands, whole):
            self.is_over = bool(self.commands)  # the next pipeline may be able to take it
            return
        queued = whole_transaction(client, rest, PIPELINE_COST_MAX)
        if queued is None:
            return
        request, count = exec_request(client, queued), len(whole) - 2
        if len(request.argv[1]) > frontend.commands.bytes_max:
            return

        # MULTI and the queued commands get their usual replies, although only the EXEC reaches the machine.
        self.may_have_transactions = True
        frontend.stats.commands += count
        self.own_commands.append(commands[self.position])
        self.own_replies.append(OK)
        self.slots += [OK, *repeat(QUEUED, count)]
        self._hand_over(request)
        if messages:
            self._defer(messages, is_transaction=True)
        self.position += count + 2
        self.is_over = self._load > PIPELINE_COST_MAX

    def _defer(self, messages: list[list[bytes]], *, is_transaction: bool) -> None:
        self.slots.append(cast(Any, DeferredMessages(self.client, messages, is_transaction)))
        self.deferred_bytes += sum(map(command_bytes, messages))

    def _execute(self, handler: Handler, spec: Command, argv: list[bytes], *, must_wait: bool) -> None:
        """Execute a command on this member. `must_wait`: the commands before it have to be answered first."""
        client, frontend = self.client, self.client.frontend
        if must_wait:
            self.is_over = True
            return

        if frontend.watching and spec.name == "exec":
            for queued in self._queued:
                self._show(*queued)
        noted = None if frontend.audit is None else self._audited(spec, argv)
        if client.tracking is not None:
            client.tracking.on_command(spec, argv, self._queued)
        if spec.subcommands:
            self.cost += SUBCOMMAND_COST

        # Hold the output until the other members know of the change. Their PUBLISH must count a confirmed subscriber.
        if self._changes_subscriptions(spec) and (self.must_confirm or frontend.confirmations.must_wait):
            self.must_confirm, client.held = True, bytearray()
            self.cost += NAME_COST * len(argv)

        reply = handler(spec, argv)
        self._take_reply(spec, argv, reply, noted)
        has_held = client.held is not None and not self.must_confirm
        if client.held is not None:  # later messages cannot overtake these: they are held, or the pipeline ends here
            self.slots.append(Encoded(client.take_held()))
        if reply is UNFINISHED:  # the rest of the command is left for the next pass
            self.is_over = True
            return

        if frontend.watching:
            self._show(spec, argv)
        self.position += 1
        is_ending = client.closed or client.close_when_sent
        may_be_repeated = bool(client.exec_watches)  # later commands must not overtake such an EXEC
        self.is_over = is_ending or may_be_repeated or client.busy or has_held or self._load > PIPELINE_COST_MAX

    def _take_reply(
        self, spec: Command, argv: list[bytes], reply: Reply | NoReply, noted: AuditedCommand | None
    ) -> None:
        """Take a handler's result: a command for the machine, no reply for now, or a reply. `noted`: see `_audited`."""
        client, usage = self.client, self.client.frontend.usage
        if isinstance(reply, NoReply):
            if isinstance(reply, ForMachine):
                self._measure_reply(argv)
                self._hand_over(reply)
                return
            if spec.wait_ms is None and not spec.is_system and spec.name != "exec":  # these count in the machine
                self.own_commands.append(argv)
                self.own_replies.append(None)
            client.audited = noted
            if usage.is_on and client.busy:
                usage.awaited[client] = argv
            return
        self.own_commands.append(argv)
        self.own_replies.append(reply)
        if noted is not None:
            noted(reply)
        if usage.is_on:
            usage.on_reply(client, argv, reply)
        if not client.closed and client.shows_next_reply():
            self.slots.append(reply)

    def _take_for_node(self, spec: Command, argv: list[bytes]) -> None:
        """Collect the command of a cluster client, which expects this member to act as a node of Redis Cluster."""
        client = self.client
        shard = covered_shard(client, spec, argv)
        if not is_served_by_replica(client, spec, argv):
            self._take_for_machine(spec, argv, shard)
            return

        # This follower must not redirect the command. A request is redirected as a whole, so the command goes alone.
        self.is_over = True
        if self.position:
            return
        self.may_redirect = False
        if spec.key_specs and not is_keyless_script(argv):
            self.slots.translations[0] = partial(moved_if_writing, client.frontend, argv)
        self._take_for_machine(spec, argv, shard, is_at_replica=is_writing_script(argv))

    def _take_for_machine(
        self, spec: Command, argv: list[bytes], shard: int | None = None, *, is_at_replica: bool = False
    ) -> None:
        """Collect a command, unless the pipeline would take too long with it."""
        client, frontend = self.client, self.client.frontend
        noted = None if frontend.audit is None else self._audited(spec, argv)
        cost = frontend.replica.keys.cost_of(inside_once(argv) if spec.is_system else argv, client.db) or 0
        if (self.cost or self.added_bytes) and self._load + cost > PIPELINE_COST_MAX:
            self.is_over = True
            return
        self.cost += cost
        if client.tracking is not None:
            client.tracking.on_command(spec, argv, self._queued)
        if frontend.watching:
            self._show(spec, argv)
            self._measure_reply(argv)
        if noted is not None:
            self.slots.translations[len(self.commands)] = noted
        self._collect(spec.kind, argv, system=spec.is_system)
        if shard is not None or is_at_replica:
            envelope = decode_envelope(self.commands[-1])
            self.commands[-1] = replace(envelope, shard=shard, is_at_replica=is_at_replica).encode()
        self.position += 1

    # ---- helpers

    @property
    def _load(self) -> int:
        """What counts against PIPELINE_COST_MAX."""
        return self.cost + self.added_bytes // BYTES_PER_COST

    def _changes_subscriptions(self, spec: Command) -> bool:
        return spec.name in SUBSCRIPTION_COMMANDS or (
            spec.name == "exec" and has_subscriptions(self.client.transaction)
        )

    def _may_defer(self, commands: list[list[bytes]], following: list[list[bytes]]) -> bool:
        """Whether the pipeline can have deferred messages, if `following` are the next of its `commands`."""
        client = self.client
        if client.special or self.began_in_transaction:
            return False
        if not self.deferred_bytes:
            if not may_defer(client.frontend):
                return False
            following = commands[: self.position] + following
        return client.frontend.commands.never_publishing.issuperset(map(_name_of, following))

    def _audited(self, spec: Command, argv: list[bytes]) -> AuditedCommand | None:
        """Return the callback that records the outcome of a command, or None if the audit trail omits the command. The
        commands of a transaction are recorded when EXEC sends them."""
        client = self.client
        if spec.name == "exec":
            for queued in self._queued:
                noted = self._audited(*queued)
                if noted is not None:
                    noted.end("sent in a transaction")
        if is_once(argv):
            inner = inside_once(argv)
            return self._audited(client.frontend.commands[inner[0].lower()], inner)
        return client.frontend.auditing.begin(client.account.name, client.address, spec, argv)

    @property
    def _queued(self) -> list[tuple[Command, list[bytes]]]:
        """The commands that the client has queued since MULTI."""
        transaction = self.client.transaction
        return [] if transaction is None else transaction.queue

    def _show(self, spec: Command, argv: list[bytes]) -> None:
        """Report a command to MONITOR and to the usage statistics."""
        client = self.client
        frontend = client.frontend
        if frontend.monitors.clients:
            frontend.monitors.show(spec, argv, client.db, client.address)
        if frontend.usage.is_on:
            frontend.usage.on_request(client, argv)

    def _measure_reply(self, argv: list[bytes]) -> None:
        """Count the reply to the next command for the machine as that of `argv`, in the usage statistics."""
        usage = self.client.frontend.usage
        if usage.is_on:
            self.slots.measures[len(self.commands)] = partial(usage.on_reply, self.client, argv)

    def _must_find_all_done(self, spec: Command, argv: list[bytes]) -> bool:
        """Whether the pipeline must end before this command of the connection, because those before it have to be
        answered first."""
        if spec.name not in _WAITING_SOMETIMES:
            return not is_quick(spec, argv) and not (len(argv) == 2 and argv[1] in spec.quick_with)
        if spec.name == "exec":
            return bool(self.commands) and must_go_alone(self.client)
        if spec.name == "watch":
            return len(self.client.watched) > WATCHED_TOGETHER_MAX
        # A subscriber that gets the message must find what was written before.
        return bool(self.commands) or self.client.subscriptions is not None

    def _hand_over(self, request: ForMachine) -> None:
        """Add a command that a handler has made for the machine, such as an EXEC. Its arguments may come from earlier
        pipelines, so their size is not counted yet."""
        self.cost += request.cost
        self.added_bytes += sum(map(len, request.argv)) // BYTES_PER_COST * BYTES_PER_COST
        self.slots.translations[len(self.commands)] = request.translate
        self._collect(request.kind, request.argv, system=False)

    def _answer(self, reply: Reply) -> None:
        if self.client.shows_next_reply():
            self.slots.append(reply)

    def _collect(self, kind: Kind, argv: list[bytes], *, system: bool) -> None:
        """Add a command for the machine."""
        client = self.client
        client.last_command = argv[0] if system else unwrap(argv)[0]
        if client.db:
            self.databases[len(self.commands)] = client.db

        # Wrap the command with what the machine must know of its client: a script's permissions, and tracking.
        entry, account = argv, client.account
        if client.tracking is not None and not system:
            entry = client.signed(kind, argv)
        elif account.rights is not None:
            entry = account.limited(argv)
        if entry is not argv:  # the rights that a script takes along need room in the log, too
            self.added_bytes += len(account.limits) // BYTES_PER_COST * BYTES_PER_COST
        if client.tracking is not None and client.tracking.has_unwrapped_script:
            entry = self._returning_reads(client.tracking, entry)

        self.commands.append(entry)
        if kind < self.kind:
            self.kind = kind
        self.system = self.system or system
        self.slots.append(AWAITED if client.shows_next_reply() else HIDDEN)

    def _returning_reads(self, tracking: Tracking, entry: list[bytes]) -> list[bytes]:
        """Wrap the scripts in the next command for the machine, and have their replies unwrapped."""
        position, translations = len(self.commands), self.slots.translations
        then = translations.get(position, lambda reply: reply)
        wrapped, translations[position] = returning_reads(tracking, entry, then)
        self.added_bytes += sum(map(len, wrapped)) - sum(map(len, entry))
        return wrapped


def cut_pipeline(client: ClientState, commands: list[list[bytes]]) -> tuple[int, int, int]:
    """End a pipeline of the machine's commands after `PIPELINE_COST_MAX`. Returns how many commands may go together,
    their lowest kind, and their cost."""
    table, cost_of = client.frontend.commands, client.frontend.replica.keys.cost_of
    lowest, cost = int(LOCAL), 0
    for position, argv in enumerate(commands):
        if argv[0] not in table.short_kinds:
            more = cost_of(argv, client.db) or 0
            if cost and cost + more > PIPELINE_COST_MAX:
                return position, lowest, cost
            cost += more
        lowest = min(lowest, table.kinds[argv[0]][1])
    return len(commands), lowest, cost


def _is_web_request(spec: Command | None, argv: list[bytes]) -> bool:
    """Whether a refused command is a line of an HTTP request, such as ``GET /metrics HTTP/1.1``. GET takes one key, so
    this line is always refused."""
    if spec is None and argv[0].lower() in WEB_REQUEST_ARGS:
        return True
    return len(argv) == 3 and argv[0] in WEB_METHODS and argv[2].startswith(b"HTTP/")


def web_answer(http: HttpSettings | None) -> bytes:
    """Return an HTTP response that tells a browser or curl where the dashboard is. `http`: None for unauthenticated
    clients, who get no address."""
    where = f"at http://{join_address(http.host, http.port)}/" if http and http.port else "at the port of http.port"
    text = f"This port speaks the protocol of Redis. The dashboard and /metrics are {where}\n".encode()
    head = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b"
    return head % (len(text), text)


def _lag_ms_of(client: ClientState, spec: Command, argv: list[bytes]) -> int | None:
    """Return the MAXLAG of a dirty read. None: it has none, or its keys are not here. In the latter case it becomes a
    linearizable read, which is never too old."""
    lag_ms = max_lag_ms(spec, argv)
    return lag_ms if lag_ms is not None and client.frontend.replica.keys.are_here(argv, client.db) else None


def read_within(client: ClientState, lag_ms: int, _spec: Command, argv: list[bytes]) -> Reply | NoReply:
    """Answer a dirty read from a state that is at most `lag_ms` old. If this member does not know how old its state is,
    it asks the leader, but waits no longer than `lag_ms`."""
    frontend = client.frontend
    due_ms = frontend.now_ms() + min(lag_ms, frontend.settings.raft.no_leader_wait_ms)
    databases = {0: client.db} if client.db else IN_DATABASE_0
    frontend.staleness.want()

    def poll() -> Reply | NoReply:
        if frontend.staleness.is_within(lag_ms):
            if (refused := client.account.refusal(argv, client.db)) is not None:
                return refused
            replies = frontend.replica.keys.read_dirty([argv], databases, frontend.now_ms())
            return frontend.staleness.refusal(lag_ms) if replies is None else replies[0]  # the key has left meanwhile
        is_late = frontend.is_stopping or frontend.now_ms() >= due_ms
        return frontend.staleness.refusal(lag_ms) if is_late else NO_REPLY

    return client.answer_when(poll)
