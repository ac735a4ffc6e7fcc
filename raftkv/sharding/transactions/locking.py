"""Makes commands wait at the leader for keys that a cross-shard transaction has locked.

A prepared transaction may still commit, so a SET of one of its keys must not run before the decision. The leader checks
each request against the locks in its state and in the entries in flight, so followers need not check. Waiting requests
are checked again when a lock has gone, the oldest first. A new round must not take keys that an older request waits
for, so no request starves. Other commands take no locks, and may overtake.

Keys that a transaction only reads stop no other read. A read of a key that it may write goes through the log, and so
waits here like a write. The request of several clients waits as a whole, unless that takes long.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from raftkv.commands.command import WRITE
from raftkv.commands.failures import LEADERSHIP_LOST, LOCK_TIMED_OUT, LOCKED
from raftkv.commands.replies import Error
from raftkv.commands.slots import WHOLE_SLOT, DatabaseOwner
from raftkv.machine.internal_commands import LAST_CHANGE
from raftkv.raft.state import Role
from raftkv.redis.engine.locks import EVERYTHING, KeySet, Locks
from raftkv.replica.forwarding.leader_sync import LeaderSyncSender
from raftkv.replica.forwarding.receiver import is_sent_again
from raftkv.replica.forwarding.remote_replies import RemoteResponder
from raftkv.replica.part import Applied, Part, ReplicaContext, Tick
from raftkv.replica.proposer import Proposer
from raftkv.replica.request import Request, apart, by_age
from raftkv.sharding.entries import change_with_branch, prepare_in
from raftkv.sharding.state import keyspace_of, shard_state
from raftkv.sharding.table import Move
from raftkv.sharding.transactions.entries import AnyPrepare
from raftkv.sharding.transactions.limits import together_ms_max, waited_too_long_ms


class _Needs(NamedTuple):
    """The keys that a request uses, and its prepare records, which take locks."""

    used: list[KeySet]
    prepares: list[AnyPrepare]


class _Proposed(NamedTuple):
    """The entry at `last_index`, or an earlier one, will take the locks of `prepare`."""

    last_index: int
    prepare: AnyPrepare


class Locking(Part):
    def __init__(self, replica_context: ReplicaContext, proposer: Proposer, sync_sender: LeaderSyncSender) -> None:
        super().__init__(replica_context)
        sync_sender.forgetting.append(self._forget)
        self._proposer = proposer
        self._state = shard_state(replica_context.state.system_machine)
        self._waiting: dict[Request, _Needs] = {}
        """The requests that wait for locks, oldest first."""

        self._cached_needs: dict[Request, _Needs] = {}
        """The cached needs of the requests that `poll` is checking again. Empty if the table of groups has changed
        since the last check."""

        self._cached_for = self._state.groups

        self._wanted = Locks()
        """The keys that the waiting requests need."""

        self._leaving = Locks()
        """The slots that a move has reserved."""

        self._proposed: deque[_Proposed] = deque()
        self._admitted: list[AnyPrepare] = []
        """The prepare records of the entry that is being made. Deletions may get an entry before it."""

        self._pending_locks = Locks()
        self._pending_write_locks = Locks()
        """The keys of `_proposed` and `_admitted`: all of them, and those that may be written."""

        self._gathering: tuple[Move | None, Mapping[int, DatabaseOwner]] = None, {}
        """The cache of `_coming_owners`."""

        self._is_due = False

    @property
    def waiting_count(self) -> int:
        return len(self._waiting)

    def reserve(self, slots: KeySet | None) -> None:
        """Allow no new locks on these slots until the next call. Otherwise a move, which waits until they have none,
        could starve."""
        self._leaving = Locks([slots] if slots else [])
        self._is_due = True

    def is_locked(self, keys: KeySet) -> bool:
        """Whether any of these keys is locked, or will be by an entry in flight."""
        self._drop_applied()
        return self._overlap((keyspace_of(self._state).locks, self._pending_locks), [keys])

    def _overlap(self, locks: Sequence[Locks], used: list[KeySet]) -> bool:
        sharded = keyspace_of(self._state).sharded
        return any(each.overlap(keys, sharded) for each in locks for keys in used)

    # ---- judging

    def hold_back_writes(self, requests: list[Request]) -> None:
        """Remove from `requests` those that conflict with a lock. They wait here, are split by client, or are
        refused."""
        self._drop_applied()
        locks = keyspace_of(self._state).locks
        if not (locks or self._pending_locks or self._waiting or any(request.system for request in requests)):
            return

        left = deque(requests)
        requests.clear()
        while left:
            request = left.popleft()
            needs = self._cached_needs.get(request) or self._needs_of(request)
            prepares = needs.prepares
            is_mixed = bool(prepares) and len(request.commands) > 1  # its commands may be in each other's way
            if not is_mixed and not self._is_blocked(request, needs):
                requests.append(request)
                for prepare in prepares:
                    self._admitted.append(prepare)
                    self._pending_locks.add(prepare.used)
                    self._pending_write_locks.add(prepare.written)
            elif self._may_wait_together(request):
                self._hold(request, needs)
            elif request.clients > 1:
                left.extendleft(reversed(apart(request)))
            elif is_mixed or not _is_of_one_client(request):
                request.responder.on_not_done(LEADERSHIP_LOST)  # its member sends each client's commands alone
            elif prepares and not prepares[0].may_wait:
                _refuse(request, LOCKED)
            else:
                self._hold(request, needs)

    def _is_blocked(self, request: Request, needs: _Needs) -> bool:
        """Whether a request conflicts with a lock. A prepare record also yields to waiting requests and to a move. An
        ordinary command may read a key that is locked only for reading."""
        keyspace = keyspace_of(self._state)
        locks = keyspace.locks, self._pending_locks
        if needs.prepares:
            return self._overlap((*locks, self._wanted, self._leaving), needs.used)
        if not self._overlap(locks, needs.used):
            return False
        if request.system or self._overlap((keyspace.write_locks, self._pending_write_locks), needs.used):
            return True
        return self._overlap(locks, self._keys_of(request, only_written=True))

    def _may_wait_together(self, request: Request) -> bool:
        """Whether all commands of a request may wait because one has to. System commands may not, because they may be
        the ones that release the lock."""
        oldest = next(iter(self._state.transactions.prepared.values()), None)
        locked_ms = 0 if oldest is None else self.replica_context.state.time.now_ms - oldest.time_ms
        waited_ms = self.replica_context.node.now_ms - request.since_ms
        return not request.system and max(locked_ms, waited_ms // 2) < together_ms_max(self.replica_context)

    def _hold(self, request: Request, needs: _Needs) -> None:
        assert request not in self._waiting
        self._waiting[request] = needs
        for keys in needs.used:
            self._wanted.add(keys)
        if self not in self.replica_context.awake:
            self.wake()

    def _needs_of(self, request: Request) -> _Needs:
        needs = _Needs(self._keys_of(request), [])
        for argv in request.commands if request.system else ():
            if (prepare := prepare_in(argv)) is not None:
                needs.used.append(prepare.used)
                needs.prepares.append(prepare)
            elif (decision := change_with_branch(argv)) is not None:
                needs.used.append(decision.branch.used)
        return needs

    def _keys_of(self, request: Request, *, only_written: bool = False) -> list[KeySet]:
        keyspace = keyspace_of(self._state)
        keys = keyspace.registry.keys
        used_in = partial(keys.keys_used, request.commands, request.databases, only_written=only_written)
        if (coming := self._coming_owners()) and any(WHOLE_SLOT in each.slots for each in used_in(coming)):
            return [EVERYTHING]
        return used_in(keyspace.sharded)

    def _coming_owners(self) -> Mapping[int, DatabaseOwner]:
        """Return database -> its owner after the move into this shard, if the move makes a sharded prefix whole. A
        `Take` may be on its way, after which scripts reach all keys of that prefix."""
        table = self._state.groups
        if table is None or table.move is None or table.move.target != table.number:
            return {}
        if self._gathering[0] is not table.move:
            self._gathering = table.move, _owners_after_gathering(table.move)
        return self._gathering[1]

    def hold_back_reads(self, requests: list[Request]) -> None:
        """Remove the reads of write-locked keys from `requests`, and queue them as writes. Another shard may have
        committed the transaction already, so this shard's value could be stale."""
        if not keyspace_of(self._state).write_locks:
            return
        for request in [*filter(self._finds_lock, requests)]:
            requests.remove(request)
            request.kind = WRITE
            if self.replica_context.node.role is Role.LEADER:
                self.replica_context.pending.writes.add(request)
            else:
                self.replica_context.pending.requeue([request])
            self.replica_context.ask_turn()

    def _finds_lock(self, request: Request) -> bool:
        if request.slots_digest and request.commands[0][0] == LAST_CHANGE:  # it reports locks itself (`reading.py`)
            return False
        return self._overlap([keyspace_of(self._state).write_locks], self._keys_of(request))

    def _drop_applied(self) -> None:
        """Forget the pending locks of entries that are applied. The state has these locks by now, or they never come,
        because the entry was not made."""
        applied = self.replica_context.state.applied
        last_index = self.replica_context.node.log.last_index
        while self._admitted:
            self._proposed.append(_Proposed(last_index, self._admitted.pop()))
        while self._proposed and applied >= self._proposed[0].last_index:
            prepare = self._proposed.popleft().prepare
            self._pending_locks.remove(prepare.used)
            self._pending_write_locks.remove(prepare.written)
            self._is_due = True

    # ---- requests that wait

    def on_applied(self, applied: Applied) -> None:
        self._is_due = True

    def poll(self) -> bool:
        """Propose the waiting requests again if a lock may have gone. `hold_back_writes` keeps those still blocked."""
        self._drop_applied()
        if self._waiting and self._is_due and self.replica_context.may_propose and self._proposer.has_room:
            waiting = self._waiting
            self._waiting = {}
            self._wanted = Locks()
            self._cached_needs = waiting if self._state.groups is self._cached_for else {}
            self._cached_for = self._state.groups
            for requests in _in_entries(waiting, self.replica_context.settings.entry_bytes_max):
                self._proposer.propose_requests(requests)
            self._cached_needs = {}
            self._is_due = False
        return bool(self._waiting)

    def _take(self, requests: list[Request]) -> list[Request]:
        for request in requests:
            del self._waiting[request]
            self._is_due = True
        if not self._waiting:
            self._wanted = Locks()
        return requests

    def take_older_than(self, since_ms: int) -> list[Request]:
        return self._take(by_age(self._waiting, since_ms)[0])

    def _forget(self, member: int) -> None:
        self._take([request for request in self._waiting if is_sent_again(request, member)])

    def on_role(self, entered: Sequence[Role]) -> None:
        if entered:
            self.replica_context.pending.requeue(self._take(list(self._waiting)))
            self._proposed = deque()
            self._admitted = []
            self._pending_locks = Locks()
            self._pending_write_locks = Locks()

    def on_tick(self, tick: Tick) -> None:
        if not all(_is_of_one_client(request) or self._may_wait_together(request) for request in self._waiting):
            self._is_due = True
        for request in self.take_older_than(waited_too_long_ms(self.replica_context, tick)) if self._waiting else ():
            oldest = next(iter(self._state.transactions.prepared.values()), None)
            what = "" if oldest is None else f" by a transaction that waits for group {oldest.prepare.decider}"
            _refuse(request, LOCK_TIMED_OUT.format(holder=what))


def _owners_after_gathering(move: Move) -> Mapping[int, DatabaseOwner]:
    """Return database -> its owner after the move, if this makes a sharded prefix whole."""
    after = move.before.after_move(move.keys_in(move.slots), move.target)
    is_gathered = after.prefixes and after.is_whole(move.prefix) and not move.before.is_whole(move.prefix)
    return {move.database: after} if is_gathered else {}


def _is_of_one_client(request: Request) -> bool:
    responder = request.responder
    return responder.forward.is_of_one_client if isinstance(responder, RemoteResponder) else request.clients == 1


def _refuse(request: Request, error: Error) -> None:
    """Give each command `error` as its reply. After `on_not_done`, a forwarding member would retry instead."""
    request.responder.on_replies([error] * len(request.commands), 0, len(request.commands))


def _in_entries(requests: Iterable[Request], weight_max: int) -> list[list[Request]]:
    entries: list[list[Request]] = []
    weight = 0
    for request in requests:
        if not entries or weight + request.weight > weight_max:
            entries.append([])
            weight = 0
        entries[-1].append(request)
        weight += request.weight
    return entries
