"""The files with change digests. Damage may lose records, but never changes one."""

import errno
from contextlib import closing

import pytest

from raftkv.storage import digest_log
from raftkv.storage.digest_log import DigestLog, DigestRecord
from raftkv.storage.files import Files

INDEXES = list(range(2, 40, 2))


@pytest.fixture(autouse=True)
def small_segments(monkeypatch):
    monkeypatch.setattr(digest_log, "SEGMENT_RECORDS", 3)


def record(index):
    return DigestRecord(index, 1, {"pay": index}, 0, 0, 0)


def append(directory, indexes, log_end=100):
    with closing(DigestLog(Files(), str(directory))) as log:
        log.recover(lambda index, _term: index <= log_end)
        for index in indexes:
            log.append(record(index))
    return log


def stored(directory):
    log = DigestLog(Files(), str(directory))
    found = {index: log.digests_of(index, 1) for index in range(100)}
    assert all(digests in (None, {"pay": index}) for index, digests in found.items())
    return [index for index, digests in found.items() if digests]


def test_records_survive_restarts(tmp_path):
    append(tmp_path, INDEXES[:4])
    log = append(tmp_path, INDEXES[4:])
    assert stored(tmp_path) == INDEXES
    assert [log.first_from(index - 1).index for index in reversed(INDEXES)] == INDEXES[::-1]
    assert log.digests_of(2, term=2) is None


def test_records_of_entries_that_the_log_has_lost_are_discarded(tmp_path):
    append(tmp_path, INDEXES)
    append(tmp_path, [9], log_end=8)
    assert stored(tmp_path) == [2, 4, 6, 8, 9]


def test_void_records_are_discarded_once(tmp_path):
    append(tmp_path, INDEXES).void_from(4)
    assert stored(tmp_path) == [2]
    append(tmp_path, [5])
    append(tmp_path, [7])
    assert stored(tmp_path) == [2, 5, 7]


@pytest.mark.parametrize("filling", [b"", b"\0" * 30, b"\xff" * 30])
def test_appends_go_on_after_a_torn_end(tmp_path, filling):
    append(tmp_path, [1, 2])
    [path] = tmp_path.iterdir()
    whole = path.read_bytes()
    for length in range(0, len(whole) - 3, 3):
        for each in tmp_path.iterdir():
            each.unlink()
        path.write_bytes(whole[:length] + filling)
        append(tmp_path, [3])
        assert stored(tmp_path) in ([3], [1, 3])


def test_a_failed_write_is_repeated(tmp_path):
    def full(*_):
        raise OSError(errno.ENOSPC, "full")

    files = Files()
    with closing(DigestLog(files, str(tmp_path))) as log:
        files.pwritev = full
        with pytest.raises(OSError, match="full"):
            log.append(record(1))
        del files.pwritev
        log.append(record(2))
    assert stored(tmp_path) == [1, 2]


@pytest.mark.parametrize(("snapshot", "first_kept"), [(10, 8), (100, 26)])
def test_pruning_keeps_the_log_and_the_newest_segments(tmp_path, snapshot, first_kept):
    log = append(tmp_path, INDEXES)
    for _ in INDEXES:
        log.prune(snapshot)
    assert stored(tmp_path) == list(range(first_kept, 40, 2))
