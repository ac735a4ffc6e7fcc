"""The snapshots of one member: when to take one, how much of the log may go then, and how snapshots travel between
members.

    taker.py      writes the state into a file, slice by slice        (every member, for itself)
    pins.py       keeps the file for a backup
    sender.py     sends the file to members that are too far behind   (the leader)
    receiver.py   receives the file                                   (a follower)

A snapshot is due when enough entries or bytes have been applied since the last one (`log_length.py`), or when somebody
asks. Afterwards the log begins after the snapshot. Only entries stay that are still in memory, or that another member
or the archive lacks.
"""

import errno
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Final

from raftkv.errors import Fatal, StorageCorrupt, Unsupported
from raftkv.machine.meter import SNAPSHOT_SLICE
from raftkv.machine.return_values import snapshot_slices
from raftkv.raft.membership import decode_membership
from raftkv.raft.messages import SnapshotChunk, SnapshotReply
from raftkv.replica.events import KeysChanged
from raftkv.replica.health import HealthExchange
from raftkv.replica.part import Part, ReplicaContext, Tick
from raftkv.replica.snapshots.file_jobs import Job
from raftkv.replica.snapshots.log_length import EarlyRule, KeptEntries, Length, LogLimits, limits_for
from raftkv.replica.snapshots.pins import Reader
from raftkv.replica.snapshots.receiver import SnapshotReceiver
from raftkv.replica.snapshots.sender import SnapshotSender
from raftkv.replica.snapshots.slices import all_slices
from raftkv.replica.snapshots.taker import SnapshotTaker
from raftkv.replica.state import Extent
from raftkv.storage.interface import SnapshotInfo, SnapshotMeta, SnapshotReader, SnapshotStore

STOPPING_SLICES: Final = 16
"""Slices per turn in a member that stops. No client waits for it, and a turn costs about as much as a slice."""


class Snapshots(Part):
    def __init__(
        self, replica_context: ReplicaContext, store: SnapshotStore, health: HealthExchange, cluster_id: str
    ) -> None:
        super().__init__(replica_context)
        settings = replica_context.settings.snapshots
        self.end_other_walk: Callable[[], None] | None = None
        """Set while another part walks over the state. Snapshots wait for that walk, or end it if they replace the
        state."""

        self.is_due = False
        """Whether the log is so long that a snapshot should be taken. Each tick looks at this."""

        self.refusal = ""
        """Why no snapshot may be taken now, if that is so (`changes/`)."""

        self.code_obstacle: Callable[[], str] = lambda: ""
        """Returns why user code allows no early snapshot now (`runtime/user_code/extra_snapshots.py`)."""

        self.kept_from: int | None = None
        """The entries from here on stay in the log, because the archive needs them (`parts/backups.py`)."""

        self.keeps_log = False
        """Whether all entries stay, because the disk has damaged a file (`runtime/disk/log_repair.py`)."""

        self.room_bytes = sys.maxsize
        """How much more the disk can take before it is filling up (`runtime/disk/disk_watch.py`)."""

        self.installing: Callable[[SnapshotInfo], AbstractContextManager[None]] = lambda _info: nullcontext()
        """Surrounds the loading of a received snapshot, during which the member does nothing else."""

        self.store = store
        self.settings = settings
        self.sender = SnapshotSender(store, settings.send_bytes_per_s_max, settings.send_chunk_bytes)
        self.receiver = SnapshotReceiver(store, self._on_received, self._tell_progress, replica_context.report)
        self.taker = SnapshotTaker(store, settings.keep, self._on_taken, self._on_failed, self.receiver.arriving_index)
        self.jobs = self.receiver.jobs = self.taker.jobs
        """The waiting jobs for the job thread, in order."""

        if len(store.list()) > settings.keep:
            # The last incarnation ended before it had removed old snapshots. If this happened again and again, they
            # would fill the disk.
            self.taker.prune()
        self.taken = 0
        """How many snapshots this member has taken since its start."""

        self._cluster_id = cluster_id
        self._health = health
        self._report = replica_context.report
        self._supported = True
        self._requested = self._serving = self._served = 0
        self._outcome: int | str = 0
        self._covered: Extent = (0 if self.newest is None else self.newest.meta.index, 0)
        """The extent of the log that was applied when the newest snapshot began."""

        self._covered_before = self._covered
        """The same for the snapshot before. It counts again if the newest one fails."""

        self._early = EarlyRule(settings, replica_context.node.now_ms)
        self._is_early = False
        """Whether the last snapshot was begun only because it was cheap."""

        self._kept = KeptEntries(self._covered[0] + 1)  # nobody knows how long the log before the snapshot is

    # ---- what commands may ask for

    @property
    def newest(self) -> SnapshotInfo | None:
        return self.taker.newest

    @property
    def newest_index(self) -> int:
        """The last entry of the newest snapshot. 0: there is none."""
        return 0 if self.newest is None else self.newest.meta.index

    @property
    def is_taking(self) -> bool:
        """Whether a snapshot is being taken now."""
        return self.taker.in_flight is not None

    @property
    def last_failed(self) -> bool:
        """Whether the last attempt to take a snapshot has failed."""
        return self.taker.last_failed

    @property
    def stored(self) -> list[SnapshotInfo]:
        """The snapshots on disk, newest first."""
        return self.store.list()

    def open(self, info: SnapshotInfo) -> SnapshotReader:
        """Open a snapshot for reading. Raises OSError when the file is gone, damaged, or cannot be read."""
        try:
            return self.store.open(info)
        except StorageCorrupt as error:
            self._on_damaged(error)
            raise OSError(errno.EIO, str(error)) from error

    def pin(self, index: int, reader: Reader = "client") -> None:
        """Keep the snapshot at this entry for somebody who will copy it (`pins.py`)."""
        self.taker.pin(reader, index, self.replica_context.node.now_ms)
        self.wake()

    # ---- taking

    @property
    def limits(self) -> LogLimits:
        return limits_for(self.settings, self._newest_bytes, self._grown.size_bytes, self.room_bytes)

    @property
    def _newest_bytes(self) -> int:
        return 0 if self.newest is None else self.newest.size_bytes

    @property
    def _grown(self) -> Length:
        """The log since the newest snapshot began."""
        return Length.between(self._covered, self.replica_context.state.extent)

    def on_tick(self, tick: Tick) -> None:
        if self.taker.pins.indexes:
            self.taker.release_pins(tick.now_ms, has_room=self.limits.has_room)
        self.is_due = self._may_begin()
        if self.is_due or self.taker.wanted:
            self.wake()
        self._cut_log()

    def poll(self) -> bool:
        taker = self.taker
        return bool(self.is_due or taker.in_flight or taker.wanted or self.sender.transfers or self.receiver.reception)

    def work(self) -> bool:
        """Continue the snapshot that is being taken, or begin one that is due."""
        state, taker = self.replica_context.state, self.taker
        if taker.has_more:
            slices = STOPPING_SLICES if self.replica_context.is_stopping else 1
            while slices and taker.has_more:
                began_ns = state.meter.begin_long()
                taker.step()
                state.meter.note(SNAPSHOT_SLICE, began_ns)
                slices -= 1
        elif (self.is_due or taker.wanted) and self.end_other_walk is None and state.applied and self._may_begin():
            self.is_due = False
            self._begin(state.meta(self.replica_context.node.log.term(state.applied), self._cluster_id))
        return taker.has_more

    def _may_begin(self) -> bool:
        obstacle = self.replica_context.state.snapshot_obstacle
        if refusal := self.refusal or (obstacle if self.replica_context.is_stopping else ""):
            self.taker.wanted = False
            if self._served < self._requested:
                self._served, self._outcome = self._requested, refusal
        if refusal or obstacle:
            return False
        if not self._supported and self.taker.wanted:
            self.taker.wanted = False
            self._served = self._requested
        has_reason = self._is_needed or self._is_cheap
        return has_reason and self._supported and self.taker.may_begin(self.replica_context.node.now_ms)

    @property
    def _is_needed(self) -> bool:
        return self.taker.wanted or self._grown.reaches(self.limits.due)

    @property
    def _is_cheap(self) -> bool:
        replica_context = self.replica_context
        if not self._early.is_cheap(self._newest_bytes, self._grown.size_bytes, replica_context.node.now_ms):
            return False
        is_busy = replica_context.is_replaying or replica_context.is_stopping or self.end_other_walk is not None
        return self._allows_extra and not is_busy

    @property
    def _allows_extra(self) -> bool:
        """Whether a snapshot may be taken before it is due."""
        # The remedy for a wrong state is a replay from an older snapshot.
        may_be_wrong = self.replica_context.doubts_state or self.keeps_log or bool(self.code_obstacle())
        return self.limits.has_room and not (may_be_wrong or self.last_failed)

    @property
    def _is_dispensable(self) -> bool:
        """Whether the snapshot in progress is an early one for which nobody waits."""
        return self._is_early and self._served >= self._serving

    def make_way(self) -> bool:
        """Return whether another part may walk over the state now. An early snapshot is given up for that."""
        take = self.taker.in_flight
        if take is None:
            return True
        if self._is_dispensable and not take.made_all:
            self._abandon()
        return self._is_dispensable

    def _abandon(self) -> None:
        self._covered = self._covered_before
        self._early.on_ended(self.replica_context.node.now_ms)
        self.taker.abandon()

    def request(self, applied: int) -> int:
        """Have a snapshot taken that contains entry `applied`. Returns a number for `outcome_of`."""
        self._requested += 1
        if self.newest_index >= applied and self._can_reuse_newest():
            self._served, self._outcome = self._requested, self.newest_index
        else:
            self.taker.wanted = True
            self.wake()
        return self._requested

    def _can_reuse_newest(self) -> bool:
        return self.newest is not None and not self.taker.in_flight and not self.store.is_deleted(self.newest)

    def begin_at_once(self) -> int:
        """Begin a snapshot of exactly the present state. It takes the place of one that is being taken. Returns a
        number for `outcome_of`, or 0 if another part walks over the state or snapshots are refused."""
        state = self.replica_context.state
        if self.end_other_walk is not None or self.refusal or state.snapshot_obstacle:
            return 0
        self._requested += 1
        if self.newest_index == state.applied and self._can_reuse_newest():
            self._served, self._outcome = self._requested, state.applied
        elif self.taker.in_flight and self._covered[0] == state.applied:
            self._serving = self._requested
        else:
            if self.taker.in_flight:
                self._abandon()
            self._begin(state.meta(self.replica_context.node.log.term(state.applied), self._cluster_id))
            self.wake()
        return self._requested

    def request_last(self, index: int) -> int:
        """Like `request`, for a member that stops. It waits neither for a snapshot that lacks entry `index`, nor for
        another walk over the state."""
        if self.taker.in_flight and self._covered[0] >= index:
            self._serving = self._requested = self._requested + 1
            return self._requested
        if self.end_other_walk is not None:
            self.end_other_walk()
        return self.begin_at_once() or self.request(self.replica_context.state.applied)

    def stop_proposing(self) -> None:
        """The member is about to take its last snapshot. Even if it leads, it lets the log come to rest."""
        self.replica_context.is_stopping = True

    def replace_all(self) -> None:
        """A snapshot on disk is damaged. Have a new one taken that replaces all others."""
        self.taker.wanted = self.taker.replaces_all = True
        self.wake()

    def outcome_of(self, number: int) -> int | str | None:
        """The last entry of the requested snapshot, or the reason why there is none. None: it is not finished."""
        return self._outcome if self._served >= number else None

    def _begin(self, meta: SnapshotMeta) -> None:
        """Begin a snapshot of the present state. `meta` describes the state."""
        state = self.replica_context.state
        self._is_early = not self._is_needed
        self._early.on_begun(self.replica_context.node.now_ms)
        try:
            slices = all_slices(state.system_machine.snapshot(), snapshot_slices(state.machine))
        except Unsupported as error:
            self._supported = self.taker.wanted = False
            self._served, self._outcome = self._requested, str(error)
            self._report("snapshot", error)
            return
        except Fatal, MemoryError:
            raise
        except Exception as error:
            self._serving, self._covered_before = self._requested, self._covered
            self.taker.wanted = False
            self.taker.fail(error)
            return
        self._serving = self._requested
        self._covered, self._covered_before = state.extent, self._covered
        if self.replica_context.other_groups is not None:
            self.replica_context.other_groups.before_snapshot()
        self.taker.begin(meta, slices)

    def _on_taken(self, info: SnapshotInfo) -> None:
        self._served, self._outcome = self._serving, info.meta.index
        self.taken += 1
        self._early.on_ended(self.replica_context.node.now_ms)
        self._cut_log()

    def _on_failed(self, error: Exception) -> None:
        self._served, self._outcome = self._serving, str(error)
        self._covered = self._covered_before
        self._report("snapshot", error)

    # ---- between members

    def take_inputs(self) -> None:
        """Handle the messages that the core has passed on: from the leader, or from members that get a snapshot."""
        node = self.replica_context.node
        inputs, node.snapshot_inputs = node.snapshot_inputs, []
        self.wake()
        for sender, message in inputs:
            if isinstance(message, SnapshotChunk):
                self.receiver.on_chunk(message, node.now_ms)
            elif self.sender.on_reply(sender, message, node.now_ms):
                error = StorageCorrupt(f"member {sender} has found the snapshot at entry {message.index} damaged")
                self._on_damaged(error)

    def on_link(self, peer: int, *, is_up: bool) -> None:
        (self.sender.on_link_up if is_up else self.sender.on_link_down)(peer)

    def _tell_progress(self, index: int, offset: int, *, installed: bool = False) -> None:
        node = self.replica_context.node
        if node.leader_id is not None and node.leader_id != node.id:
            reply = SnapshotReply(node.term, index, offset, installed)
            node.send_after_sync(node.leader_id, reply, needs_entries=installed)

    def _on_received(self, info: SnapshotInfo) -> None:
        """The leader's snapshot has arrived, and is complete and durable. It replaces the state of this member. A
        snapshot that is being taken of the old state is given up."""
        replica_context, meta = self.replica_context, info.meta
        if is_needed := replica_context.node.install_snapshot(
            meta.index, meta.term, decode_membership(meta.membership)
        ):
            self.taker.newest = info
        self.taker.prune()
        if not is_needed:
            return  # the log has come that far by itself
        self._covered = self._covered_before = (meta.index, replica_context.state.applied_bytes)
        if self.taker.in_flight:
            self._served, self._outcome = self._serving, meta.index
        self.taker.abandon()
        if self.end_other_walk is not None:
            self.end_other_walk()
        with self.installing(info):
            replica_context.state.restore(self.store, info)
        replica_context.events.append(KeysChanged([(None, 0)]))
        for part in replica_context.parts:
            part.on_restored()
        self._tell_progress(meta.index, info.size_bytes, installed=True)

    def interrupt(self, reason: str = "the options of the state machine have changed") -> None:
        """End the snapshot or digest in progress, because the state is wrong or is about to be reloaded."""
        if self.taker.in_flight and self._is_dispensable:
            self._abandon()
        elif self.taker.in_flight:
            self.taker.fail(InterruptedError(reason))
        if self.end_other_walk is not None:
            self.end_other_walk()

    def begin_again(self) -> None:
        """The state is about to be rewound. Whoever waits for the snapshot in progress gets the next one."""
        if self.taker.in_flight and not self.taker.in_flight.made_all:
            self._abandon()
            self.taker.wanted = True
        if self.end_other_walk is not None:
            self.end_other_walk()

    def shorten_replay(self) -> None:
        """Have a snapshot taken, so that a restart need not repeat an undo."""
        if self._allows_extra:
            self.taker.wanted = True
            self.wake()

    def chunks(self) -> list[tuple[int, SnapshotChunk]]:
        """The pieces to send now to members that need entries which the log no longer has. If there is no snapshot yet,
        or a damaged one, have one taken first."""
        node, taker = self.replica_context.node, self.taker
        wanting = [peer for peer in node.wanting_snapshot if peer in self.replica_context.links.connected]
        if not wanting and not self.sender.transfers:
            return []
        self.replica_context.awake[self] = None  # `wake` would ask for one turn after the other
        if wanting and self.newest is None:
            taker.wanted = True
        elif wanting and self.newest is not None and self.newest.meta.index < node.unreadable:
            taker.wanted = taker.wanted or taker.may_begin(node.now_ms)
            wanting = []  # the present snapshot would not help them
        try:
            return self.sender.send(node.term, wanting, node.now_ms)
        except StorageCorrupt as error:
            self.sender.close()
            self._on_damaged(error)
            return []

    def _on_damaged(self, error: StorageCorrupt) -> None:
        """A snapshot that somebody needs is damaged. The state in memory is sound, so take another one."""
        self._report("reading a snapshot", error)
        if self.taker.in_flight is None:
            self.replace_all()

    # ---- the rest

    def take_jobs(self) -> list[Job]:
        """Take all waiting jobs."""
        jobs = self.jobs.copy()
        self.jobs.clear()
        return jobs

    def on_job_done(self, job: Job, result: object, error: Exception | None = None) -> None:
        """A job of `Turn.jobs` was executed, or has raised an OSError or StorageCorrupt."""
        self.wake()
        if error is None:
            job.then(result)
        else:
            job.failed(error)

    def _cut_log(self) -> None:
        """Forget the entries that the newest snapshot contains, except those that are still in memory, and those that
        another member or the archive lacks."""
        node = self.replica_context.node
        self.sender.follow(node.progress, node.log.memory_first, node.now_ms)
        may_stay = self._kept.first_within(self.limits.for_members, self.replica_context.state.extent)
        if self.newest is not None and not self.keeps_log:
            lacked = max(may_stay, self._lowest_match() + 1)
            needed = (node.log.memory_first, lacked, self.sender.log_needed_from, self.kept_from)
            index = min(self.newest.meta.index, *(first - 1 for first in needed if first is not None))
            if index > node.log.snapshot_index:
                node.compact(index)

    def _lowest_match(self) -> int:
        """The last entry that all members are known to have. Followers know it, too, because they may lead next."""
        node, told = self.replica_context.node, self._health.matches
        matches = [
            node.progress[peer].match if peer in node.progress else told.get(peer, 0)
            for peer in node.members
            if peer != node.id and peer != node.leader_id
        ]
        return min(matches, default=node.log.last_index)
