"""A member whose archive is on a disk that hangs or is full."""

import errno
import itertools
import threading

import pytest

import raftkv
from raftkv.datadir.skipped_entries import SkippedEntries, SkippedEntry
from raftkv.errors import StorageCorrupt
from raftkv.replica.parts import backups as part
from raftkv.replica.snapshots import log_length
from raftkv.runtime import backups, clock
from raftkv.storage.archive import Archive
from raftkv.storage.files import Files
from tests.support.archives import values_at
from tests.support.keys import new_key
from tests.support.waiting import let_run_until

pytestmark = pytest.mark.slow


class Disk(Files):
    def __init__(self):
        self.is_full, self.created = False, []
        self.answers = threading.Event()
        self.answers.set()

    def create(self, path):
        if "/archive/" in path:
            self.created.append(path)
        return super().create(path)

    def pwritev(self, fd, buffers, offset):
        self.answers.wait()
        if self.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        super().pwritev(fd, buffers, offset)


@pytest.fixture
def disk(monkeypatch):
    made = Disk()
    monkeypatch.setattr(backups, "Files", lambda: made)
    for name, value in (("SLOW_S", 0.5), ("RETRY_S", 0.05), ("LOOK_S", 0.02)):
        monkeypatch.setattr(backups, name, value)
    monkeypatch.setattr(part, "INTERVAL_MS", 0)
    yield made
    made.answers.set()


def member(tmp_path, **more):
    settings = {
        "backup.directory": str(tmp_path / "archive"),
        "backup.log_every": "10ms",
        "storage.fsync": "off",
        "storage.segment_bytes": 65536,
        "storage.log_cache_bytes_max": 0,
        "snapshot.log_bytes_max": 1024,
    }
    return raftkv.open_server("redis", data=str(tmp_path / "data"), settings=settings | more)


async def until(server, what, is_reached):
    await let_run_until(what, lambda: is_reached(server._supervisor.member.replica.status()))


async def archived(server):
    await until(server, "the archive has all", lambda status: status.backups.index >= status.commit > 1)


def value_at(tmp_path, moment=""):
    return values_at(tmp_path / "archive", moment)[b"n"]


async def test_a_disk_that_hangs_stops_neither_clients_nor_the_end_of_the_member(tmp_path, disk):
    async with member(tmp_path) as server:
        await archived(server)
        disk.answers.clear()
        await server.write("INCR", "n")
        await until(server, "the member says so", lambda status: "is slow, or hangs" in status.backups.problem)
        assert await server.write("INCR", "n") == 2


@pytest.mark.long
async def test_a_store_that_is_always_slow_does_not_make_its_writer_give_up_again(tmp_path, disk, monkeypatch):
    listing = threading.Semaphore(0)
    monkeypatch.setattr(backups, "PATIENCE_FACTOR", 1000)
    monkeypatch.setattr(
        disk, "list", lambda path: ("/archive/" not in path or listing.acquire()) and Files().list(path)
    )
    offers, tell = [], backups.BackupWriter._tell
    monkeypatch.setattr(backups.BackupWriter, "_tell", lambda *both: (offers.append(both[1]), tell(*both)))
    try:
        async with member(tmp_path) as server:
            await let_run_until("it gives up its turn", lambda: offers and not offers[-1].is_able)
            listing.release(2)
            await let_run_until("there is a backup", lambda: any(offer.index for offer in offers))
            offers.clear()
            await until(server, "it is slow again", lambda status: offers and "is slow" in offers[-1].problem)
            assert all(offer.is_able for offer in offers)
            listing.release(1000)
            await server.write("INCR", "n")
            await archived(server)
    finally:
        listing.release(1000)


@pytest.mark.long
async def test_newer_snapshots_do_not_remove_the_one_that_waits_to_be_copied(tmp_path, disk, monkeypatch, caplog):
    copy_snapshot = backups.BackupWriter._copy_snapshot

    async def copy_late(self, archive, info, made_ms):
        snapshots = self._member.replica.snapshots
        wanted = snapshots.taken + 3
        await let_run_until("there are newer ones", lambda: snapshots.taken >= wanted)
        await copy_snapshot(self, archive, info, made_ms)

    monkeypatch.setattr(backups.BackupWriter, "_copy_snapshot", copy_late)
    async with member(tmp_path, **{"snapshot.keep": 1}) as server:
        while not server._supervisor.member.replica.backups.plan.index:
            await server.write("INCR", "n")
            assert "archive_failed" not in caplog.text


@pytest.mark.long
async def test_entries_do_not_wait_for_a_slow_backup(tmp_path, disk, monkeypatch):
    copying, add_backup = threading.Event(), Archive.add_backup
    try:
        async with member(tmp_path, **{"backup.every": "1ms"}) as server:
            await archived(server)
            monkeypatch.setattr(Archive, "add_backup", lambda *all_: copying.wait() and add_backup(*all_))
            for _ in range(3):
                await server.write("INCR", "n")
                await archived(server)
            assert value_at(tmp_path) == b"3"
    finally:
        copying.set()


@pytest.mark.long
@pytest.mark.internal_errors("ZeroDivisionError")
async def test_an_unexpected_exception_of_the_archive_does_not_stop_the_member(tmp_path, disk, monkeypatch):
    async with member(tmp_path) as server:
        await archived(server)
        incarnation = server._supervisor.member
        with monkeypatch.context() as patch:
            patch.setattr(Archive, "add_log", lambda *_: 1 / 0)
            await server.write("INCR", "n")
            await until(server, "the member says so", lambda status: "ZeroDivisionError" in status.backups.problem)
        await archived(server)
        assert server._supervisor.member is incarnation


@pytest.mark.long
async def test_failed_backups_back_off_while_the_entries_go_on(tmp_path, disk, monkeypatch):
    attempts_ms = []

    def refuse(*_):
        attempts_ms.append(clock.now_ms())
        raise OSError(errno.EIO, "part refused")

    async with member(tmp_path, **{"backup.every": "1ms"}) as server:
        await archived(server)
        with monkeypatch.context() as patch:
            patch.setattr(Archive, "add_backup", refuse)
            await server.write("INCR", "n")
            await let_run_until("five backups have failed", lambda: len(attempts_ms) >= 5)
            await server.write("INCR", "n")
            await archived(server)
            assert server._supervisor.member.replica.status().backups.problem
        await until(server, "a backup succeeds", lambda status: not status.backups.problem)
    for number, (earlier, later) in enumerate(itertools.pairwise(attempts_ms)):
        assert later - earlier >= 50 * 2**number


@pytest.mark.long
async def test_a_busy_member_replaces_a_backup_that_somebody_has_removed(tmp_path, disk):
    async with member(tmp_path) as server:
        await archived(server)
        disk.answers.clear()
        await server.write("INCR", "n")
        await let_run_until("a file is being written", lambda: any(tmp_path.glob("archive/*/*.tmp")))
        next(tmp_path.glob("archive/*/*.backup")).unlink()
        disk.created.clear()
        await server.write("INCR", "n")  # so there is more to write
        disk.answers.set()
        await archived(server)
    assert disk.created[0].endswith(".backup.tmp")
    assert value_at(tmp_path) == b"2"


@pytest.mark.long
async def test_an_entry_that_is_skipped_after_it_was_archived_is_not_restored(tmp_path, disk):
    async with member(tmp_path, **{"snapshot.log_bytes_max": 1 << 20}) as server:
        await archived(server)
        await server.write("INCR", "n")
        await server.write("INCRBY", "n", 100)
        status = server._supervisor.member.replica.status()
        await archived(server)
    SkippedEntries(Files(), str(tmp_path / "data")).add(SkippedEntry(status.commit, status.term))
    async with member(tmp_path) as server:
        assert await server.write("INCR", "n") == 2
        await let_run_until("there is a second backup", lambda: len([*tmp_path.glob("archive/*/*.backup")]) == 2)
        await archived(server)
    assert value_at(tmp_path) == b"2"


@pytest.mark.long
@pytest.mark.parametrize("is_too_long", [False, True])
async def test_a_full_disk_leaves_a_gap_only_if_it_lasts_too_long(tmp_path, disk, monkeypatch, is_too_long):
    if is_too_long:
        monkeypatch.setattr(log_length, "ARCHIVE_BYTES_MIN", 0)
    async with member(tmp_path) as server:
        await server.write("INCR", "n")
        await archived(server)
        disk.is_full = True
        await server.write("INCR", "n")
        second = server._supervisor.member.replica.applied
        await until(server, "the member says so", lambda status: "No space left" in status.backups.problem)
        for _ in range(48):
            await server.write("INCR", "n")
        await until(server, "there is a snapshot", lambda status: status.snapshot > second + 20)
        await until(server, "entries go, or stay", lambda status: (status.first > second) == is_too_long)
        disk.is_full = False
        await archived(server)
    assert not list(tmp_path.glob("archive/*/*.tmp"))
    assert value_at(tmp_path) == b"50"
    if is_too_long:
        with pytest.raises(StorageCorrupt, match=f"lacks the entries {second} to .* goes on at"):
            value_at(tmp_path, str(second))
    else:
        assert value_at(tmp_path, str(second)) == b"2"


@pytest.mark.long
async def test_an_encrypted_archive_gets_plaintext_only_on_request(tmp_path, disk):
    async with member(tmp_path, **{"backup.encrypt_to": new_key(tmp_path / "key")}) as server:
        await archived(server)
    async with member(tmp_path) as server:
        await until(
            server, "it tries", lambda status: status.backups.problem or status.backups.index >= status.commit > 1
        )
        assert not list(tmp_path.glob("archive/*/*.log"))
        await until(server, "it says why", lambda status: "has no backup.encrypt_to" in status.backups.problem)
    for encrypt_to in ("none", ""):
        async with member(tmp_path, **{"backup.encrypt_to": encrypt_to}) as server:
            await server.write("INCR", "n")
            await archived(server)
    assert list(tmp_path.glob("archive/*/*.log"))
