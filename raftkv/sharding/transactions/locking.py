"""Commands wait at the leader for keys that a transaction across groups has locked.

The leader judges by its state and by the entries in flight, so followers need not check. Requests that wait are judged
again when a lock has gone, the oldest first. A new `Prepare` must not take keys that an older request waits for. So
nobody starves. Other commands take no locks, and may overtake.

A read that finds a lock goes through the log, and so waits here like a write.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final

from raftkv.commands.command import WRITE
from raftkv.commands.failures import LEADERSHIP_LOST, LOCK_TIMED_OUT, LOCKED
from raftkv.commands.replies import Error
from raftkv.group.forwarding.leader_sync import LeaderSyncSender
from raftkv.group.forwarding.receiver import is_sent_again
from raftkv.group.forwarding.remote_replies import RemoteResponder
from raftkv.group.part import Applied, Part, ReplicaContext, Tick
from raftkv.group.proposer import Proposer
from raftkv.group.request import Request, apart, by_age
from raftkv.raft.state import Role
from raftkv.redis.engine.locks import KeySet, Locks
from raftkv.sharding.entries import change_with_branch
from raftkv.sharding.state import keyspace_of, shard_state
from raftkv.sharding.transactions.entries import Prepare

WAITED_SHARE_MAX: Final = 0.75
"""A request is refused after this share of `request_timeout_ms`. Its member would give up with -UNKNOWN after all of
it."""

_Needs = tuple[list[KeySet], list[Prepare]]
"""All that a request uses, and those of its commands that lock."""


class Locking(Part):
    def __init__(self, group: ReplicaContext, proposer: Proposer, sync_sender: LeaderSyncSender) -> None:
        super().__init__(group)
        sync_sender.forgetting.append(self._forget)
        self._proposer = proposer
        self._state = shard_state(group.state.system_machine)
        self._waiting: dict[Request, _Needs] = {}
        """Oldest first."""

        self._judged: dict[Request, _Needs] = {}
        """Those that are being judged again."""

        self._wanted = Locks()
        """What they wait for."""

        self._leaving = Locks()
        self._proposed: deque[tuple[int, KeySet]] = deque()
        """(an entry, what it or one before it will lock)"""

        self._let_in: list[KeySet] = []
        """The same for the entry that is being made. Deletions may get an entry before it."""

        self._coming = Locks()
        """All of these."""

        self._is_due = False

    @property
    def waiting_count(self) -> int:
        return len(self._waiting)

    def reserve(self, slots: KeySet | None) -> None:
        """A move waits until these slots have no locks. They get no new ones, until the next call."""
        self._leaving, self._is_due = Locks([slots] if slots else []), True

    def is_locked(self, keys: KeySet) -> bool:
        self._drop_applied()
        return keyspace_of(self._state).locks.overlap(keys) or self._coming.overlap(keys)

    # ---- judging

    def hold_back_writes(self, requests: list[Request]) -> None:
        """Take out what must not go into the next entry."""
        self._drop_applied()
        locks = keyspace_of(self._state).locks
        if not (locks or self._coming or self._waiting or any(request.system for request in requests)):
            return
        left = deque(requests)
        requests.clear()
        while left:
            request = left.popleft()
            needs = used, prepares = self._judged.get(request) or self._needs_of(request)
            in_way = (locks, self._coming, self._wanted, self._leaving) if prepares else (locks, self._coming)
            is_mixed = bool(prepares) and len(request.commands) > 1  # its commands may be in each other's way
            if not is_mixed and not any(each.overlap(keys) for each in in_way for keys in used):
                requests.append(request)
                for prepare in prepares:
                    self._let_in.append(prepare.branch.used)
                    self._coming.add(prepare.branch.used)
            elif request.clients > 1:
                left.extendleft(reversed(apart(request)))
            elif is_mixed or not _is_of_one_client(request):
                request.responder.on_not_done(LEADERSHIP_LOST)  # its member sends each client's commands alone
            elif prepares and not prepares[0].may_wait:
                _refuse(request, LOCKED)
            else:
                self._hold(request, needs)

    def _hold(self, request: Request, needs: _Needs) -> None:
        self._waiting[request] = needs
        for keys in needs[0]:
            self._wanted.add(keys)
        if self not in self.group.awake:
            self.wake()

    def _needs_of(self, request: Request) -> _Needs:
        changes = [*filter(None, map(change_with_branch, request.commands))] if request.system else []
        keyspace = keyspace_of(self._state)
        used = keyspace.registry.keys.keys_used(request.commands, request.databases, keyspace.spread)
        return used + [each.branch.used for each in changes], [each for each in changes if isinstance(each, Prepare)]

    def hold_back_reads(self, requests: list[Request]) -> None:
        """Take out what must not be answered from the present state."""
        if not keyspace_of(self._state).write_locks or not any(map(self._finds_lock, requests)):
            return
        all_ = [each for request in requests for each in (apart(request) if self._finds_lock(request) else [request])]
        requests.clear()
        for request in all_:
            if not self._finds_lock(request):
                requests.append(request)
                continue
            request.kind = WRITE
            if self.group.node.role is Role.LEADER:
                self.group.pending.writes.add(request)
            else:
                self.group.pending.requeue([request])
            self.group.ask_turn()

    def _finds_lock(self, request: Request) -> bool:
        keyspace = keyspace_of(self._state)
        used = keyspace.registry.keys.keys_used(request.commands, request.databases, keyspace.spread)
        return any(map(keyspace.write_locks.overlap, used))

    def _drop_applied(self) -> None:
        """The state has these locks by now. Or they never come, because the entry was not made."""
        applied, last_index = self.group.state.applied, self.group.node.log.last_index
        while self._let_in:
            self._proposed.append((last_index, self._let_in.pop()))
        while self._proposed and applied >= self._proposed[0][0]:
            self._coming.remove(self._proposed.popleft()[1])
            self._is_due = True

    # ---- requests that wait

    def on_applied(self, applied: Applied) -> None:
        self._is_due = True

    def poll(self) -> bool:
        self._drop_applied()
        if self._waiting and self._is_due and self.group.may_propose and self._proposer.has_room:
            self._judged, self._waiting, self._wanted = self._waiting, {}, Locks()
            for requests in _in_entries(self._judged, self.group.settings.entry_bytes_max):
                self._proposer.propose_requests(requests)
            self._judged, self._is_due = {}, False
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
            self.group.pending.requeue(self._take(list(self._waiting)))
            self._proposed, self._let_in, self._coming = deque(), [], Locks()

    def on_tick(self, tick: Tick) -> None:
        early_ms = int(self.group.settings.request_timeout_ms * (1 - WAITED_SHARE_MAX))
        for request in self.take_older_than(tick.timed_out_ms + early_ms) if self._waiting else ():
            oldest = next(iter(self._state.transactions.prepared.values()), None)
            what = "" if oldest is None else f" by a transaction that waits for group {oldest.prepare.decider}"
            _refuse(request, LOCK_TIMED_OUT.format(holder=what))


def _is_of_one_client(request: Request) -> bool:
    """Others must not wait with this client: they may be the ones that unlock."""
    return not isinstance(request.responder, RemoteResponder) or request.responder.forward.is_of_one_client


def _refuse(request: Request, error: Error) -> None:
    """As a reply, because another member would only try again otherwise."""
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
