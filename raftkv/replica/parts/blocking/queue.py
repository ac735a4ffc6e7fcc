"""The leader's half of `clients.py`: one queue with the waiting clients of all members.

An entry names the clients that may be served by it (`Batch.waiters`). They are found in three ways:

before    A command writes a key that clients wait for. The entry of this command names as many of them as it may add
          elements. This is the common case, and takes one commit.
after     Perhaps a queue can go on now: a client has just begun to wait, or an entry that concerns this queue was
          applied. The leader then asks the machine whether the first client can be served (`Waiting.can_serve`).
          If so, the next entry names some clients of this queue. This way finds everything that cannot be seen in the
          arguments of a command, such as the keys that a script writes, and keys that expire or are evicted.
in time   The machine says that the first client can be served at a later time (`Waiting.due_ms`). The leader looks at
          the queue again when this time has come.

A client is in one entry at a time. Otherwise two entries might serve it. The clients behind it in the queue wait
meanwhile, so that the first one in the queue stays the first one to be served. So does the first try of a new
blocking command (`could_be_overtaken`).

**Silent members.** An element that is served to a client of a dead member is lost to everybody. So an entry names only
clients of members that the leader has heard from lately, and that keep up with the log (`parts/lagging.py`).
"""

from bisect import bisect_left, insort
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import Final

import msgspec

from raftkv.errors import Fatal, ProtocolError
from raftkv.machine.interface import Waiter, waiting_of
from raftkv.machine.script_writes import ScriptWrites, WaitingWithScripts
from raftkv.machine.waiting import KeylessWaiting
from raftkv.raft.state import Role
from raftkv.replica.forwarding.leader_sync import LeaderSyncSender
from raftkv.replica.hooks import OwnerCheck
from raftkv.replica.part import Applied, Handlers, Part, ReplicaContext, Tick
from raftkv.replica.parts.blocking.clients import MEMBER_BYTES_MAX
from raftkv.replica.parts.blocking.written_keys import KeyFinder
from raftkv.replica.request import WAITER_BYTES_MAX, Request, waiting_bytes
from raftkv.wire.limits import command_bytes
from raftkv.wire.peer import WaitReport, WaitsForgotten

LOOKS_MAX: Final = 64
"""How many queues the leader looks at for one entry. Otherwise an entry after a SWAPDB would wait until thousands of
queues were looked at."""

KEYS_PER_LOOK: Final = 64
"""The machine looks at all keys of a client. This many count as one more look."""

ENTRY_KEYS_MAX: Final = 2048
"""The clients of an entry wait for at most this many keys together, beside the first key of each. A single client may
have more."""

SERVED_AFTERWARDS_MAX: Final = 16
"""How many clients of a queue an entry names when nobody knows how many elements are there."""

ENTRY_BYTES_MAX: Final = 1024 * 1024
"""The commands of the clients that an entry names have at most this size together. Otherwise the entry could become too
large to be sent to the other members."""

FOLLOWED_MAX: Final = 1000
"""The commands of served clients can serve further clients. An entry names at most this many. BLMOVE from a list to
itself serves all clients that wait for this list. The next entries serve the others."""

REPORTED_BYTES_MAX: Final = 2 * MEMBER_BYTES_MAX
"""A member whose reports have more than this is faulty. It may know of a served client earlier than this leader, and so
have room for another one."""

SESSIONS_KEY: Final = b"(session)"
"""The key of the queues in which a numbered command waits together with its retries."""

SESSION_CHECK_MS: Final = 250
"""How often the leader checks whether the sessions of clients that wait for a condition have ended or have a reply."""

Order = tuple[int, int]
"""(when the client began to wait, a number that tells clients of the same millisecond apart)"""


class _Client(msgspec.Struct, eq=False):
    """One waiting client. `is_carried`: an entry that is not applied yet names it."""

    waiter: Waiter
    member: int
    order: Order
    size_bytes: int
    queues: list[_Queue] = []
    is_carried: bool = False


_order_of: Final = attrgetter("order")


class _Queue(msgspec.Struct, eq=False):
    """Clients that want the same from the same key (`Waiting.awaited_kind`). `clients`: oldest first."""

    database: int
    key: bytes
    kind: bytes
    clients: list[_Client] = []


class _Reporter(msgspec.Struct):
    """What the leader knows about one member whose clients wait.

    leader_sync: term and number of the one that its reports follow.
    since_ms: when its last reported client began to wait. A later report never gets an earlier time. So messages that
        take different times cannot change the order of one member's clients.
    named_index: the newest entry that names one of its clients.
    """

    leader_sync: tuple[int, int]
    since_ms: int = 0
    size_bytes: int = 0
    named_index: int = 0


class _FollowUp(msgspec.Struct):
    """Once the entry `index` is applied: `carried` are the clients that it names, and `queues` may be able to go on.
    is_all: any queue may be able to go on. unchecked: a new client whose key may have the wrong type by then."""

    index: int
    carried: list[_Client]
    queues: list[_Queue]
    is_all: bool = False
    unchecked: _Client | None = None


class WaitingQueue(Part):
    def __init__(
        self, replica_context: ReplicaContext, sync_sender: LeaderSyncSender, serve: Callable[[], None]
    ) -> None:
        """`serve`: proposes an entry for the clients that `choose` finds."""
        super().__init__(replica_context)
        sync_sender.forgetting.append(self._forget_member)
        self._serve = serve
        self._sync_sender = sync_sender
        self._node = replica_context.node
        self._state = replica_context.state
        self._machine = replica_context.state.machine
        waiting = waiting_of(self._machine)
        self._is_keyless = isinstance(waiting, KeylessWaiting)
        self._keyless = waiting if isinstance(waiting, KeylessWaiting) else KeylessWaiting()
        part = self._machine.waiting_part
        self._script_writes = part.script_writes if isinstance(part, WaitingWithScripts) else None
        self._sessions_checked = (0, 0)
        """(applied index, time)"""

        self._queues: dict[bytes, list[_Queue]] = {}
        """Key -> its queues, of all databases."""

        self._room_bytes = 0
        """The room for the commands of further clients in the entry that is being made, once it names one."""

        self._room_keys = 0
        """The same for their keys."""

        self._commands: list[list[bytes]] = []
        """The commands of this entry."""

        self._is_full = False
        """Whether this entry has had no room for a client."""

        self._taken_from: dict[_Queue, None] = {}
        """The queues whose keys may have elements in this entry."""

        self._finder = KeyFinder(replica_context.state.system_machine)
        self._reported = 0
        self.clients: dict[int, _Client] = {}
        """Ticket -> waiting client."""

        self.on_lead()

    def on_role(self, entered: Sequence[Role]) -> None:
        if entered and self._node.role is not Role.LEADER:
            self.on_lead()

    def on_lead(self) -> None:
        """Begin with an empty queue."""
        self._reporters: dict[int, _Reporter] = {}
        for client in self.clients.values():
            client.queues = []  # a reference cycle
        self.clients = {}
        for key in self._queues:
            self._keyless.on_queue_removed(key)
        self._queues = {}
        self._queue_index: dict[tuple[int, bytes, bytes], _Queue] = {}
        """(database, key, kind) -> queue. SESSIONS_KEY has as many queues as there are numbered commands."""

        if self._script_writes is not None:
            self._script_writes.awaited = self._queues
        self._follow_ups: deque[_FollowUp] = deque()
        """What follows from entries that are not applied yet."""

        self._to_look_at: OrderedDict[_Queue, None] = OrderedDict()
        """Queues that may be able to go on now."""

        self._others: list[bytes] = []
        """Keys whose queues are looked at when there is nothing in `_to_look_at`."""

        self._passed: set[int] = set()
        """The tickets of clients that were found to go on waiting since `_others` was filled."""

        self._is_any_changed = False
        """Whether an entry may have changed any key. Then all queues must be checked."""

        self._silent: dict[_Queue, None] = {}
        """Queues that could go on if their members were heard."""

        self._due_ms: dict[_Queue, int] = {}
        """Queue -> the running time from which it can go on, as of the last look at it."""

    def _forget_member(self, member: int) -> None:
        if self._reporters.pop(member, None) is not None:
            for client in [client for client in self.clients.values() if client.member == member]:
                self._forget(client)

    # ---- reports

    def messages(self) -> Handlers:
        return {WaitReport: self._on_report}

    def _on_report(self, member: int, report: WaitReport) -> None:
        if not self._sync_sender.has_synced(member, report.term, report.number):
            return
        self.wake()
        reporter = self._reporters.setdefault(member, _Reporter((report.term, report.number)))
        check, foreign = self.replica_context.owner_check, member if member in self.replica_context.links.foreign else 0
        forgotten = report.stopped.copy()
        failing_reads: dict[int, list[bytes]] = {}
        for new in report.begun:
            if check is not None and not check.is_here(new.command, new.database):
                forgotten.append(new.ticket)
                continue
            size_bytes = waiting_bytes(new.command)
            reporter.size_bytes += size_bytes
            is_too_much = size_bytes > WAITER_BYTES_MAX or reporter.size_bytes > REPORTED_BYTES_MAX
            if is_too_much or new.ticket in self.clients:
                raise ProtocolError(f"a waiting client with ticket {new.ticket} and a command of {size_bytes} bytes")
            reporter.since_ms = max(reporter.since_ms, self._node.now_ms - new.waited_ms)
            self._reported += 1
            waiter = Waiter(new.ticket, new.database, new.command, new.session, new.seq, foreign)
            self._add(_Client(waiter, member, (reporter.since_ms, self._reported), size_bytes))
            if (read := self._failing_read(waiter)) is not None:
                forgotten.append(new.ticket)
                failing_reads[new.ticket] = read
        if forgotten:
            self._give_up(member, forgotten, failing_reads)

    def _failing_read(self, waiter: Waiter) -> list[bytes] | None:
        """Return the waiter's `Waiting.failing_read`. If that raises, the exception is reported, and the client
        waits."""
        try:
            return self._state.system_machine.failing_read(waiter)
        except Fatal, MemoryError:
            raise
        except Exception as error:
            self.replica_context.report("failing_read", error)
            return None

    def _give_up(self, member: int, tickets: list[int], failing_reads: dict[int, list[bytes]]) -> None:
        for ticket in tickets:
            client = self.clients.get(ticket)
            if client is not None and client.member == member:
                self._forget(client)
        reporter = self._reporters[member]
        message = WaitsForgotten(*reporter.leader_sync, reporter.named_index, tickets, failing_reads)
        self._sync_sender.when_known(member, partial(self.replica_context.send, member, message))

    def send_back(self, check: OwnerCheck) -> None:
        """Give up the clients that this group may no longer serve, because keys have left it."""
        tickets: dict[int, list[int]] = {}
        for ticket, client in self.clients.items():
            if not check.is_here(client.waiter.command, client.waiter.database):
                tickets.setdefault(client.member, []).append(ticket)
        for member, each in tickets.items():
            self._give_up(member, each, {})

    def _add(self, client: _Client) -> None:
        waiter = client.waiter
        try:
            keys = waiting_of(self._machine).awaited_keys(waiter.command)
            kind = waiting_of(self._machine).awaited_kind(waiter.command)
        except Fatal, MemoryError:
            raise
        except Exception as error:
            raise ProtocolError(f"a command that cannot wait: {waiter.command[:1]}") from error
        self.clients[waiter.ticket] = client
        client.queues = [self._queue_of(waiter.database, key, kind) for key in dict.fromkeys(keys)]
        if waiter.session:
            # A repeated command gets its first reply, even if others wait longer for the same key.
            client.queues.append(self._queue_of(0, SESSIONS_KEY, b"%d %d" % (waiter.session, waiter.seq)))
        for queue in client.queues:
            insort(queue.clients, client, key=_order_of)
        last_index = self._node.log.last_index
        if last_index > self._state.applied:
            # Entries on their way do not name this client, even if they add what it waits for.
            unchecked = client if self.replica_context.lacks_announced else None
            self._follow_ups.append(_FollowUp(last_index, [], client.queues, unchecked=unchecked))
        else:
            self._to_look_at.update(dict.fromkeys(client.queues))

    def _queue_of(self, database: int, key: bytes, kind: bytes) -> _Queue:
        queue = self._queue_index.get((database, key, kind))
        if queue is None:
            queue = self._queue_index[database, key, kind] = _Queue(database, key, kind)
            self._queues.setdefault(key, []).append(queue)
            if key != SESSIONS_KEY:
                self._keyless.on_queue_added(key)
        return queue

    def _forget(self, client: _Client) -> None:
        if self.clients.get(client.waiter.ticket) is not client:
            return  # its member has had another leader sync, and has perhaps reported it again
        del self.clients[client.waiter.ticket]
        reporter = self._reporters.get(client.member)
        if reporter is not None:
            reporter.size_bytes -= client.size_bytes
        for queue in client.queues:
            del queue.clients[bisect_left(queue.clients, client.order, key=_order_of)]
            if not queue.clients:
                self._remove(queue)

    def _remove(self, queue: _Queue) -> None:
        self._to_look_at.pop(queue, None)
        self._due_ms.pop(queue, None)
        queues = self._queues[queue.key]
        queues.remove(queue)
        del self._queue_index[queue.database, queue.key, queue.kind]
        if not queues:
            del self._queues[queue.key]
            self._keyless.on_queue_removed(queue.key)

    # ---- entries

    def poll(self) -> bool:
        if self._may_serve:
            self._serve()
        awaits_entry = self._is_keyless and bool(self.clients) and self._state.applied < self._node.log.last_index
        return bool(self._follow_ups) or self._may_serve or awaits_entry

    def work(self) -> bool:
        """Ask for the next turn if queues are left to look at, and no entry is in flight."""
        if self._may_serve and self.replica_context.may_propose and self._state.applied == self._node.log.last_index:
            writes = self.replica_context.pending.writes
            if not writes.is_ready:
                self.wake()
        return False

    @property
    def _may_serve(self) -> bool:
        """Whether `choose` may find clients for an entry without commands."""
        return bool(self.clients) and bool(self._to_look_at or self._others or self._is_any_changed)

    def could_be_overtaken(self, writes: Iterable[Request]) -> bool:
        """Whether a blocking command among these writes could take the element of a client that the next entry cannot
        name, because of entries in flight."""
        return bool(self._follow_ups) and any(self._finder.competes(each.commands, self._queues) for each in writes)

    def choose(self, index: int, commands: list[list[bytes]], databases: Mapping[int, int]) -> list[Waiter]:
        """Choose the clients for the entry `index`, which is about to be proposed. An entry without commands may be
        left out if there are none."""
        chosen: dict[_Client, None] = {}
        self._commands, self._is_full = commands, False
        self._look(chosen)
        written = self._finder.find(commands, databases, self._queues)
        concerned: list[_Queue] = []
        for (database, key), elements in written.keys.items():
            concerned += self._queues[key]
            for queue in self._queues[key]:
                if queue.database == database:
                    self._take(queue, elements, chosen)
        if chosen:
            self._follow(list(chosen), chosen)
        if len(self._taken_from) > 1:
            self._follow(self._take_overtaken(chosen), chosen)
        if chosen or concerned or written.is_all or written.has_scripts:
            is_all = written.is_all or (written.has_scripts and self._script_writes is None)
            for client in chosen:
                client.is_carried = True
                self._reporters[client.member].named_index = index
            self._follow_ups.append(_FollowUp(index, list(chosen), concerned, is_all=is_all))
        if self._follow_ups or self._is_keyless:
            self.replica_context.awake[self] = None  # to hear when the entry is applied. This needs no further turn
        self._commands, self._taken_from = [], {}
        return [client.waiter for client in sorted(chosen, key=_order_of)]

    def on_entry_moved(self, chosen_for: int, index: int) -> None:
        """The entry of the last `choose` has a later index, because the parts of its outcome precede it."""
        if self._follow_ups and self._follow_ups[-1].index == chosen_for:
            self._follow_ups[-1].index = index
        for reporter in self._reporters.values():
            if reporter.named_index == chosen_for:
                reporter.named_index = index

    def _follow(self, to_follow: list[_Client], chosen: dict[_Client, None]) -> None:
        """Choose clients that can be served by what these ones do: BLMOVE takes an element from one key, and adds it
        to another."""
        while to_follow and len(chosen) < FOLLOWED_MAX:
            client = to_follow.pop()
            for key in self._finder.targets(client.waiter.command, self._queues):
                for queue in self._queues[key]:
                    if queue.database == client.waiter.database:
                        before = len(chosen)
                        self._take(queue, 1, chosen)
                        if len(chosen) > before:
                            to_follow.append(next(reversed(chosen)))

    def _take_overtaken(self, chosen: dict[_Client, None]) -> list[_Client]:
        """A client that was chosen for one key also gets an element that is left over in another, as after a failed
        BLMOVE. So choose and return some of the clients that have waited longer for that key."""
        before = len(chosen)
        youngest = {queue: client.order for client in sorted(chosen, key=_order_of) for queue in client.queues}
        for queue in [each for each in self._taken_from if each in youngest]:
            left_out = next((each for each in queue.clients if each not in chosen), None)
            if left_out is not None and left_out.order < youngest[queue]:
                self._take(queue, SERVED_AFTERWARDS_MAX, chosen)
        return list(chosen)[before:]

    def _take(self, queue: _Queue, count: int, chosen: dict[_Client, None]) -> None:
        """Choose the first `count` clients of a queue that are not chosen yet, as far as there is room."""
        self._taken_from[queue] = None
        for client in queue.clients:
            if count <= 0 or self._is_full or client.is_carried:
                return
            if client not in chosen and self._is_heard(client.member):
                if not self._has_room(client, chosen):
                    return
                chosen[client] = None
                count -= 1
                if client.member != self._node.id and not client.waiter.member:
                    self._node.on_asked(client.member)

    def _has_room(self, client: _Client, chosen: dict[_Client, None]) -> bool:
        """Whether the entry has room for another client. A client that is alone in an entry always has room."""
        if not chosen:
            self._room_bytes = min(
                ENTRY_BYTES_MAX,
                self.replica_context.settings.message_bytes_max - sum(map(command_bytes, self._commands)),
            )
            self._room_keys = max(ENTRY_KEYS_MAX, len(client.queues))
        self._room_bytes -= command_bytes(client.waiter.command)
        self._room_keys -= len(client.queues) - 1
        self._is_full = min(self._room_bytes, self._room_keys) < 0 and bool(chosen or self._commands)
        return not self._is_full

    def _is_heard(self, member: int) -> bool:
        """Whether a member has been heard from lately, and will get the entry."""
        node = self._node
        if member in self.replica_context.links.heard_ms:  # of another group. Its liveness heartbeats are noticed late
            return node.now_ms - self.replica_context.links.heard_ms[member] < node.settings.election_timeout_ms_max
        if not self.replica_context.keeps_up(member):
            return False
        return member == node.id or node.now_ms - node.progress[member].heard_ms < node.settings.election_timeout_ms_min

    def _look(self, chosen: dict[_Client, None]) -> None:
        """Look at queues that may be able to go on, and choose clients that can be served now."""
        looks = min(LOOKS_MAX, len(self._to_look_at))
        while looks > 0 and self._to_look_at:
            looks -= self._look_at(self._to_look_at.popitem(last=False)[0], chosen)
        if not self._to_look_at:
            if self._is_any_changed and not self._others:
                self._is_any_changed = False
                self._others, self._passed = self._keys_to_check(), set()
            self._look_at_others(chosen)

    def _keys_to_check(self) -> list[bytes]:
        if (keys := self._keyless.queues_to_check()) is not None:
            return list(keys)
        return [key for key in self._queues if not self._is_keyless or key != SESSIONS_KEY]  # see `_check_sessions`

    def _look_at_others(self, chosen: dict[_Client, None]) -> None:
        keys_left = LOOKS_MAX * KEYS_PER_LOOK
        while keys_left > 0 and self._others:
            keys_left -= 1
            for queue in self._queues.get(self._others.pop(), ()):
                if queue.clients[0].waiter.ticket not in self._passed:
                    keys_left -= self._look_at(queue, chosen) * KEYS_PER_LOOK

    def _look_at(self, queue: _Queue, chosen: dict[_Client, None]) -> int:
        """Return how many looks this counts."""
        if not queue.clients or queue.clients[0].is_carried:
            return 1
        first = queue.clients[0]
        if self._is_keyless and len(queue.clients) == 1 and first in chosen:
            return 0  # a numbered command is in two queues, and a new queue is also among `_others`
        if self._can_serve(first.waiter) or self._is_due(first):
            before = len(chosen)
            self._take(queue, SERVED_AFTERWARDS_MAX, chosen)
            if len(chosen) == before:
                (self._to_look_at if self._is_full else self._silent)[queue] = None
        return 1 + len(first.queues) // KEYS_PER_LOOK

    def _can_serve(self, waiter: Waiter) -> bool:
        try:
            return self._state.system_machine.can_serve(waiter)
        except Fatal, MemoryError:
            raise
        except Exception as error:
            self.replica_context.report("can_serve", error)
            return False

    def _is_due(self, client: _Client) -> bool:
        """Return whether time alone lets a client go on, which cannot be served otherwise. If not, no queue in which it
        is the first needs another look before its time."""
        due_ms = self._due_ms_of(client)
        is_due = due_ms is not None and due_ms <= self._state.time.now_ms
        if self._others and not is_due:
            self._passed.add(client.waiter.ticket)
        for queue in client.queues:
            if queue.clients[0] is client:
                self._note_due(queue, due_ms)
                if not is_due:
                    self._to_look_at.pop(queue, None)
        return is_due

    def _due_ms_of(self, client: _Client) -> int | None:
        try:
            return waiting_of(self._machine).due_ms(client.waiter)
        except Fatal, MemoryError:
            raise
        except Exception as error:
            self.replica_context.report("due_ms", error)
            return None

    def _note_due(self, queue: _Queue, due_ms: int | None) -> None:
        if due_ms is None:
            self._due_ms.pop(queue, None)
        else:
            self._due_ms[queue] = due_ms

    def on_applied(self, applied: Applied) -> None:
        while self._follow_ups and self._follow_ups[0].index <= applied.context.index:
            tickets = {ticket for ticket, _ in applied.context.served}
            follow_up = self._follow_ups.popleft()
            self._to_look_at.update(dict.fromkeys(follow_up.queues))
            self._is_any_changed = self._is_any_changed or follow_up.is_all
            for client in follow_up.carried:
                client.is_carried = False
                if client.waiter.ticket in tickets:
                    self._on_served(client)
            unserved = (client for client in follow_up.carried if client.waiter.ticket not in tickets)
            due_ms: dict[_Client, int | None] = {}
            for queue in dict.fromkeys(queue for client in unserved for queue in client.queues if queue.clients):
                self._to_look_at.pop(queue, None)  # it has nothing left, or this client would have got it
                if (first := queue.clients[0]) not in due_ms:
                    due_ms[first] = self._due_ms_of(first)
                self._note_due(queue, due_ms[first])
            if follow_up.unchecked is not None:
                self._check_type(follow_up.unchecked)
        if applied.context.removed and self.clients:  # last, because this may have happened after all serving
            self._look_again(applied.context.removed)
            self.wake()
        if (writes := self._script_writes) is not None and (writes.keys or writes.is_all):
            self._on_script_writes(writes)
        if self._is_keyless and self.clients:
            self._is_any_changed = True
            self.wake()

    def _check_type(self, client: _Client) -> None:
        ticket = client.waiter.ticket
        if self.clients.get(ticket) is client and (read := self._failing_read(client.waiter)) is not None:
            self._give_up(client.member, [ticket], {ticket: read})

    def _on_script_writes(self, writes: ScriptWrites) -> None:
        self._look_again(writes.keys)
        self._is_any_changed = self._is_any_changed or writes.is_all
        writes.keys, writes.is_all = {}, False

    def _on_served(self, client: _Client) -> None:
        for queue in client.queues:
            self._to_look_at[queue] = None
        self._forget(client)
        # Its command may have added an element to another key, as BLMOVE does. Any argument may be that key.
        self._look_again(client.waiter.command[1:])

    def _look_again(self, keys: Iterable[bytes]) -> None:
        """An applied entry has changed these keys, in whatever database. So their queues may be able to go on."""
        for key in keys:
            for queue in self._queues.get(key, ()):
                self._to_look_at[queue] = None

    def on_tick(self, tick: Tick) -> None:
        """Look again at the queues whose members were silent, and at those whose time has come."""
        now_ms = self._state.time.now_ms
        for queue in [queue for queue, due_ms in self._due_ms.items() if due_ms <= now_ms]:
            del self._due_ms[queue]
            self._to_look_at[queue] = None
            self.wake()
        if self._silent:
            self._to_look_at.update(self._silent)
            self._silent.clear()
            self.wake()
        if self._is_keyless:
            self._check_sessions()

    def _check_sessions(self) -> None:
        """Find the queues whose first client a session answers, at most every SESSION_CHECK_MS. After each entry, this
        would cost a look per client."""
        index, at_ms = self._sessions_checked
        if self._state.applied > index and self._node.now_ms >= at_ms + SESSION_CHECK_MS:
            self._sessions_checked = self._state.applied, self._node.now_ms
            for queue in self._queues.get(SESSIONS_KEY, ()):
                if self._state.system_machine.session_answers(queue.clients[0].waiter):
                    self._to_look_at[queue] = None
                    self.wake()
