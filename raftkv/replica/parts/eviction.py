"""Make room when memory is full: the leader orders deletions, and all members execute them.

::

    every member    measures its memory, and tells the leader how much is too much (`MemoryExcess`)
    the leader      has the machine choose keys for the member with the largest excess (`machine/eviction.py`)
    the next entry  begins with these deletions. They get an entry of their own if no client writes, or if they lag

A measurement can raise an excess only if the member had executed all deletions that were ordered before. Otherwise a
member that lags would report the same excess again and again, and each report would delete more.

Some memory does not count (`uncounted_bytes`), because deleting keys would not make it free: the newest entries of the
log, and old values that a snapshot still needs. Redis does not count such memory, either.

**Backpressure.** An entry can add more in large values than its deletions free in small ones, and deleting frees
nothing that a snapshot still needs. In both cases the leader slows writes down (`delays_writes`).

**Could this delete everything?** It would, if something other than data filled the memory, such as clients that do not
read their replies: deleting would not help, and would go on and on. So the data are never made smaller than three
quarters of the memory that they may have (`KEPT_SHARE`).

Clients get -OOM only if nothing may be deleted, if the limit is lower than what the program itself needs, or if the
excess grows too much in spite of all deletions (`GROWTH_SHARE`).

Once a second, the members also tell each other which keys were read (`KeysRead`). So the leader knows about reads at
followers, and the next leader knows what this one has known.
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.commands.command import Kind
from raftkv.commands.failures import Failure
from raftkv.commands.replies import Reply
from raftkv.machine.eviction import KEPT_FREE, Deletion, EvictionSettings, Evictor
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.raft.state import Role
from raftkv.replica.part import Handlers, Part, ReplicaContext, Tick
from raftkv.replica.request import INTERNAL, OwnResponder, Request
from raftkv.replica.snapshots.taker import SnapshotTaker
from raftkv.wire.peer import KeysRead, MemoryExcess

KEPT_SHARE: Final = 0.75
"""This part of the memory for data is never taken away from them. Without this rule, fragments of free memory, which
also count as used, can cost a small cache a third of its keys."""

GROWTH_SHARE: Final = 4
GROWTH_BYTES_MIN: Final = 64 * 1024 * 1024
"""The excess may grow by one part in GROWTH_SHARE of the memory for data, and always by GROWTH_BYTES_MIN. Above that,
writes that need memory are refused."""

SIZED_AGAIN_BYTES_MIN: Final = 2 * 1024 * 1024
"""The size of the data is sampled anew when writes could have filled what is kept free, but not for less than this."""

OWED_BYTES_MAX: Final = 1024 * 1024
"""Writes wait while they are further ahead of the deletions than this."""

EXTRA_PER_BYTE: Final = 12
EXTRA_BYTES_MAX: Final = 16 * 1024 * 1024
"""In fragmented memory, new values can use little of what deletions free. So each written byte waits for so many more
deleted ones, up to this much for an entry."""

WRITTEN_BYTES_PER_SLICE: Final = 4 * 1024
"""How much may be written for each slice of a snapshot that holds much memory."""

TELL_INTERVAL_MS: Final = 1000


class Eviction(Part, OwnResponder):
    """This member's part in eviction. It is also the `Responder` of its own commands, and needs no replies."""

    remote = True  # so that a deletion that was not executed is not tried again

    def __init__(self, replica_context: ReplicaContext, taker: Callable[[], SnapshotTaker]) -> None:
        super().__init__(replica_context)
        self._taker = taker
        self._node = replica_context.node
        self._state = replica_context.state
        self._links = replica_context.links
        self._evictor = replica_context.state.machine.evictor
        self._has_memory_to_free = False
        self._settings: EvictionSettings | None = None
        self._room_bytes = 0
        self._told_ms = 0
        self._sized_at_bytes = 0
        """`ReplicatedState.applied_bytes` when the machine was last told to estimate its data anew."""

        self.on_settings()

    def messages(self) -> Handlers:
        return {MemoryExcess: self._on_message, KeysRead: self._on_message}

    def poll(self) -> bool:
        """Ticks have to come often while there are deletions to propose, or the machine has memory to free."""
        return self.next_deletion is not None or self._has_memory_to_free

    def on_role(self, entered: Sequence[Role]) -> None:
        if Role.LEADER in entered:
            self.forget()

    def on_settings(self) -> None:
        settings = self.replica_context.settings.eviction
        if settings != self._settings:
            self._settings = settings
            self.forget()
            if self._evictor is not None:
                self._evictor.follow_settings(settings)

    def forget(self) -> None:
        """Forget what was measured and chosen: this member has just been elected, or other settings hold."""
        self._excess_bytes: dict[int, int] = {}
        """Member -> how much memory it still has to free."""

        self._least_bytes: int | None = None
        """The least excess of this member since it leads, but not less than 0."""

        self.next_deletion: Deletion | None = None
        """The deletions for the next entry."""

        self._finds_some = True
        self._keeps_up = True
        """Whether the excess of this member does not grow too much."""

        self._owed_bytes = 0
        """How much has to be deleted to make up for the last writes."""

        self._is_fragmented = self._snapshot_holds_much = False
        self._awaited_slices = 0
        """While the snapshot holds much memory, writes wait until it has made so many slices."""

        self._ordered_index = 0
        """The entry with the last deletions."""

    @property
    def is_on(self) -> bool:
        """Whether keys may be deleted: the settings say so, and all members know how."""
        evictor = self._evictor
        return evictor is not None and evictor.is_on and self._state.system_machine.version >= evictor.version

    @property
    def makes_room(self) -> bool:
        """Whether writes may go on although this member's memory is full."""
        if self._node.role is not Role.LEADER:
            return self.is_on
        return self.is_on and self._finds_some and self._keeps_up and self._room_bytes > 0

    @property
    def held_bytes(self) -> int:
        """About how much memory waits for a snapshot to end, or to be freed."""
        return 0 if self._evictor is None else self._evictor.held_bytes()

    @property
    def uncounted_bytes(self) -> int:
        """About how much of this member's memory does not count."""
        return self.held_bytes + self._node.log.memory_bytes

    # ---- how much is too much

    def on_measured(self, excess_bytes: int, room_bytes: int, withheld_bytes: int = 0) -> None:
        """This member uses `excess_bytes` more than it may (negative: less). All data may take `room_bytes`. Both
        take account of `withheld_bytes`, which fragmentation costs, and which may rise suddenly."""
        if self._evictor is None or not self.is_on:
            return
        self._room_bytes = room_bytes = max(0, room_bytes)
        self._is_fragmented = withheld_bytes > 0
        is_tight = excess_bytes > 0 or self._is_fragmented or self._snapshot_holds_much
        self._snapshot_holds_much = is_tight and self.held_bytes > room_bytes // KEPT_FREE
        excess_bytes += room_bytes // KEPT_FREE - self.uncounted_bytes
        leader_id = self._node.leader_id
        if self._node.role is Role.LEADER:
            # Evicting cannot lower RSS while a snapshot keeps the values, and would only delay that snapshot.
            postponed_bytes = withheld_bytes if self._snapshot_holds_much else 0
            self._on_excess(self._node.id, self._state.applied, excess_bytes - postponed_bytes)
            excess_bytes -= withheld_bytes
            least_bytes = excess_bytes if self._least_bytes is None else min(self._least_bytes, excess_bytes)
            self._least_bytes = max(0, least_bytes)
            left_bytes = excess_bytes - (0 if self.next_deletion is None else self.next_deletion.freed_bytes)
            self._keeps_up = left_bytes <= self._least_bytes + max(GROWTH_BYTES_MIN, room_bytes // GROWTH_SHARE)
        elif excess_bytes > 0 and leader_id is not None:
            self._links.send(leader_id, MemoryExcess(self._state.applied, excess_bytes))

    def _on_message(self, sender: int, message: MemoryExcess | KeysRead) -> None:
        if self._evictor is None or not self.is_on:
            return
        if isinstance(message, KeysRead):
            with self._state.meter.contained("use of keys"):
                self._evictor.on_time(self._state.time.now_ms)
                self._evictor.on_reads_elsewhere(message.hashes)
        elif self._node.role is Role.LEADER:
            self._on_excess(sender, message.applied, message.excess_bytes)

    def _on_excess(self, member: int, applied: int, excess_bytes: int) -> None:
        if applied >= self._ordered_index:
            self._excess_bytes[member] = excess_bytes
            self._choose()
        elif excess_bytes < self._excess_bytes.get(member, 0):
            self._excess_bytes[member] = excess_bytes

    def on_tick(self, tick: Tick) -> None:
        self._has_memory_to_free = self._state.machine.free_memory()
        if self._has_memory_to_free:
            self.wake()
        if self._evictor is None or tick.now_ms - self._told_ms < TELL_INTERVAL_MS:
            return
        self._told_ms = tick.now_ms
        with self._state.meter.contained("use of keys"):
            reads = self._evictor.take_reads()
            if reads:
                for peer in sorted(self._links.connected):
                    self._links.send(peer, KeysRead(reads))

    # ---- backpressure

    def on_writing(self, requests: list[Request]) -> None:
        """These writes enter the log."""
        if not self._room_bytes:
            return
        size_bytes = sum([request.size_bytes for request in requests])
        extra_bytes = min(size_bytes * EXTRA_PER_BYTE, EXTRA_BYTES_MAX) if self._is_fragmented else 0
        self._owed_bytes = self._owed_bytes + size_bytes + extra_bytes if self._is_deleting else 0
        slices = self._snapshot_slices
        self._awaited_slices = 0 if slices is None else slices + size_bytes // WRITTEN_BYTES_PER_SLICE

    @property
    def delays_writes(self) -> bool:
        """Whether writes must wait for deletions or for a snapshot."""
        if self._owed_bytes > OWED_BYTES_MAX and self._is_deleting:
            return True
        slices = self._snapshot_slices if self._snapshot_holds_much else None
        return slices is not None and slices < self._awaited_slices

    @property
    def _is_deleting(self) -> bool:
        return self.next_deletion is not None or self._state.applied < self._ordered_index

    @property
    def _snapshot_slices(self) -> int | None:
        """How many slices the running snapshot has made. None: no snapshot reads the state."""
        take = self._taker().in_flight
        return None if take is None or take.made_all else take.slices_made

    # ---- deletions

    def take(self, now_ms: int) -> Request:
        """Take the deletions for the next entry. Call this only if they are due."""
        deletion = self.next_deletion
        assert deletion is not None
        self._ordered_index = self._node.log.last_index + 1
        for member in self._excess_bytes:
            self._excess_bytes[member] -= deletion.freed_bytes
        self._owed_bytes = max(0, self._owed_bytes - deletion.freed_bytes)
        self.next_deletion = None
        size_bytes = sum(map(len, deletion.argv))
        return Request(
            Kind.WRITE, [deletion.argv], IN_DATABASE_0, size_bytes, self, INTERNAL, clients=0, since_ms=now_ms
        )

    def _choose(self) -> None:
        """Choose the next deletions if memory is still too full."""
        wanted_bytes = max(self._excess_bytes.values())
        if self.next_deletion is None and self._evictor is not None:
            self._finds_some = False  # also if the machine raises an exception: memory must not grow without a limit
            with self._state.meter.contained("eviction"):
                if wanted_bytes > 0 and self._room_bytes:
                    wanted_bytes = min(wanted_bytes, self._evictable_bytes(self._evictor))
                    self.next_deletion = self._evictor.choose(wanted_bytes) if wanted_bytes > 0 else None
                self._finds_some = wanted_bytes <= 0 or self.next_deletion is not None
            if self.next_deletion is not None:
                self.wake()

    def _evictable_bytes(self, evictor: Evictor) -> int:
        """Return by how much the data exceed their KEPT_SHARE."""
        if self._state.applied_bytes - self._sized_at_bytes > max(SIZED_AGAIN_BYTES_MIN, self._room_bytes // KEPT_FREE):
            self._sized_at_bytes = self._state.applied_bytes
            evictor.forget_sizes()
        return evictor.data_bytes() - int(self._room_bytes * KEPT_SHARE)

    # ---- the Responder

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        """The deletions were executed. Choose the next ones, if that was not enough."""
        if self._excess_bytes:
            self._choose()

    def on_encoded(self, replies: Sequence[bytes]) -> None: ...

    def on_failed(self, error: Failure) -> None: ...
