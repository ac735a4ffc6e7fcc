"""The dispatcher: takes a pipeline whose commands do not all go to the machine, and deals with them one after another.

Commands for the machine are collected, and later go into the log or into a read round together. The connection's own
commands are answered at once. Every reply has a slot, so that the client gets the replies in the order of its
commands::

    SET a 1 | PING | GET a          commands for the machine:   SET a 1, GET a
    slots:   (machine) "+PONG" (machine)

Most of the connection's own commands need to find all commands before them finished. The pipeline ends before such a
command, and the next pipeline begins with it. The pipeline also ends after a command that is answered later.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice, repeat
from typing import Any, Final

import msgspec

from raftkv.commands.command import DIRTY, LOCAL, Command, Kind
from raftkv.commands.replies import OK, Encoded, Error, Reply
from raftkv.frontend import first_try
from raftkv.frontend.access import is_quick, refusal
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.no_reply import NO_REPLY, UNFINISHED, ForMachine, NoReply
from raftkv.frontend.parts.audit import AuditedCommand
from raftkv.frontend.parts.staleness import max_lag_ms
from raftkv.frontend.table import LONG_KIND
from raftkv.frontend.transaction import QUEUED, exec_abort, must_go_alone, queue, whole_transaction
from raftkv.group.request import STEP_BYTES
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.settings import HttpSettings, join_address

WEB_REQUEST_ARGS: Final = frozenset({b"post", b"host:"})
"""The first arguments of an HTTP request. A web page can make its reader's browser send one here. Its lines would be
taken for inline commands, those of the body too, so the connection ends at such a line, as in Redis."""

WEB_METHODS: Final = frozenset({b"GET", b"HEAD", b"POST", b"PUT", b"DELETE", b"OPTIONS"})

PIPELINE_COST_MAX: Final = 100_000
"""A pipeline ends when its commands may take this many microseconds together, so that other clients are served between
long commands."""

WATCHED_TOGETHER_MAX: Final = 100
"""Each WATCH looks at all keys that its connection watches already. With more keys than this, a WATCH goes alone."""

SUBCOMMAND_COST: Final = 300
"""The work of COMMAND INFO for a command with many subcommands."""


_PUBLISHING: Final = frozenset({"publish", "spublish"})
_WAITING_SOMETIMES: Final = _PUBLISHING | {"exec", "watch"}
"""These commands of the connection wait for the commands before them only in some cases."""

AWAITED: Final[Any] = object()
"""A slot for a reply of the machine."""

HIDDEN: Final[Any] = object()
"""The same, if the client does not want to see the reply."""


class ReplySlots(list[Reply]):
    """The replies to one pipeline, in order. Those of the machine come later.

    translations: position among the machine's replies -> the function that makes the client's reply from that one.
    measures: the same position -> who wants to know the client's reply (`parts/usage.py`).
    """

    __slots__ = ("measures", "translations")

    def __init__(self) -> None:
        super().__init__()
        self.translations: dict[int, Callable[[Reply], Reply]] = {}
        self.measures: dict[int, Callable[[Reply], None]] = {}

    def filled(self, replies: Sequence[Reply]) -> list[Reply]:
        """Return all replies in order, where `replies` are the machine's."""
        if self.translations:
            replies = list(replies)
            for position, translate in self.translations.items():
                replies[position] = translate(replies[position])
        for position, measure in self.measures.items():
            measure(replies[position])
        remaining = iter(replies)
        shown: list[Reply] = []
        for slot in self:
            if slot is AWAITED:
                shown.append(next(remaining))
            elif slot is HIDDEN:
                next(remaining)
            else:
                shown.append(slot)
        return shown


class Dispatcher(msgspec.Struct, eq=False):
    """Deals with one pipeline.

    slots: the replies that are known, and places for the machine's.
    commands, kind, databases, system: the commands for the machine, as `Replica.submit` takes them.
    units: see `StateMachine.steps_of`.
    own_commands, own_replies: what the connection has answered itself, for the `Meter`.
    may_have_transactions: whether the other transactions of this pipeline may be taken as a whole, too.
    """

    client: ClientState
    slots: ReplySlots = msgspec.field(default_factory=ReplySlots)
    commands: list[list[bytes]] = []
    kind: Kind = DIRTY
    databases: dict[int, int] = {}
    system: bool = False
    units: int = 0
    own_commands: list[list[bytes]] = []
    own_replies: list[Reply] = []
    may_have_transactions: bool = True

    def take(self, commands: list[list[bytes]]) -> int:
        """Deal with `commands`, as far as they can go together. Returns how many are dealt with; the rest belongs to
        the next pipeline. Afterwards the client may be closed, or busy: then its last command is answered later."""
        client = self.client
        frontend = client.frontend
        pause, watching, find = frontend.pause, frontend.watching, frontend.commands.get
        remaining = iter(enumerate(commands))
        for position, argv in remaining:
            spec = find(argv[0])
            if spec is None or spec.is_divided:
                spec = frontend.commands.spec_of(argv)
            if pause.until_ms and pause.stops(spec, argv, self._queued):
                if not position:
                    pause.add(client)
                return position

            # Refuse it?
            if spec is not None:
                client.last_command = argv[0]
            refused = refusal(client, spec, argv)
            if refused is not None:
                if _is_web_request(spec, argv):
                    if position:
                        return position
                    frontend.complain("web_request", client.address, reason="its body could carry commands")
                    self.slots.append(Encoded(web_answer(frontend.settings.http if client.authenticated else None)))
                    client.close_when_sent = True
                    break
                self._refuse(spec, argv, refused)
                continue
            assert spec is not None  # otherwise the command is unknown, and refused

            # Queue it for EXEC?
            if client.transaction is not None and spec.in_transaction != "at once":
                self._answer(queue(client, client.transaction, spec, argv))
                continue

            # Does the whole transaction go at once?
            if spec.name == "multi" and self.may_have_transactions:
                count = self._take_transaction(commands, position)
                if count:
                    if self.units > PIPELINE_COST_MAX:
                        return position + count
                    next(islice(remaining, count - 2, None))
                    continue

            # Does it have to wait: for the commands before it, or for a key?
            lag_ms, wait_ms, is_own = None, None, True
            if spec.kind is not LOCAL:
                lag_ms = max_lag_ms(spec, argv) if spec.kind is DIRTY else None
                wait_ms = (
                    first_try.wait_ms_of(client, spec, argv) if spec.wait_ms is not None or spec.is_system else None
                )
                is_own = lag_ms is not None or wait_ms is not None
            if position and is_own and self._must_find_all_done(spec, argv, lag_ms):
                return position

            # Execute it, or collect it for the machine.
            if watching and spec.name == "exec":
                for queued in self._queued:
                    self._show(*queued)
            noted = None if frontend.audit is None else self._audited(spec, argv)
            if is_own:
                if client.tracking is not None:
                    client.tracking.on_command(spec, argv, self._queued)
                if not self._execute(spec, argv, lag_ms, wait_ms, noted):
                    return position
                if watching:
                    self._show(spec, argv)
                if client.closed or client.close_when_sent:
                    break
                if client.busy or self.units > PIPELINE_COST_MAX:
                    return position + 1
            else:
                units = frontend.replica.steps_of(argv, client.db)
                if self.units and self.units + units > PIPELINE_COST_MAX:
                    return position
                self.units += units
                if client.tracking is not None:
                    client.tracking.on_command(spec, argv, self._queued)
                if watching:
                    self._show(spec, argv)
                    self._measure_reply(argv)
                if noted is not None:
                    self.slots.translations[len(self.commands)] = noted
                self._collect(spec.kind, argv, system=spec.is_system)
        return len(commands)

    def _audited(self, spec: Command, argv: list[bytes]) -> AuditedCommand | None:
        """Return what notes the outcome of a command, if the audit trail shows it. The commands of a transaction are
        noted when they are sent."""
        client = self.client
        if spec.name == "exec":
            for queued in self._queued:
                noted = self._audited(*queued)
                if noted is not None:
                    noted.end("sent in a transaction")
        if spec.name == "raft.once":
            return self._audited(client.frontend.commands[argv[3].lower()], argv[3:])
        return client.frontend.auditing.begin(client.account.name, client.address, spec, argv)

    @property
    def _queued(self) -> list[tuple[Command, list[bytes]]]:
        """The commands that the client has queued since MULTI."""
        transaction = self.client.transaction
        return [] if transaction is None else transaction.queue

    def _show(self, spec: Command, argv: list[bytes]) -> None:
        """Tell the parts that watch all commands."""
        client = self.client
        frontend = client.frontend
        if frontend.monitors.clients:
            frontend.monitors.show(spec, argv, client.db, client.address)
        if frontend.usage.is_on:
            frontend.usage.on_request(client, argv)

    def _measure_reply(self, argv: list[bytes]) -> None:
        """The next command for the machine brings the reply to `argv`."""
        usage = self.client.frontend.usage
        if usage.is_on:
            self.slots.measures[len(self.commands)] = partial(usage.on_reply, self.client, argv)

    def _must_find_all_done(self, spec: Command, argv: list[bytes], lag_ms: int | None) -> bool:
        """Whether the pipeline must end before this command, because those before it have to be answered first."""
        if spec.kind is not LOCAL:
            return lag_ms is None or bool(self.commands)
        if spec.name not in _WAITING_SOMETIMES:
            return not is_quick(spec, argv) and not (len(argv) == 2 and argv[1] in spec.quick_with)
        if spec.name == "exec":
            return bool(self.commands) and must_go_alone(self.client)
        if spec.name == "watch":
            return len(self.client.watched) > WATCHED_TOGETHER_MAX
        # A subscriber that gets the message must find what was written before.
        return bool(self.commands) or self.client.subscriptions is not None

    def _refuse(self, spec: Command | None, argv: list[bytes], refused: Error) -> None:
        """Answer a refused command. Refusing a command breaks the transaction; refusing EXEC ends it."""
        client = self.client
        client.frontend.meter.reject(argv, refused)
        if client.tracking is not None:
            client.tracking.on_command(None, argv, self._queued)
        if spec is not None and spec.name == "exec":
            client.end_transaction()
            refused = exec_abort(refused)
        elif client.transaction is not None:
            client.transaction.is_broken = True
        self._answer(refused)

    def _execute(
        self,
        spec: Command,
        argv: list[bytes],
        lag_ms: int | None,
        wait_ms: int | Error | None,
        noted: AuditedCommand | None,
    ) -> bool:
        """Returns False if a part of the command is left for the next pass."""
        client, usage = self.client, self.client.frontend.usage
        if spec.subcommands:
            self.units += SUBCOMMAND_COST
        if lag_ms is not None:
            reply = read_within(client, lag_ms, argv)
        elif isinstance(wait_ms, Error):
            reply = wait_ms
        elif wait_ms is not None:
            reply = first_try.execute(client, spec, argv, wait_ms)
        else:
            reply = client.execute(spec, argv)
        if isinstance(reply, NoReply):
            if isinstance(reply, ForMachine):
                self._measure_reply(argv)
                self._hand_over(reply)
                return True
            self.own_commands.append(argv)
            self.own_replies.append(None)
            client.audited = noted
            if usage.is_on and client.busy:
                usage.awaited[client] = argv
            return reply is not UNFINISHED
        self.own_commands.append(argv)
        self.own_replies.append(reply)
        if noted is not None:
            noted(reply)
        if usage.is_on:
            usage.on_reply(client, argv, reply)
        if not client.closed:
            self._answer(reply)
        return True

    def _hand_over(self, request: ForMachine) -> None:
        """Add a request that a handler has made for the machine. Its arguments may be of earlier pipelines, so their
        size is not counted yet."""
        self.units += request.units + sum(map(len, request.argv)) // STEP_BYTES
        self.slots.translations[len(self.commands)] = request.translate
        self._collect(request.kind, request.argv, system=False)

    def _take_transaction(self, commands: list[list[bytes]], position: int) -> int:
        """Deal with a whole transaction at once, if possible. Returns how many commands it has, or 0."""
        whole = whole_transaction(self.client, commands, position)
        if whole is None:  # looking for an EXEC again at each MULTI could take long
            self.may_have_transactions = False
            return 0
        count, request = whole
        self.own_commands.append(commands[position])
        self.own_replies.append(OK)
        self.slots += [OK, *repeat(QUEUED, count)]
        self._hand_over(request)
        return count + 2

    def _answer(self, reply: Reply) -> None:
        if self.client.shows_next_reply():
            self.slots.append(reply)

    def _collect(self, kind: Kind, argv: list[bytes], *, system: bool) -> None:
        """Add a command for the machine."""
        client = self.client
        client.last_command = argv[0]
        if client.db:
            self.databases[len(self.commands)] = client.db
        entry, account = argv, client.account
        if client.tracking is not None and not system:
            entry = client.signed(kind, argv)
        elif account.rights is not None:
            entry = account.limited(argv)
        if entry is not argv:  # the rights that a script takes along need room in the log, too
            self.units += len(account.limits) // STEP_BYTES
        self.commands.append(entry)
        if kind < self.kind:
            self.kind = kind
        self.system = self.system or system
        self.slots.append(AWAITED if client.shows_next_reply() else HIDDEN)


def cut_pipeline(client: ClientState, commands: list[list[bytes]]) -> tuple[int, int, int]:
    """End a pipeline of the machine's commands after `PIPELINE_COST_MAX`. Returns how many commands may go together,
    their lowest kind, and their cost units."""
    kinds, steps_of = client.frontend.commands.kinds, client.frontend.replica.machine.steps_of
    lowest, units = int(DIRTY), 0
    for position, argv in enumerate(commands):
        kind = kinds[argv[0]][1]
        if kind < 0:
            kind += LONG_KIND
            more = steps_of(argv, client.db)
            if units and units + more > PIPELINE_COST_MAX:
                return position, lowest, units
            units += more
        lowest = min(lowest, kind)
    return len(commands), lowest, units


def _is_web_request(spec: Command | None, argv: list[bytes]) -> bool:
    """Whether a refused command is a line of an HTTP request, such as ``GET /metrics HTTP/1.1``. GET takes one key, so
    this line is always refused."""
    if spec is None and argv[0].lower() in WEB_REQUEST_ARGS:
        return True
    return len(argv) == 3 and argv[0] in WEB_METHODS and argv[2].startswith(b"HTTP/")


def web_answer(http: HttpSettings | None) -> bytes:
    """Tell somebody with a browser or curl where to look. `http`: None for unauthenticated clients, who need no
    addresses."""
    where = f"at http://{join_address(http.host, http.port)}/" if http and http.port else "at the port of http.port"
    text = f"This port speaks the protocol of Redis. The dashboard and /metrics are {where}\n".encode()
    head = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b"
    return head % (len(text), text)


def read_within(client: ClientState, lag_ms: int, argv: list[bytes]) -> Reply | NoReply:
    """Answer a dirty read from a state that is at most `lag_ms` old. If this member does not know how old its state is,
    it asks the leader, but waits no longer than `lag_ms`."""
    frontend = client.frontend
    due_ms = frontend.now_ms() + min(lag_ms, frontend.settings.raft.no_leader_wait_ms)
    databases = {0: client.db} if client.db else IN_DATABASE_0
    frontend.staleness.want()

    def poll() -> Reply | NoReply:
        if frontend.staleness.is_within(lag_ms):
            return (
                client.account.refusal(argv, client.db)
                or frontend.replica.read_dirty([argv], databases, frontend.now_ms())[0]
            )
        is_late = frontend.is_stopping or frontend.now_ms() >= due_ms
        return frontend.staleness.refusal(lag_ms) if is_late else NO_REPLY

    return client.answer_when(poll)
