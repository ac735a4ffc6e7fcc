"""Snapshots of one member, taken while it serves clients, and their transfer between two members without a network."""

import errno
import itertools
from collections.abc import Iterator

import pytest

from raftkv.errors import StorageCorrupt, Unsupported
from raftkv.raft.messages import SnapshotChunk, SnapshotReply
from raftkv.raft.settings import RaftSettings
from raftkv.raft.state import Progress
from raftkv.redis.engine.lazy_free import LARGE_MEMBERS, members_waiting
from raftkv.redis.machine import RedisMachine
from raftkv.replica.events import KeysChanged
from raftkv.replica.part_ticks import IDLE_INTERVAL_MS
from raftkv.replica.settings import SnapshotSettings
from raftkv.replica.snapshots import receiver as receiving
from raftkv.replica.snapshots import taker
from raftkv.replica.snapshots.file_jobs import Job
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.replica.snapshots.receiver import SnapshotReceiver
from raftkv.replica.snapshots.sender import PATIENCE_MS, SILENCE_MS_MAX, WINDOW_CHUNKS, SnapshotSender
from raftkv.replica.snapshots.taker import RETRY_MS
from raftkv.storage.interface import SnapshotInfo, SnapshotMeta, SnapshotReader
from raftkv.storage.memory import MemorySnapshotStore
from tests.replica.alone import Alone
from tests.support.current import current

NO_SPACE = OSError(errno.ENOSPC, "no space left on device")


class SlicedMachine(RedisMachine):
    """Adds two empty slices, so that a snapshot takes several turns."""

    def snapshot(self) -> Iterator[bytes]:
        return itertools.chain(super().snapshot(), [b"", b""])

    def restore(self, slices: Iterator[bytes]) -> None:
        super().restore(filter(None, slices))


class WithoutSnapshots(RedisMachine):
    def snapshot(self) -> Iterator[bytes]:
        raise Unsupported("the machine 'x' takes no snapshots")


def member_with(machine: RedisMachine | None = None, **settings: int) -> Alone:
    return Alone(machine or SlicedMachine(), snapshots=SnapshotSettings(**settings))


def request(member: Alone) -> int:
    number = member.replica.snapshots.request(member.replica.applied)
    member.advance(1)
    return number


def write(member: Alone, value: bytes = b"1") -> None:
    member.write(b"SET", b"a", value)
    member.tick_parts()


# ---- taking snapshots


def test_a_snapshot_is_taken_in_slices_and_has_the_state_at_its_beginning() -> None:
    member = member_with()
    member.write(b"SET", b"a", b"before")
    at = member.replica.applied
    request(member)
    member.write(b"SET", b"a", b"after")
    done = member.do_jobs()
    assert done[0] == "create"
    assert done.count("write") >= 4, "the system machine has one slice, the machine has three"
    assert done[-2:] == ["finish", "prune"]
    [info] = member.snapshots.list()
    assert info.meta.index == at
    found = Alone(SlicedMachine(), leads=False)
    found.snapshots = member.snapshots
    found.restart(SlicedMachine(), leads=False)
    assert found.replica.applied == at
    assert found.replica.keys.read_dirty([[b"GET", b"a"]], {}, found.now_ms) == [b"before"]


def test_clients_are_served_between_two_slices() -> None:
    """Once, each slice asked for the next turn at once. All slices together were one pause, of half a second for a
    million keys."""
    member = member_with()
    member.write(b"SET", b"a", b"1")
    replica = member.replica
    replica.snapshots.request(replica.applied)
    slices = 0
    assert replica.apply(), "the snapshot has begun, so there is more to do"
    while replica.snapshots.taker.has_more:
        assert replica.can_answer
        replica.turn()
        replica.apply()
        slices += 1
    assert slices >= 4


def test_the_log_is_cut_only_when_the_file_is_complete() -> None:
    member = Alone(SlicedMachine(), raft=RaftSettings(log_cache_bytes_max=0))
    member.write(b"SET", b"a", b"1")
    at = member.replica.applied
    request(member)
    while member.jobs[0].what != "finish":
        member.do_job()
        member.advance(10)
        assert member.replica.node.log.snapshot_index == 0
    member.do_job()
    member.advance(10)
    assert member.replica.node.log.snapshot_index == at


def test_a_snapshot_waits_while_the_disk_is_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(taker, "UNWRITTEN_BYTES_MAX", 1)
    member = member_with()
    member.write(b"SET", b"a", b"1")
    request(member)
    member.advance(100)
    assert [job.what for job in member.jobs] == ["create", "write"], "no second slice before the first is on disk"
    member.do_job()
    member.do_job()
    assert [job.what for job in member.jobs] == ["write"]
    member.do_jobs()
    assert len(member.snapshots.list()) == 1


def test_a_snapshot_is_due_after_a_number_of_entries_or_bytes() -> None:
    member = member_with(log_entries_max=5)
    while not member.jobs:
        write(member)
    assert member.replica.applied == 5
    member = member_with(log_bytes_max=1000)
    write(member)
    assert not member.jobs
    write(member, b"1" * 1000)
    assert member.jobs


@pytest.mark.parametrize("failing", ["create", "write", "finish"])
def test_a_failed_snapshot_is_tried_again_after_a_while(failing: str) -> None:
    """The next attempt does not wait for another `log_entries_max` entries, because the log grows until a snapshot
    succeeds."""
    member = member_with(log_entries_max=5)
    while not member.jobs:
        write(member)
    while member.jobs[0].what != failing:
        member.do_job()
    member.snapshots.fails_next = NO_SPACE
    member.do_job()
    assert member.reported == [("snapshot", NO_SPACE)]
    assert member.do_jobs()[-1] == "abandon"
    assert member.snapshots.list() == []
    assert member.replica.snapshots.taker.last_failed
    member.advance(RETRY_MS - 100)
    assert not member.jobs
    member.advance(100 + IDLE_INTERVAL_MS)
    member.do_jobs()
    assert len(member.snapshots.list()) == 1
    assert not member.replica.snapshots.taker.last_failed


def test_a_caller_can_ask_for_the_outcome_of_its_snapshot() -> None:
    member = member_with()
    member.write(b"SET", b"a", b"1")
    snapshots = member.replica.snapshots
    first = request(member)
    assert snapshots.outcome_of(first) is None
    second = request(member)  # the first snapshot is still in progress, and its state may be older than this request
    while snapshots.outcome_of(first) is None:
        member.do_job()
    assert snapshots.outcome_of(first) == member.replica.applied
    assert snapshots.outcome_of(second) is None
    member.do_jobs()
    assert snapshots.outcome_of(second) == member.replica.applied
    third = request(member)  # the newest snapshot already has the present state
    assert snapshots.outcome_of(third) == member.replica.applied
    assert not member.jobs
    member.write(b"SET", b"a", b"2")
    failed = request(member)
    member.snapshots.fails_next = NO_SPACE
    member.do_jobs()
    assert "no space left" in str(snapshots.outcome_of(failed))


def test_a_machine_without_snapshots_is_reported_once() -> None:
    member = member_with(WithoutSnapshots(), log_entries_max=3)
    for _ in range(10):
        write(member)
    assert len(member.reported) == 1
    number = request(member)
    assert "takes no snapshots" in str(member.replica.snapshots.outcome_of(number))
    assert not member.jobs


def test_only_the_newest_snapshots_are_kept() -> None:
    member = member_with(keep=2)
    for _ in range(4):
        member.write(b"SET", b"a", b"1")
        request(member)
        member.do_jobs()
    assert len(member.snapshots.list()) == 2


def test_replace_all_takes_a_new_snapshot_and_removes_the_old_ones() -> None:
    member = member_with(keep=2)

    def another() -> None:
        member.write(b"SET", b"a", b"1")
        request(member)
        member.do_jobs()

    another()
    another()
    member.replica.snapshots.replace_all()
    member.advance(100)
    member.do_jobs()
    assert [info.meta.index for info in member.snapshots.list()] == [member.replica.applied]
    another()
    assert len(member.snapshots.list()) == 2, "later snapshots are kept as before"


def test_old_snapshots_left_by_a_killed_process_are_removed_at_the_next_start() -> None:
    store = MemorySnapshotStore()
    for index in (1, 2, 3, 4):
        store.create(SnapshotMeta(index, 1, 0, b"", "redis", 1, "")).finish()
    replica = Alone(RedisMachine(), snapshots=SnapshotSettings(keep=2)).replica
    snapshots = Snapshots(replica.replica_context, store, replica.health, "")
    [job] = snapshots.take_jobs()
    job.execute()
    assert [info.meta.index for info in store.list()] == [4, 3]


def chunks_for_2(member: Alone) -> list:
    member.replica.replica_context.links.on_up(2)
    member.replica.node.wanting_snapshot = [2]
    return member.replica.snapshots.chunks()


def test_a_damaged_snapshot_that_somebody_needs_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    """Once, the leader stopped."""
    member = member_with()
    write(member)
    request(member)
    member.do_jobs()
    snapshots, store = member.replica.snapshots, member.snapshots
    [damaged] = store.list()
    open_ = store.open

    def open_sound(info: SnapshotInfo) -> SnapshotReader:
        if info is damaged:
            raise StorageCorrupt("checksum of the header is wrong")
        return open_(info)

    monkeypatch.setattr(store, "open", open_sound)
    write(member)
    with pytest.raises(OSError, match="checksum of the header is wrong"):
        snapshots.open(damaged)  # for a backup
    member.reported.clear()
    assert chunks_for_2(member) == []
    assert [what for what, _ in member.reported] == ["reading a snapshot"]
    member.advance(IDLE_INTERVAL_MS)
    member.do_jobs()
    [sound] = store.list()
    [(_, offer)] = chunks_for_2(member)
    assert offer.index == sound.meta.index > damaged.meta.index


# ---- sending snapshots

CHUNK = 10


def store_with(index: int = 7, term: int = 2, size: int = 105) -> tuple[MemorySnapshotStore, SnapshotInfo]:
    store = MemorySnapshotStore()
    writer = store.create(SnapshotMeta(index, term, 0, b"", "redis", 1, ""))
    overhead = len(b"".join(read_all(store, writer.finish())))
    writer = store.create(SnapshotMeta(index, term, 0, b"", "redis", 1, ""))
    writer.write(1, bytes(range(size - overhead - 5)))
    return store, writer.finish()


def store_newer(store: MemorySnapshotStore) -> None:
    store.create(SnapshotMeta(8, 2, 0, b"", "redis", 1, "")).finish()


def read_all(store: MemorySnapshotStore, info: SnapshotInfo) -> list[bytes]:
    reader = store.open(info)
    return [reader.read(at, CHUNK) for at in range(0, info.size_bytes, CHUNK)]


class Sender:
    def __init__(self, store: MemorySnapshotStore, bytes_per_s_max: int = 0) -> None:
        self.now_ms = 1000
        self.sender = SnapshotSender(store, bytes_per_s_max, CHUNK)

    def send(self, *wanting: int) -> list[tuple[int, int]]:
        """Return (offset, number of bytes) of each chunk that is sent to member 2 now."""
        chunks = self.sender.send(3, wanting or (2,), self.now_ms)
        return [(chunk.offset, len(chunk.data)) for peer, chunk in chunks if peer == 2]

    def reply(self, offset: int, index: int = 7) -> bool:
        return self.sender.on_reply(2, SnapshotReply(3, index, offset, False), self.now_ms)


def test_a_snapshot_is_offered_first_and_continues_at_the_offset_of_the_receiver() -> None:
    store, info = store_with()
    sender = Sender(store)
    assert sender.send() == [(0, 0)]
    assert sender.send() == [], "the sender waits for the answer to its offer"
    sender.reply(70)
    assert sender.send() == [(at, min(CHUNK, info.size_bytes - at)) for at in range(70, info.size_bytes, CHUNK)]


def test_the_number_of_unacknowledged_chunks_is_limited() -> None:
    sender = Sender(store_with()[0])
    sender.send()
    sender.reply(0)
    assert [offset for offset, _ in sender.send()] == [at * CHUNK for at in range(WINDOW_CHUNKS)]
    assert sender.send() == []
    sender.reply(10)
    assert sender.send() == [(WINDOW_CHUNKS * CHUNK, CHUNK)]
    assert sender.sender.peers == {2: (10, store_with()[1].size_bytes)}


def test_after_a_silence_the_snapshot_is_offered_again() -> None:
    sender = Sender(store_with()[0])
    sender.send()
    sender.reply(0)
    sender.send()
    sender.now_ms += SILENCE_MS_MAX + 1
    assert sender.send() == [(0, 0)]
    sender.reply(30)
    assert sender.send()[0] == (30, CHUNK)


def test_a_receiver_can_begin_again() -> None:
    sender = Sender(store_with()[0])
    sender.send()
    sender.reply(50)
    sender.send()
    sender.reply(0)
    assert sender.send()[0] == (0, CHUNK)


def test_a_snapshot_that_a_member_has_refused_is_taken_anew() -> None:
    """It was damaged on the leader's disk. Once, the leader sent it again and again."""
    member = member_with()
    write(member)
    request(member)
    member.do_jobs()
    snapshots = member.replica.snapshots

    def tell(reply: SnapshotReply) -> None:
        member.replica.node.snapshot_inputs.append((2, reply))
        snapshots.take_inputs()

    [(_, offer)] = chunks_for_2(member)
    for offset in (0, offer.size_bytes):
        assert not snapshots.taker.wanted
        tell(SnapshotReply(1, offer.index, offset, False))
    tell(SnapshotReply(1, offer.index, 0, True))
    assert not current(snapshots.taker.wanted), "it was installed, and is not needed any more"
    tell(SnapshotReply(1, offer.index, offer.size_bytes, False))
    tell(SnapshotReply(1, offer.index, 0, False))
    assert current(snapshots.taker.wanted)
    assert snapshots.taker.replaces_all


def test_a_new_link_begins_with_an_offer_and_a_lost_link_frees_the_log() -> None:
    sender = Sender(store_with()[0])
    sender.send()
    sender.reply(0)
    sender.send()
    sender.sender.on_link_up(2)
    assert sender.send() == [(0, 0)]
    assert sender.sender.log_needed_from == 8
    sender.sender.on_link_down(2)
    assert sender.sender.log_needed_from is None


@pytest.mark.parametrize("offsets", [(10,), (0, 10, 20)], ids=["it hangs", "it is too small"])
def test_a_receiver_with_a_bad_disk_does_not_keep_the_log_for_ever(offsets: tuple[int, ...]) -> None:
    """It still answers, but never has more bytes than before. Once, the log of the leader grew until its disk was
    full."""
    store, _ = store_with()
    sender = Sender(store)
    for number in range(2 * PATIENCE_MS // SILENCE_MS_MAX):
        sender.send()
        sender.reply(offsets[number % len(offsets)])
        sender.now_ms += SILENCE_MS_MAX
        store_newer(store)
    assert sender.sender.log_needed_from == 9


def test_the_log_keeps_entries_only_for_members_that_come_nearer() -> None:
    sender = Sender(store_with()[0])
    sender.send()
    sender.sender.send(3, [], sender.now_ms)  # the snapshot is installed
    member = Progress(8, 0)
    for match, memory_first, waited_ms, needed in (
        (7, 100, 0, 8),
        (50, 120, PATIENCE_MS, 51),
        (90, 150, PATIENCE_MS, 91),
        (120, 190, PATIENCE_MS, 121),
        (150, 220, 1, None),
    ):
        sender.now_ms += waited_ms
        member.match = match
        sender.sender.follow({2: member}, memory_first, sender.now_ms)
        assert sender.sender.log_needed_from == needed


def test_a_peer_that_needs_no_snapshot_any_more_is_sent_none() -> None:
    sender = Sender(store_with()[0])
    sender.send()
    sender.send(3)
    assert sender.sender.peers.keys() == {3}
    sender.sender.close()
    assert not sender.sender.peers


def test_all_transfers_share_one_rate_limit() -> None:
    sender = Sender(store_with()[0], bytes_per_s_max=100)
    sender.send(2, 3)
    for peer in (2, 3):
        sender.sender.on_reply(peer, SnapshotReply(3, 7, 0, False), sender.now_ms)
    sent = 0
    for _ in range(10):
        sent += sum(len(chunk.data) for _, chunk in sender.sender.send(3, (2, 3), sender.now_ms))
        for peer, (acknowledged, _) in sender.sender.peers.items():
            transfer = sender.sender.transfers[peer]
            sender.sender.on_reply(peer, SnapshotReply(3, 7, transfer.sent or acknowledged, False), sender.now_ms)
        sender.now_ms += 100
    assert 90 <= sent <= 120


def test_an_answer_about_another_snapshot_is_ignored() -> None:
    sender = Sender(store_with()[0])
    sender.send()
    sender.reply(50, index=6)
    assert sender.send() == []


def test_there_is_nothing_to_send_without_a_snapshot() -> None:
    assert Sender(MemorySnapshotStore()).send() == []


# ---- receiving snapshots


class Receiver:
    def __init__(self) -> None:
        self.store = MemorySnapshotStore()
        self.received: list[SnapshotInfo] = []
        self.told: list[tuple[int, int]] = []
        self.reported: list[Exception] = []
        self.now_ms = 1000
        self.receiver = SnapshotReceiver(
            self.store,
            self.received.append,
            lambda index, offset: self.told.append((index, offset)),
            lambda _what, error: self.reported.append(error),
        )

    def chunk(self, info: SnapshotInfo, offset: int, data: bytes, leaders_term: int = 3) -> None:
        meta = info.meta
        chunk = SnapshotChunk(leaders_term, meta.index, meta.term, info.size_bytes, offset, data)
        self.receiver.on_chunk(chunk, self.now_ms)

    def do_jobs(self, failing: str = "", error: OSError | StorageCorrupt | None = None) -> None:
        """Execute all jobs. The first job of the kind `failing` fails with `error`."""
        while self.receiver.jobs:
            job = self.receiver.jobs.pop(0)
            if job.what == failing:
                self.store.fails_next, error = error, None
            try:
                result = job.run()
            except (OSError, StorageCorrupt) as raised:
                job.failed(raised)
            else:
                job.then(result)

    def take(self, store: MemorySnapshotStore, info: SnapshotInfo, leaders_term: int = 3) -> None:
        self.chunk(info, 0, b"", leaders_term)
        for at, data in enumerate(read_all(store, info)):
            self.chunk(info, at * CHUNK, data, leaders_term)


def test_written_chunks_are_acknowledged_and_the_complete_snapshot_is_kept() -> None:
    store, info = store_with()
    receiver = Receiver()
    receiver.take(store, info)
    assert receiver.told == [(7, 0)], "nothing is on disk yet, so nothing is acknowledged"
    assert receiver.receiver.progress == (0, info.size_bytes)
    receiver.do_jobs()
    assert receiver.told[-1] == (7, info.size_bytes)
    assert receiver.received == [info] == receiver.store.list()
    assert receiver.receiver.progress is None


def test_repeated_chunks_and_chunks_after_a_gap_are_ignored() -> None:
    store, info = store_with()
    receiver = Receiver()
    first, second, *_ = read_all(store, info)
    receiver.chunk(info, 0, first)
    receiver.chunk(info, 0, first)
    receiver.chunk(info, 20, second)
    receiver.chunk(info, 10, second)
    receiver.do_jobs()
    assert receiver.told == [(7, 10), (7, 20)]


def test_a_newer_snapshot_replaces_an_older_one_but_not_the_other_way_round() -> None:
    store, info = store_with()
    newer_store, newer = store_with(index=9)
    receiver = Receiver()
    receiver.chunk(info, 0, read_all(store, info)[0])
    receiver.take(newer_store, newer)
    receiver.chunk(info, 10, read_all(store, info)[1])
    receiver.do_jobs()
    assert receiver.received == [newer]


def test_a_new_leader_may_send_an_older_snapshot() -> None:
    """The first snapshot can never be completed, because the leader that has sent it is gone."""
    store, info = store_with(index=9)
    older_store, older = store_with(index=7)
    receiver = Receiver()
    receiver.chunk(info, 0, read_all(store, info)[0], leaders_term=3)
    receiver.take(older_store, older, leaders_term=4)
    receiver.do_jobs()
    assert receiver.received == [older]


def test_another_leader_continues_the_same_snapshot() -> None:
    store, info = store_with()
    receiver = Receiver()
    chunks = read_all(store, info)
    receiver.chunk(info, 0, chunks[0], leaders_term=3)
    receiver.do_jobs()
    receiver.chunk(info, 0, b"", leaders_term=4)
    assert receiver.told[-1] == (7, 10)


def test_a_damaged_snapshot_is_requested_again() -> None:
    store, info = store_with()
    receiver = Receiver()
    damage = StorageCorrupt("the snapshot is damaged")
    receiver.take(store, info)
    receiver.do_jobs("verify", damage)
    assert receiver.reported == [damage]
    assert receiver.told[-1] == (7, 0)
    assert receiver.received == []
    receiver.take(store, info)
    receiver.do_jobs()
    assert receiver.received == [info]


@pytest.mark.parametrize("failing", ["receive", "write", "verify"])
def test_after_a_disk_error_the_sender_begins_again_after_a_while(failing: str) -> None:
    """Once, the receiver asked for the snapshot again at once. While its disk was full, it was sent all the time."""
    store, info = store_with()
    receiver = Receiver()
    receiver.take(store, info)
    receiver.do_jobs(failing, NO_SPACE)
    assert receiver.reported == [NO_SPACE]
    told = receiver.told.copy()
    receiver.now_ms += receiving.RETRY_MS - 1
    receiver.take(store, info)
    assert (receiver.told, receiver.receiver.jobs) == (told, [])
    receiver.now_ms += 1
    receiver.take(store, info)
    receiver.do_jobs()
    assert receiver.told[len(told)] == (7, 0)
    assert receiver.received == [info]


def test_a_snapshot_is_sound_although_the_disk_of_its_receiver_has_failed_at_the_end() -> None:
    sender = Sender(store_with()[0])
    size_bytes = store_with()[1].size_bytes
    sender.send()
    sender.reply(size_bytes)
    sender.now_ms += SILENCE_MS_MAX + 1
    assert sender.send() == [(0, 0)]
    assert not sender.reply(0)
    assert sender.send()[0] == (0, CHUNK)


# ---- using a received snapshot


def received_by(member: Alone, index: int) -> SnapshotInfo:
    """Install a snapshot as if a leader had sent it."""
    [source] = member.snapshots.list()[:1]
    writer = member.snapshots.create(SnapshotMeta(index, 1, 0, source.meta.membership, "redis", 1, ""))
    for kind, data in member.snapshots.open(source).slices():
        writer.write(kind, data)
    info = writer.finish()
    job = Job("verify", lambda: info, member.replica.snapshots.receiver._on_finished, lambda _error: None)
    member.replica.snapshots.on_job_done(job, info)
    member.run()
    return info


def test_a_snapshot_that_arrives_too_late_changes_nothing() -> None:
    """The member has received these entries through the log, and is taking a newer snapshot itself."""
    member = member_with()
    member.write(b"SET", b"a", b"1")
    request(member)
    member.do_jobs()
    for _ in range(3):
        member.write(b"SET", b"a", b"2")
    number = request(member)
    received_by(member, member.replica.applied - 1)
    member.do_jobs()
    assert member.replica.snapshots.outcome_of(number) == member.replica.applied
    assert member.replica.snapshots.newest == member.snapshots.list()[0]
    assert member.snapshots.list()[0].meta.index == member.replica.applied


def test_old_received_snapshots_are_removed() -> None:
    member = Alone(SlicedMachine(), leads=False, snapshots=SnapshotSettings(keep=1))
    donor = member_with()
    donor.write(b"SET", b"a", b"1")
    request(donor)
    donor.do_jobs()
    member.snapshots.files.update(donor.snapshots.files)
    member.take_events()
    for index in (10, 20, 30):
        received_by(member, index)
        member.do_jobs()
        assert member.replica.applied == index
        assert KeysChanged([(None, 0)]) in member.take_events(), (
            "clients must drop their caches, because any key may have changed"
        )
    assert [info.meta.index for info in member.snapshots.list()] == [30]


def prune_before_the_results_arrive(member: Alone) -> None:
    """The job thread finishes a snapshot, and prunes beside a later one that was received in vain."""
    snapshots = member.replica.snapshots
    member.snapshots.create(SnapshotMeta(99, 1, 0, b"", "redis", 1, "")).finish()
    snapshots.taker.prune()
    for each in [(job, *job.execute()) for job in (*member.jobs, *snapshots.jobs)]:
        snapshots.on_job_done(*each)


def test_a_snapshot_that_has_just_arrived_is_not_pruned() -> None:
    member, donor = Alone(SlicedMachine(), leads=False, snapshots=SnapshotSettings(keep=1)), member_with()
    donor.write(b"SET", b"a", b"1")
    request(donor)
    donor.do_jobs()
    [(info, data)] = donor.snapshots.files.items()
    chunk = SnapshotChunk(1, info.meta.index, info.meta.term, info.size_bytes, 0, data)
    member.replica.snapshots.receiver.on_chunk(chunk, member.now_ms)
    prune_before_the_results_arrive(member)
    assert member.replica.applied == info.meta.index


def test_a_snapshot_that_has_just_been_taken_is_not_pruned() -> None:
    member = member_with(keep=1)
    request(member)
    prune_before_the_results_arrive(member)
    assert member.replica.snapshots.newest in member.snapshots.list()


def test_the_old_state_is_freed_before_a_snapshot_is_loaded() -> None:
    member = Alone(RedisMachine())
    slices = list(member.replica.machine.snapshot())
    for first in range(0, 2 * LARGE_MEMBERS, 1024):
        member.write(b"MSET", *(b"%d" % (number // 2) for number in range(2 * first, 2 * (first + 1024))))
    old, seen = member.replica.machine.keyspace.databases[0], []

    def loading() -> Iterator[bytes]:
        yield from slices
        seen.append((len(old.values), members_waiting()))

    member.replica.machine.restore(loading())
    assert seen == [(0, 0)]
