"""The fast path: the commands of many clients, executed together.

Most clients send a command, or a short pipeline, and wait for the replies. When many clients do, one pass of the event
loop receives something from each. A request to the Raft group costs the same whether it has one command or a hundred,
so the commands of all these clients go as one request::

    client 1: GET a         -.
    client 2: GET b, GET c  --+--> ClientBatch(GET a, GET b, GET c, GET d) --> Raft group --> its replies to each client
    client 3: GET d         -'

During the pass, `ClientConnection.on_event` only notes the client. At the end of the pass, `FastPath.resume` receives
the data of all these clients, parses the commands and sorts them by kind. WATCHes and whole transactions have batches
of their own (`transaction_batch.py`), and so has PUBLISH. A blocking command joins a batch if it needs a first try, and
otherwise blocks at once (`first_try.py`). PING and ECHO join any batch (`pings.py`). Anything else takes the slow path,
through `connection.py`.

The clients of a batch share the RESP version in which another member would encode their replies, and whether reads may
go to another member (READONLY). So there are four `FastPath` objects, one for each combination. Each user with
restrictions has four more.
"""

from collections.abc import Mapping
from operator import attrgetter
from typing import Final

from raftkv.commands.command import DIRTY, KINDS, LOCAL, READ, Command, Kind
from raftkv.commands.replies import Error, Reply
from raftkv.frontend.access import may_be_for_other_group, may_be_redirected, redirection, redirects_to_groups
from raftkv.frontend.client_batch import BATCH_BYTES_MAX, ClientBatch, FastPathClient
from raftkv.frontend.cluster_node import may_be_for_node
from raftkv.frontend.cluster_view import is_cluster
from raftkv.frontend.deferred_messages import split_messages, with_messages
from raftkv.frontend.dispatcher import PIPELINE_COST_MAX
from raftkv.frontend.first_try import FirstTry, block_at_once, blocking_cost, needs_first_try, wait_ms_of
from raftkv.frontend.frontend import Frontend
from raftkv.frontend.no_reply import ForMachine
from raftkv.frontend.parts.pubsub.publishing import CHANNEL_KINDS
from raftkv.frontend.parts.users import Account
from raftkv.frontend.ping_replies import BatchWithoutPings, commands_to_route, count_pings
from raftkv.frontend.pings import split_pings
from raftkv.frontend.preparation import is_allowed, may_publish, prepare
from raftkv.frontend.table import lowest_kind
from raftkv.frontend.transaction import exec_request, has_failed_watch, whole_transaction
from raftkv.frontend.transaction_batch import TransactionBatch
from raftkv.machine.envelope import unwrap
from raftkv.machine.internal_commands import watch_command
from raftkv.net.event_loop import receive_each
from raftkv.replica.request import Request
from raftkv.wire.limits import command_bytes
from raftkv.wire.resp_parse import whole_commands

RECEIVE_BYTES: Final = 16 * 1024
"""The most that one call receives from a client. The slow path raises a client's limit when it is reached."""

COST_MAX: Final = 1000
"""Commands of a higher cost take the slow path, so that the other clients of a batch need not wait for them."""

LOCAL_COST: Final = 20
"""The cost of publishing a message, or of blocking a client. Copies for subscribers have their own limit."""

WATCHED_BYTES_TOGETHER_MAX: Final = 4096
"""A client whose watched keys are larger takes the slow path, because its EXEC contains these keys."""

_WATCH_NAMES: Final = (b"WATCH", b"watch")
_MULTI_NAMES: Final = (b"MULTI", b"multi")
_end_of: Final = attrgetter("end")
_database_of: Final = attrgetter("db")


class FastPath:
    """Collects the clients that have sent something during one pass of the event loop, and executes their commands
    together."""

    __slots__ = (
        "_account",
        "_batches",
        "_cost_left",
        "_frontend",
        "_is_full",
        "_multis",
        "_readonly",
        "_resp3",
        "_transactions",
        "clients",
    )

    def __init__(self, frontend: Frontend, resp3: bool, readonly: bool, account: Account | None) -> None:
        """`account`: the user of all these clients, if it has restrictions."""
        self._frontend = frontend
        self._account = account
        self._resp3 = resp3
        self._readonly = readonly
        self._batches: dict[int, ClientBatch] = {}
        """The commands of this pass, by kind. The batch of kind LOCAL has only PUBLISH, PING and ECHO."""

        self._transactions: dict[tuple[Kind, bytes], TransactionBatch] = {}
        """The WATCHes and transactions of this pass, by kind and internal command. WATCHes need no log entry, unless
        their request has an EXEC."""

        self._multis: list[list[bytes]] = []
        """The MULTI commands of this pass. They never reach the machine, so they are counted here."""

        self._cost_left = 0
        """The work that this pass may still batch, in cost units. Never negative."""

        self._is_full = False
        """Whether the last client has filled its batch."""

        self.clients: list[FastPathClient] = []
        """Clients whose data have arrived: nearly always one whole command. The connection that adds the first client
        also asks the event loop to call `resume`."""

    def resume(self) -> None:
        """Receive, batch and submit the commands of all clients of this pass. The loop runs for nearly every request,
        so the ordinary case is written out in it."""
        clients, self.clients = self.clients, []
        frontend = self._frontend
        if (routing := frontend.replica.groups.routing) is not None:
            clients = self._of_one_group(clients, routing.placement.groups)
        rights = None if self._account is None else self._account.rights
        short_kinds, batches = frontend.commands.short_kinds, self._batches
        self._cost_left = PIPELINE_COST_MAX
        received_bytes = reads = 0

        requests = receive_each([*map(_end_of, clients)], RECEIVE_BYTES)
        for client, request in zip(clients, requests):  # noqa: B905 (a keyword makes the call slow)
            # The slow path handles socket errors, the end of input, and incomplete or unusual commands. It also gets
            # everything while a part, such as MONITOR, has to see each command.
            if (
                not request
                or frontend.watching
                or (commands := whole_commands(request) or _inline_ping(request)) is None
            ):
                client.on_request(request)
                continue

            # The ordinary case: short commands that the user may certainly send.
            size_bytes = len(request)
            kind = lowest_kind(commands, short_kinds)
            if kind is not None and (rights is None or rights.all_pass(commands)):
                batch = batches.get(kind) or self._begin_batch(kind)
                batch.add(client, commands)
                batch.size_bytes += size_bytes
                self._is_full = batch.size_bytes > BATCH_BYTES_MAX
            elif not self._add_other(client, commands, size_bytes):
                client.on_request(request)
                continue

            client.last_command = commands[-1][0]
            received_bytes += size_bytes
            reads += 1
            if self._is_full:
                self._submit()

        frontend.stats.reads += reads
        frontend.stats.traffic.received_bytes += received_bytes
        self._submit()

    def _of_one_group(self, clients: list[FastPathClient], groups: Mapping[int, int]) -> list[FastPathClient]:
        """Execute the commands for all groups but one, and return the clients of that one, because a batch goes to one
        group. `groups`: database -> its group. Batches for sharded databases are divided later, by their keys."""
        first, *others = dict.fromkeys(map(groups.get, map(_database_of, clients)))
        for group in others:
            self.clients = [client for client in clients if groups[client.db] == group]
            self.resume()
        return [client for client in clients if groups[client.db] == first] if others else clients

    def _begin_batch(self, kind: int) -> ClientBatch:
        batch = self._batches[kind] = ClientBatch(self._frontend.event_loop, self._resp3, self._readonly)
        return batch

    # ---- commands that need a closer look. Each method returns False if they have to take the slow path

    def _add_other(self, client: FastPathClient, commands: list[list[bytes]], size_bytes: int) -> bool:
        name = commands[0][0]
        try:
            if name in _MULTI_NAMES:
                return self._add_transaction(client, commands)
            if name in _WATCH_NAMES:
                return self._add_watch(client, commands)
            if name in CHANNEL_KINDS:
                return self._add_publish(client, commands, size_bytes)
            if name in self._frontend.commands.blocking and len(commands) == 1:
                return self._add_blocking(client, commands[0], size_bytes)
            return self._add_prepared(client, commands, size_bytes)
        except Exception as error:
            client.fail(error)
            return False

    def _add_prepared(self, client: FastPathClient, commands: list[list[bytes]], size_bytes: int) -> bool:
        """Add commands that may take long, such as scripts."""
        prepared = prepare(client, commands, COST_MAX)
        if prepared is None or not self._spend(prepared.cost):
            return False
        if prepared.added_bytes and may_be_for_node(self._frontend, commands):  # an envelope would hide them later
            return False
        self._join_batch(prepared.kind, client, prepared.commands, size_bytes + prepared.added_bytes, prepared.cost)
        return True

    def _add_publish(self, client: FastPathClient, commands: list[list[bytes]], size_bytes: int) -> bool:
        # A client in the event loop's queue may have sent SUBSCRIBE, which a later message must not overtake.
        if self._frontend.event_loop.has_queue or not all(may_publish(client, argv) for argv in commands):
            return False
        if not self._frontend.publishing.takes_many or not self._spend(LOCAL_COST * len(commands)):
            return False
        self._join_batch(LOCAL, client, commands, size_bytes, 0)
        return True

    def _add_blocking(self, client: FastPathClient, argv: list[bytes], size_bytes: int) -> bool:
        """Add a command that may wait for a key, such as BLPOP, or block its client at once (`first_try.py`)."""
        frontend = self._frontend
        spec = frontend.commands[argv[0]]
        if not is_allowed(client, argv):
            return False
        wait_ms = wait_ms_of(client, spec, argv)
        if wait_ms is None:
            return self._add_prepared(client, [argv], size_bytes)
        cost = blocking_cost(argv)
        if (
            isinstance(wait_ms, Error)
            or _blocking_may_be_redirected(client, spec, argv)
            or not self._spend(LOCAL_COST + cost)
        ):
            return False
        if needs_first_try(client, spec, argv):
            batch = self._join_batch(spec.kind, client, [argv], size_bytes, cost)
            batch.first_tries[client] = FirstTry(client, spec, argv, wait_ms)
        else:
            frontend.stats.commands += 1
            block_at_once(client, spec, argv, wait_ms)
        return True

    def _add_watch(self, client: FastPathClient, commands: list[list[bytes]]) -> bool:
        frontend, argv = self._frontend, commands[0]
        if len(commands) > 1 or not is_allowed(client, argv) or (client.watched and _watches_much(client)):
            return False
        if is_cluster(frontend) and may_be_redirected(client, [watch_command(argv[1:])]):
            return False
        request = frontend.commands[argv[0]].handler(client, argv)
        if not isinstance(request, ForMachine):  # the slow path can execute the WATCH again
            return False
        frontend.stats.commands += 1
        self._add_request(client, request, 1)
        return True

    def _add_transaction(self, client: FastPathClient, commands: list[list[bytes]]) -> bool:
        """Add a pipeline from MULTI to EXEC, as one command for the machine."""
        rest, messages = split_messages(client, commands)
        queued = whole_transaction(client, rest, COST_MAX)
        if queued is None:
            return False
        if (client.watched and (_watches_much(client) or has_failed_watch(client))) or not self._spend(queued.cost):
            return False
        self._multis.append(commands[0])
        self._frontend.stats.commands += len(commands) + len(queued.commands) + len(messages)  # queued, and executed
        request = exec_request(client, queued)
        if messages:
            request = with_messages(self._frontend, request, messages)
        self._add_request(client, request, len(commands))
        return True

    # ---- batches in

    def _spend(self, cost: int) -> bool:
        """Charge `cost` to this pass, and return False if too little is left. Without this limit, ten thousand clients
        with one long command each would all be batched in one pass."""
        if cost > self._cost_left:
            return False
        self._cost_left -= cost
        return True

    def _join_batch(
        self, kind: int, client: FastPathClient, commands: list[list[bytes]], size_bytes: int, cost: int
    ) -> ClientBatch:
        batch = self._batches.get(kind) or self._begin_batch(kind)
        batch.add(client, commands)
        batch.size_bytes += size_bytes
        batch.cost += cost
        self._is_full = batch.size_bytes > BATCH_BYTES_MAX
        return batch

    def _add_request(self, client: FastPathClient, request: ForMachine, sent_count: int) -> None:
        key = request.kind, request.argv[0]
        batch = self._transactions.get(key)
        if batch is None:
            batch = self._transactions[key] = TransactionBatch(self._frontend.event_loop, self._resp3, self._readonly)
        batch.add_request(client, request, sent_count)
        self._is_full = batch.size_bytes > BATCH_BYTES_MAX

    # ---- batches out

    def _submit(self) -> None:
        self._is_full = False
        if self._transactions:
            self._submit_transactions()
        if self._batches:
            self._submit_commands()

    def _submit_transactions(self) -> None:
        frontend = self._frontend
        batches, self._transactions = self._transactions, {}
        if self._multis:
            frontend.meter.end(frontend.meter.begin(), self._multis)
            self._multis = []
        routing = frontend.replica.groups.routing
        for (kind, _), batch in batches.items():
            if routing is None:
                frontend.replica.router.submit(_request_of(kind, batch))
                continue
            for route, part in batch.divided(routing.placement.routes_of(batch.commands, batch.databases)).items():
                routing.submit_to(route, _request_of(kind, part))

    def _submit_commands(self) -> None:
        """Execute or submit the batches of plain commands, writes first."""
        frontend, by_kind = self._frontend, sorted(self._batches.items())
        self._batches.clear()
        if is_cluster(frontend):
            by_kind = [(kind, part) for kind, batch in by_kind for part in self._without_node_commands(kind, batch)]
        if (routing := frontend.replica.groups.routing) is not None:
            by_kind = [(kind, part) for kind, batch in by_kind for part in self._by_group(kind, batch)]

        for kind, whole in by_kind:
            batch: ClientBatch | BatchWithoutPings = whole
            if (pings := split_pings(whole.commands)) is not None:
                count_pings(frontend, pings)
                batch = BatchWithoutPings.of(whole, pings)
            commands = batch.commands
            frontend.stats.commands += len(commands)

            # This member answers pings, dirty reads and PUBLISH itself. All else goes to a Raft group, as do dirty
            # reads of keys that are not here.
            if not commands:
                batch.on_replies([], 0, 0)
            elif kind == DIRTY and (read := frontend.read_dirty(commands, batch.databases)) is not None:
                batch.on_replies(read, 0, len(commands))
            elif kind == LOCAL:
                mark = frontend.meter.begin()
                replies: list[Reply] = [*frontend.publishing.publish_all(commands)]
                frontend.meter.end(mark, commands)
                batch.on_replies(replies, 0, len(commands))
            else:
                request = _request_of(READ if kind == DIRTY else KINDS[kind], batch)
                if routing is None:
                    frontend.replica.router.submit(request)
                else:
                    routing.submit_to(whole.destination, request)

    def _by_group(self, kind: int, batch: ClientBatch) -> list[ClientBatch]:
        """Divide a batch for a sharded database among its groups. Clients that may get -MOVED take the slow path."""
        frontend = self._frontend
        routing, redirects = frontend.replica.groups.routing, redirects_to_groups(frontend)
        if routing is None or kind == LOCAL or not (redirects or routing.placement.sharded):
            return [batch]
        commands = commands_to_route(batch)
        if destinations := routing.destinations(commands, batch.databases, batch.counts):
            parts = batch.divided(destinations)
            for destination, part in parts.items():
                part.destination = destination
        else:
            parts = batch.divided(batch.group_of_each(routing.placement.routes_of(commands, batch.databases)))

        # Only database 0 is redirected, and `databases` omits the commands for that one.
        for group, part in list(parts.items()) if redirects else ():
            if group != routing.number and len(part.databases) < len(part.commands):
                part.commands = [*map(unwrap, part.commands)]  # the dispatcher adds the permissions again
                _hand_back(parts.pop(group))
        return list(parts.values())

    def _without_node_commands(self, kind: int, batch: ClientBatch) -> list[ClientBatch]:
        """Return the batch without the clients whose commands concern `cluster_node.py`. These take the slow path."""
        frontend = self._frontend
        if kind == LOCAL or not may_be_for_node(frontend, batch.commands):
            return [batch]
        parts = batch.divided([may_be_for_node(frontend, list(own)) for own in batch.shares(batch.commands)])
        _hand_back(parts.pop(True))
        return list(parts.values())


def _inline_ping(request: bytes) -> list[list[bytes]] | None:
    """Parse the one inline command that programs send: health checks and redis-benchmark do."""
    return [[b"PING"]] if request == b"PING\r\n" else None


def _blocking_may_be_redirected(client: FastPathClient, spec: Command, argv: list[bytes]) -> bool:
    frontend = client.frontend
    return redirection(client, spec, argv) is not None or (not client.db and may_be_for_other_group(frontend, [argv]))


def _watches_much(client: FastPathClient) -> bool:
    return command_bytes([key for _, key in client.watched]) > WATCHED_BYTES_TOGETHER_MAX


def _request_of(kind: Kind, batch: ClientBatch | BatchWithoutPings | TransactionBatch) -> Request:
    clients = batch.clients
    return Request(
        kind, batch.commands, batch.databases, batch.size_bytes, batch, clients, clients=len(clients), cost=batch.cost
    )


def _hand_back(batch: ClientBatch) -> None:
    """Move the clients of a batch to the slow path, with their parsed commands."""
    for client, commands in zip(batch.clients, batch.shares(batch.commands), strict=True):
        if client in batch.first_tries:
            batch.first_tries[client].end()
        client.on_commands(list(commands))
