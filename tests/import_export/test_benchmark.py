"""The benchmarks of raftkv-server's start, stop and saves run, and notice an export with other data."""

import pytest

from benchmarks import replacing_redis, saves
from benchmarks.processes import PeerFailed
from tests.import_export.files import rdb, store

pytestmark = [pytest.mark.long, pytest.mark.deep, pytest.mark.processes]


def test_both_servers_are_measured():
    samples = replacing_redis.measure_dataset(replacing_redis.STRINGS, keys=5000, rounds=1)
    assert [each.row for each in samples] == ["redis-server", "raftkv-server"]


def test_an_export_with_other_data_is_no_result(tmp_path):
    with pytest.raises(PeerFailed, match="lacks the original data"):
        replacing_redis.start_and_stop(replacing_redis.OURS, store(tmp_path, rdb(10)), digest=b"1" * 40)


def test_the_memory_of_a_save_includes_its_child_process():
    _, ours = saves.measure(keys=5000, rounds=1)
    assert ours.row == "raftkv-server"
    assert ours.values["memory_mb"] > 10
