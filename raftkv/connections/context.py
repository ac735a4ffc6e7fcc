"""What a command may see and change of the member (`Server`) and of the client that has sent it (`ClientState`).

Every handler of the connection's own commands is a function `(client, argv) -> reply`, and `client.server` is the
member. `connection.py` inherits from `ClientState` and adds the way of the bytes: receive, parse, dispatch, answer.
"""

from __future__ import annotations

import socket
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from raftkv.commands.command import DIRTY, Command, Kind
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import NULL_ARRAY, Error, Push, Reply
from raftkv.commands.rights import Rights
from raftkv.compiled import has_compiled
from raftkv.connections.accounts import Account, Accounts
from raftkv.connections.auditing import AuditedCommand, is_audited
from raftkv.connections.blocked_clients import BlockedClient, BlockedClients
from raftkv.connections.key_events import KeyEvents
from raftkv.connections.latency import LatencyMonitor, SlowLog
from raftkv.connections.leader_watch import LeaderWatch
from raftkv.connections.limits import command_bytes_max
from raftkv.connections.monitors import Monitors
from raftkv.connections.no_reply import NO_REPLY, NoReply
from raftkv.connections.pause import Pause
from raftkv.connections.publishing import Publishing
from raftkv.connections.slow_readers import SlowReaders
from raftkv.connections.staleness import Staleness
from raftkv.connections.statistics import History, Stats
from raftkv.connections.subscriptions import NameKind, Subscriptions
from raftkv.connections.tracking import Tracking, TrackingTable
from raftkv.errors import Fatal
from raftkv.group.events import (
    ClientServed,
    Event,
    KeysChanged,
    MembersChanged,
    Published,
    SettingsChanged,
    WaitEnded,
    WaitLost,
)
from raftkv.group.replica import Replica
from raftkv.machine.internal_commands import WATCH, on_behalf_command
from raftkv.member.certificates import Certificates
from raftkv.member.disk_watch import DiskWatch
from raftkv.member.links import Links
from raftkv.member.member import Member
from raftkv.member.rdb_copy import RdbCopy
from raftkv.member.shared_settings import SharedSettings
from raftkv.net.event_loop import EventLoop, Transport
from raftkv.net.rate_limit import RateLimit
from raftkv.net.tls import TlsSocket
from raftkv.settings import Settings
from raftkv.wire.resp_encode import encode
from raftkv.wire.resp_parse import RequestParser

LONG_KIND: Final = 10
"""See `Server.machine_commands`."""

LIGHT_BYTES: Final = 1024
"""A client that takes up less memory counts as nothing, and does not have to be weighed after each command."""

SEARCHED_MAX: Final = 100_000
"""To find out who has sent slow commands, one pass looks at this many clients and commands at the most. This takes a
millisecond or two."""

DIRTY_READS_DISABLED: Final = Error("ERR Dirty reads are disabled on this member (client.dirty_reads)")
INTERNAL_ERROR: Final = Error(
    "ERR internal error: this is a defect of raftkv, not of your command. This member's log has the details"
)
MUST_NOT_WAIT: Final = Error(
    "ERR this member does not know the answer yet, and a transaction cannot wait for it: send the command without MULTI"
)


@has_compiled
def lowest_kind(commands: list[list[bytes]], rows: dict[bytes, tuple[int, int]]) -> int | None:
    """Return the lowest kind of `commands`, which decides how they are carried out together. None: at least one of them
    is not in `rows` (`Server.machine_commands`), or has a wrong number of words. Hot."""
    find = rows.get
    lowest = int(DIRTY)
    for argv in commands:
        found = find(argv[0])
        if found is None:
            return None
        arity, kind = found
        length = len(argv)
        if length != arity and (arity > 0 or length < -arity):
            return None
        if kind < lowest:
            lowest = kind
    return lowest


class Transaction:
    """The commands that a client has queued since MULTI. `transaction.py` queues them and carries them out.

    queue: row and words of each command.
    size_bytes: the size of all their words.
    rights: what the user was allowed to do when they were queued.
    own_commands: how many this member answers itself, without the machine.
    slow_commands: how many of those take longer than microseconds.
    is_broken: a command was refused, so EXEC will refuse the whole transaction.
    """

    __slots__ = ("is_broken", "own_commands", "queue", "rights", "size_bytes", "slow_commands")

    def __init__(self, rights: Rights | None) -> None:
        self.rights = rights
        self.queue: list[tuple[Command, list[bytes]]] = []
        self.size_bytes = 0
        self.own_commands = self.slow_commands = 0
        self.is_broken = False


class Server(Member):
    """A member with its clients."""

    def __init__(
        self,
        settings: Settings,
        *,
        event_loop: EventLoop,
        replica: Replica,
        links: Links,
        cluster_id: str,
        founders: Mapping[int, str],
        commands: Mapping[bytes, Command],
        certificates: Certificates,
        log: Any,
    ) -> None:
        """`commands`: all that clients may send, as `command_table.commands_of` makes it."""
        super().__init__(
            settings,
            event_loop=event_loop,
            replica=replica,
            links=links,
            cluster_id=cluster_id,
            founders=founders,
            certificates=certificates,
            log=log,
        )
        self.commands = commands
        self.meter.know(commands)
        self.command_bytes_max = command_bytes_max(settings)
        self.rows = tuple({row.name: row for row in commands.values()}.values())
        """Each row of `commands` once. The table has every name in upper and in lower case."""

        self._machine_commands = {
            name: (
                abs(row.arity) if row.kind is Kind.DIRTY else row.arity,
                int(row.kind) - LONG_KIND * (name.lower() in replica.machine.long_commands),
            )
            for name, row in commands.items()
            if row.kind is not Kind.LOCAL
            and row.wait_ms is None
            and name in replica.machine.commands
            and not (self.audit is not None and is_audited(row))
        }
        """The parts of the machine's rows that the hot loops need: name -> (arity, kind).

        The kind of a command that may take long is lower by LONG_KIND, and so negative. The pipeline is then examined
        again. A dirty read with more words than it must have, as by MAXLAG, does not fit its arity here, and so the
        dispatcher deals with it. It also deals with all commands that may have to wait."""

        self.machine_commands: dict[bytes, tuple[int, int]] = self._machine_commands
        """Empty while all commands have to take the way of the dispatcher."""

        self._lone_commands = self._machine_commands | dict.fromkeys((b"PUBLISH", b"publish"), (3, int(Kind.LOCAL)))
        self.lone_commands: Mapping[bytes, tuple[int, int]] = self._lone_commands
        """Like `machine_commands`, for clients that send one command at a time. They may also take the fast path with
        PUBLISH."""

        self._queued_commands = {
            name: found
            for name, found in self._machine_commands.items()
            if (row := commands[name]).kind is not Kind.DIRTY
            and not row.subcommands
            and row.in_transaction == "queued"
            and "no_multi" not in row.flags
        }
        self.queued_commands = self._queued_commands
        """Like `machine_commands`, for what MULTI queues without a closer look."""

        self.stats = Stats()
        self.history = History(self.meter)
        self.clients: dict[int, ClientState] = {}
        self.clients_bytes = 0
        """The memory that all clients together take up. See `ClientState.weigh`."""

        self.parked: set[ClientState] = set()
        """Clients whose command is answered later. See `ClientState.park`."""

        self.strangers: dict[ClientState, int] = {}
        """Clients that have not logged in -> since when (ms). The first one has waited longest."""

        self.key_walker: ClientState | None = None
        """The client for which a walk over all keys is under way (`cluster_keys.py`)."""

        self.unused_settings: dict[str, str] = {}
        """Redis's settings that are no settings of raftkv (`unused_names.py`), as clients have set them."""

        self.on_tls_client: Callable[[ClientState, bytes], None]
        """Called for a client that begins with a TLS handshake, and with its first bytes. Set by `ClientPort`."""

        self.blocked = BlockedClients(self, lambda keys: self.tracking.report_also(keys))
        self.key_events = KeyEvents(self, lambda messages: self.publishing.deliver_from_machine(messages))
        self.publishing = Publishing(event_loop, links, log, self.key_events.on_audience_changed)
        self.leader_watch = LeaderWatch(self, self.publishing)
        self.slow_readers = SlowReaders(self)
        self.monitors = Monitors()
        self.pause = Pause()
        self.rdb_copy: RdbCopy | None = None
        """The copy that a SYNC is making or sending."""

        self.tracking = TrackingTable(self, self.clients)
        self.staleness = Staleness(self)
        self.latency = LatencyMonitor(self)
        self.slow_log = SlowLog(self, commands, self.latency.on_event, self._client_of)
        self._searched = (0, 0)
        """The last pass of the event loop in which a client was searched, and how much was looked at."""

        self.meter.on_slow, self.meter.on_long_event = self.slow_log.on_slow, self.latency.on_event
        self.slow_log.follow_settings()
        self.latency.follow_settings()
        self.disk_watch = DiskWatch(self)
        self.shared = SharedSettings(self)
        self.accounts = Accounts(self, self.shared, self.clients, self.monitors, self.lookup)
        self._failures = RateLimit()
        self._complaints: defaultdict[str, RateLimit] = defaultdict(RateLimit)
        """Event -> how often it is logged."""

    def lookup(self, name: bytes) -> Command | None:
        """The row of a command, in whatever case its name is written."""
        return self.commands.get(name) or self.commands.get(name.lower())

    def row_of(self, argv: list[bytes]) -> Command | None:
        """The row by which `argv` is carried out."""
        row = self.lookup(argv[0])
        if row is None or not row.is_divided or len(argv) == 1:
            return row
        meant = row.subcommand(argv[1])
        return row if meant is None or meant.kind is Kind.LOCAL else self.replica.commands[row.name.encode()]

    def choose_way(self) -> None:
        """Choose whether the hot loops may carry out commands. They know nothing of MONITOR, CLIENT PAUSE and SLOWLOG.
        So call this when a MONITOR or a CLIENT PAUSE has begun or ended, or when the limit of SLOWLOG has changed."""
        all_are_looked_at = bool(self.monitors or self.pause or self.slow_log.looks_at_all)
        self.machine_commands = {} if all_are_looked_at else self._machine_commands
        self.lone_commands = {} if all_are_looked_at else self._lone_commands
        self.queued_commands = {} if all_are_looked_at else self._queued_commands

    def end_rdb_copy(self, client: ClientState) -> None:
        """End the copy that was made for this client."""
        if self.rdb_copy is not None and self.rdb_copy.owner is client:
            self.rdb_copy.close()
            self.rdb_copy = None

    def end_pause_in_time(self) -> None:
        if self.pause and self.now_ms() >= self.pause.until_ms:
            self.pause.end()
            self.choose_way()

    def _client_of(self, argv: list[bytes]) -> tuple[str, bytes]:
        """Return the address and the name of the client that waits for this command. They are empty if it is connected
        to another member, or if the search would take too long: if an operator calls all commands slow, a log entry may
        have fifty thousand of them."""
        pass_ms, count = self._searched
        if pass_ms != self.event_loop.pass_ms:
            pass_ms, count = self.event_loop.pass_ms, 0
        for client in self.clients.values():
            if count > SEARCHED_MAX:
                break
            count += 1 + len(client.pipeline)
            if any(each is argv for each in client.pipeline):
                self._searched = pass_ms, count
                return client.address, client.name
        self._searched = pass_ms, count
        return "", b""

    def read_dirty(self, commands: list[list[bytes]], databases: Mapping[int, int]) -> list[Reply]:
        """Answer reads from this member's present state."""
        if not self.settings.client.dirty_reads:
            return [DIRTY_READS_DISABLED] * len(commands)
        return self.replica.read_dirty(commands, databases, self.now_ms())

    def on_event(self, event: Event) -> None:
        """Pass an event of the Raft group on to the clients that it concerns."""
        if isinstance(event, ClientServed | WaitEnded | WaitLost):
            self.blocked.on_event(event)
        elif isinstance(event, KeysChanged):
            self.tracking.on_changed(event.keys)
            self.blocked.reads.on_changed(event.keys)
        elif isinstance(event, Published):
            self.publishing.deliver_from_machine(event.messages)
        elif isinstance(event, SettingsChanged):
            self.shared.follow()
        else:
            if self.audit is not None and isinstance(event, MembersChanged):
                membership = self.replica.status().membership
                self.audit.write("members_changed", voters=membership.voters, learners=membership.learners)
            self.leader_watch.look()

    def settings_hooks(self) -> Sequence[Callable[[], object]]:
        return (
            self.accounts.follow,
            self.key_events.look,
            partial(self.certificates.follow, self.settings),
            self.slow_log.follow_settings,
            self.latency.follow_settings,
            self.choose_way,
        )

    def on_password_changed(self) -> None:
        default = self.accounts.default
        for client in [client for client in self.clients.values() if client.account is default]:
            client.set_authenticated(default.admits_all)
            if not default.admits_all and (client.blocked is not None or client.gets_messages):
                client.close("the password has changed")  # it would go on hearing of the data

    def report_failure(self, error: Exception, client: ClientState, command: str) -> None:
        """Log an unexpected exception that was raised for one client. `command`: its name, if one command is to blame.
        Raises the exception again if the whole member must stop."""
        if isinstance(error, Fatal):
            raise error
        self.stats.internal_errors += 1
        if count := self._failures.count(self.now_ms()):
            self.log.error("client_failed", client=client.address, command=command, failures=count, exc_info=error)

    def report_failed_login(self, client: ClientState) -> None:
        self.stats.rejected_logins += 1
        self.complain("login_failed", client.address)

    def complain(self, event: str, address: str, **more: object) -> None:
        """Log something that clients can cause as often as they like. Each event gets at most one line in ten seconds,
        with the number of times since the line before."""
        if count := self._complaints[event].count(self.now_ms()):
            self.log.warning(event, client=address, count=count, **more)

    def on_client_closed(self, client: ClientState, reason: str) -> None:
        self.clients.pop(client.id, None)
        self.clients_bytes -= client.memory_bytes
        self.strangers.pop(client, None)
        self.parked.discard(client)
        self.blocked.on_closed(client)
        self.accounts.asking.discard(client)
        self.end_rdb_copy(client)
        if client.audited is not None:
            client.audited.end("the connection ended before the answer")
        self.pause.held.pop(client, None)
        client.end_messages()
        if "limit" in reason:
            self.complain("client_cut_off", client.address, reason=reason)
        else:
            self.log.debug("client_closed", client=client.address, reason=reason)


class ClientState(Transport, ABC):
    """One connected client: its name, its database, its protocol version, and all else that commands ask for or
    change."""

    __slots__ = (
        "_poll",
        "_timeout_reply",
        "account",
        "address",
        "audited",
        "authenticated",
        "blocked",
        "busy",
        "can_take_fast_path",
        "connected_ms",
        "db",
        "id",
        "last_active_ms",
        "last_command",
        "library_name",
        "library_version",
        "local_address",
        "memory_bytes",
        "name",
        "no_evict",
        "parser",
        "pipeline",
        "pipeline_bytes",
        "readonly",
        "replies_off",
        "reply_skip",
        "resp3",
        "server",
        "subscriptions",
        "syncs_functions",
        "tracking",
        "transaction",
        "watched",
    )

    def __init__(
        self, server: Server, sock: socket.socket | TlsSocket, client_id: int, address: str, local_address: str
    ) -> None:
        super().__init__(server.event_loop, sock, server.stats.traffic)
        self.server = server
        self.id = client_id
        self.address = address
        self.local_address = local_address
        self.connected_ms = self.last_active_ms = server.now_ms()
        self.name = b""
        self.library_name = b""
        self.library_version = b""
        self.last_command = b""
        self.db = 0
        """The selected database."""

        self.resp3 = False
        self.readonly = False
        self.syncs_functions = False
        """Whether SYNC replies only the function libraries."""

        self.subscriptions: Subscriptions | None = None
        self.tracking: Tracking | None = None
        """Not None while the client caches keys (CLIENT TRACKING)."""

        self.account = server.accounts.default
        """The user with which the client has logged in."""

        self.authenticated = self.account.admits_all
        self.audited: AuditedCommand | None = None
        """The command that is answered later, if the audit trail shows its outcome."""

        self.replies_off = False
        self.reply_skip = 0
        """How many replies CLIENT REPLY SKIP still hides."""

        self.transaction: Transaction | None = None
        """Not None between MULTI and EXEC."""

        self.watched: dict[tuple[int, bytes], int | None] = {}
        """(database, key) -> the stamp of its WATCH (redis/engine/watches.py). None until the machine has answered."""

        self.parser = RequestParser(command_bytes_max=server.command_bytes_max)
        self.parser.authenticated = self.authenticated
        self.pipeline: list[list[bytes]] = []
        """The commands for the machine that are under way."""

        self.pipeline_bytes = 0
        """The size of the pipeline that is being carried out, at most."""

        self.busy = False
        """Whether a command is under way. The client's next commands wait until this one is answered."""

        self.blocked: BlockedClient | None = None
        """Not None while the client waits for a key."""

        self.can_take_fast_path = False
        """Whether the client is idle and has no special state: no MULTI, no subscription, no CLIENT TRACKING, no CLIENT
        REPLY, no unsent output. Only then may its next command take the fast path."""

        self.memory_bytes = 0
        """The memory that this client takes up, as the server was last told by `weigh`. Small amounts count as 0."""

        self.no_evict = False
        self._poll: Callable[[], Reply | NoReply] | None = None
        self._timeout_reply: Callable[[], Reply] | None = None

    # ---- answers

    @abstractmethod
    def answer(self, reply: Reply, resp3: bool) -> None:
        """Send the reply to a command whose handler has returned `wait_for_answer()`."""

    @abstractmethod
    def end_wait(self, reply: Reply) -> None:
        """Like `answer`, for a reply that may be an error of the group, such as -UNKNOWN. The connection then ends if
        `client.failover_reply` says so."""

    @abstractmethod
    def answer_in_pieces(self, pieces: Iterator[bytes], reply_bytes: int) -> None:
        """Like `answer`, for a reply that is encoded piece by piece. Each piece is the work of a few milliseconds."""

    @property
    def may_wait(self) -> bool:
        """Whether a command may be answered later. Inside EXEC it may not: its reply is one item of an array."""
        return self.transaction is None

    def wait_for_answer(self) -> NoReply:
        """Return this from a handler that will call `answer` later."""
        self.busy = True
        return NO_REPLY

    def park(
        self, poll: Callable[[], Reply | NoReply], timeout_reply: Callable[[], Reply] | None = None
    ) -> Reply | NoReply:
        """Answer as soon as `poll` returns a reply. Return the result from a handler.

        `poll` is called at once, and then at every tick. Inside a transaction nothing waits, so the reply is an error
        if `poll` does not know it at once.

        timeout_reply: returns the reply if CLIENT UNBLOCK ends the waiting. None: it cannot.
        """
        reply = poll()
        if not isinstance(reply, NoReply):
            return reply
        if not self.may_wait:
            return MUST_NOT_WAIT
        self._poll, self._timeout_reply = poll, timeout_reply
        self.server.parked.add(self)
        return self.wait_for_answer()

    def poll_parked(self) -> None:
        """Ask for the reply of a parked command. Called at every tick while this client is in `Server.parked`."""
        if self.ending:
            # Otherwise a WAIT without a time limit would keep the connection of a client that is gone.
            return self.close("closed by client")
        try:
            reply = self._poll() if self._poll is not None else NO_REPLY
        except Exception as error:
            return self.fail(error)
        return None if isinstance(reply, NoReply) else self._unpark(reply)

    def _unpark(self, reply: Reply) -> None:
        self._end_parking()
        self.answer(reply, self.resp3)

    def _end_parking(self) -> None:
        self._poll = self._timeout_reply = None
        self.server.parked.discard(self)

    def answer_parked_in_pieces(self, pieces: Iterator[bytes], reply_bytes: int) -> NoReply:
        """Answer a parked command with bytes that are ready to be sent. Return the result from `poll`."""
        self._end_parking()
        self.answer_in_pieces(pieces, reply_bytes)
        return NO_REPLY

    def unblock(self, asker: ClientState, error: Error | None) -> Reply | NoReply:
        """End the waiting of this client, for the CLIENT UNBLOCK of `asker`. This client gets `error`, or without one
        the same reply as at the end of its time limit. Return the reply for `asker`: 1, or 0 if nothing has ended."""
        if self.blocked is not None:
            return self.server.blocked.unblock(self.blocked, error or NULL_ARRAY, asker)
        if self._timeout_reply is None:
            return 0
        self._unpark(error or self._timeout_reply())
        return 1

    def push(self, message: Push) -> None:
        """Send a message that is not the reply to a command."""
        self.send_message(encode(message, self.resp3))

    @abstractmethod
    def send_message(self, data: bytes) -> None:
        """Like `push`, for a message that is encoded already."""

    def shows_next_reply(self) -> bool:
        """Whether the client wants to see the next reply (CLIENT REPLY). Call this once for each reply."""
        if self.reply_skip:
            self.reply_skip -= 1
            return False
        return not self.replies_off

    # ---- commands

    def carry_out(self, row: Command, argv: list[bytes]) -> Reply | NoReply:
        """Run the handler of one of the connection's own commands. An exception in it costs this command only."""
        was_busy = self.busy
        try:
            reply: Reply | NoReply = row.handler(self, argv)
        except Refused as refused:
            return refused.reply
        except Exception as error:
            self.server.report_failure(error, self, row.name)
            if self.busy and not was_busy:  # a late answer may still come, and nobody could tell to which command
                self.close("internal error")
            return INTERNAL_ERROR
        return reply

    def signed(self, kind: Kind, argv: list[bytes]) -> list[bytes]:
        """Return a command for the machine as it enters the log. A script takes the rights of its user along. If this
        client does not want to hear of its own changes (CLIENT TRACKING with NOLOOP), the command says whose it is. The
        client may be at another member than the one that leads, so both must be in the log."""
        argv = self.account.limited(argv)
        tracking = self.tracking
        if tracking is None or not tracking.signs or kind is not Kind.WRITE or argv[0] == WATCH:
            return argv
        return on_behalf_command(tracking.ticket, argv)

    @abstractmethod
    def resume(self) -> None:
        """Go on after CLIENT PAUSE."""

    def hold(self) -> None:
        """Carry out no more commands until `resume` is called."""
        if self.ending:
            return self.close("closed by client")
        self.busy = True
        self.server.pause.held[self] = None
        return None

    @property
    def gets_messages(self) -> bool:
        """Whether this client gets messages without asking for each of them."""
        return (
            self.subscriptions is not None
            or self.tracking is not None
            or self.id in self.server.tracking.targets
            or self in self.server.monitors
        )

    def end_messages(self) -> None:
        """End MONITOR, CLIENT TRACKING and all subscriptions without an answer."""
        self.server.tracking.stop(self)
        if self in self.server.monitors:
            del self.server.monitors[self]
            self.server.choose_way()
        subscriptions, self.subscriptions = self.subscriptions, None
        if subscriptions is not None:
            for kind in NameKind:
                for name in subscriptions.of(kind):
                    self.server.publishing.audiences.remove(self, kind, name)

    def end_transaction(self) -> None:
        """Forget the queued commands and the watched keys, however the transaction has ended."""
        self.transaction = None
        self.watched = {}

    def log_in(self, account: Account) -> None:
        self.account = account
        self.set_authenticated(True)

    def set_authenticated(self, authenticated: bool) -> None:
        self.authenticated = authenticated
        self.can_take_fast_path = False  # the fast path does not ask who has logged in
        if authenticated:
            self.server.strangers.pop(self, None)
        else:
            self.server.strangers[self] = self.server.now_ms()
        self.parser.authenticated = authenticated  # the parser takes less from clients that have not logged in

    # ---- memory, and the end

    @property
    def kept_bytes(self) -> int:
        """The memory for received commands and for replies that the client has not taken yet."""
        return self.parser.buffered_bytes + self.out_bytes + (self.pipeline_bytes if self.busy else 0)

    def weigh(self) -> None:
        """Tell the server how much memory this client takes up."""
        memory_bytes = self.kept_bytes
        if self.transaction is not None:
            memory_bytes += self.transaction.size_bytes
        if self.tracking is not None:
            memory_bytes += sum(map(len, self.tracking.prefixes))
        if self.subscriptions is not None:
            memory_bytes += self.subscriptions.size_bytes
        memory_bytes += len(self.name) + len(self.library_name) + len(self.library_version) + len(self.last_command)
        if memory_bytes < LIGHT_BYTES:
            memory_bytes = 0
        if not self.closed:
            self.server.clients_bytes += memory_bytes - self.memory_bytes
            self.memory_bytes = memory_bytes

    def fail(self, error: Exception) -> None:
        """Close this connection after an unexpected exception outside of a single command. Nobody knows which replies
        the client has seen, so it cannot go on. Other clients are not affected."""
        self.server.report_failure(error, self, "")
        self.close("internal error")
