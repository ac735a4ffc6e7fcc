"""The ways in which people restore a backup of Redis. Each gives the backup's data, or a remedy that does."""

import os
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from tests.cli.redis_server.data.volume import Volume, dump_of
from tests.support.ports import free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]
deep = pytest.mark.deep


def automatic_id():
    [port] = free_ports(1)
    return ("--node-id", "auto", "--peer-port", port, "--cluster-join", f"127.0.0.1:{port}")


def follow_remedy_for_the_dump(refused):
    if "To keep the other data" in refused.output:
        refused.follow_remedy(1)
    else:
        assert "into an empty directory" in refused.refusal(code=3)
        assert " UTC, run this" in refused.output
        refused.follow_remedy(0)


@pytest.mark.parametrize(
    "fault", [{}, {"kind": "kill", "at": 2, "only": "rename .*raftkv-export"}], ids=["stop", "kill"]
)
def test_a_saved_dump_that_is_put_back_after_a_stop_gets_the_choice(volume, fault):
    server = volume.server(**fault).ready()
    server("SET", "key", "backup")
    server("SAVE")
    backup = (volume / "dump.rdb").read_bytes()
    server("FLUSHALL")
    assert bool(server.terminate()) == bool(fault)
    (volume / "dump.rdb").write_bytes(backup)
    refused = volume.server()
    assert "To keep the other data" in refused.refusal()
    refused.follow_remedy(1)
    assert volume.server().ready()("GET", "key") == b"backup"


@pytest.mark.parametrize(("remedy", "expected"), [(0, b"backup"), (1, b"newer")])
def test_a_dump_beside_the_append_only_file_of_a_stop_gets_the_choice(volume, remedy, expected):
    server = volume.server("--appendonly", "yes").ready()
    server("SET", "key", "newer")
    server.stop()
    shutil.rmtree(volume / "member")
    (volume / "dump.rdb").write_bytes(dump_of(key=b"backup"))
    refused = volume.server("--appendonly", "yes")
    assert "leaves only one file" in refused.refusal()
    assert volume.names() == ["appendonly.aof", "dump.rdb"]
    refused.follow_remedy(remedy)
    assert volume.server("--appendonly", "yes").ready()("GET", "key") == expected


@pytest.mark.parametrize("has_member", [False, True])
@pytest.mark.parametrize("leaves_file", [False, True])
def test_the_remedy_for_a_mounted_dump_is_to_unmount_it(volume, has_member, leaves_file):
    flags, dump = ("--appendonly", "yes"), volume / "dump.rdb"
    server = volume.server(*flags).ready()
    server("SAVE")
    server("SET", "key", "newer")
    server.kill()
    assert volume.server(*flags, mounted=str(dump)).ready().stop().events("redis_file_ignored")
    if not has_member:
        shutil.rmtree(volume / "member")
    refused = volume.server(*flags, mounted=str(dump))
    assert f"First unmount {dump}" in refused.refusal()
    dump.unlink()
    if leaves_file:
        dump.touch()
    refused.follow_remedy(0 if has_member else 1)
    assert volume.server(*flags).ready()("GET", "key") == b"newer"


def test_a_dump_that_was_set_aside_after_a_crash_is_found(volume):
    server = volume.server().ready()
    server("SET", "key", "backup")
    server("SAVE")
    server.kill()
    server = volume.server().ready()
    [event] = wait_until("it has logged", lambda: server.events("redis_file_set_aside"))
    assert event["level"] == "warning"
    server.kill()
    shutil.rmtree(volume / "member")
    assert os.path.dirname(event["kept_as"]) in volume.server().refusal()
    shutil.copy(event["kept_as"], volume / "dump.rdb")
    assert volume.server().ready()("GET", "key") == b"backup"


@pytest.mark.parametrize("appendonly", ["no", pytest.param("yes", marks=deep)])
@pytest.mark.parametrize("large_writes", [0, 1, pytest.param(40, marks=deep)])
@pytest.mark.parametrize("end", ["stop", "kill"])
@pytest.mark.parametrize("archived", ["running", pytest.param("stopped", marks=deep)])
def test_an_archive_that_is_unpacked_over_newer_data(volume, archived, end, large_writes, appendonly):
    """A large write begins a new segment, so the archive's last one stays as it is."""
    flags = ("--appendonly", appendonly)
    server = volume.server(*flags).ready()
    server("SET", "key", "backup")
    server("SAVE")
    if archived == "stopped":
        server.stop()
    archive = volume.archive()
    if archived == "stopped":
        server = volume.server(*flags).ready()
    for _ in range(large_writes):
        server("SET", "key", "x" * 1_500_000)
    server("SET", "key", "mistake")
    getattr(server, end)()
    volume.unpack(archive)
    before = volume.redis_files()
    server = volume.server(*flags)
    if not server.serves():
        assert volume.redis_files() == before
        follow_remedy_for_the_dump(server)
        server = volume.server(*flags).ready()
    assert server("GET", "key") == b"backup"


@pytest.mark.parametrize(
    ("remedy", "is_auto", "expected"), [(0, False, b"backup"), (1, False, b"newer"), (1, True, b"newer")]
)
def test_a_snapshot_ahead_of_the_log_is_refused_without_a_change(volume, remedy, is_auto, expected):
    archives, flags = [], automatic_id() if is_auto else ()
    for value in ("backup", "new", "newer"):
        server = volume.server().ready()
        server("SET", "key", value)
        server.stop()
        archives.append(volume.archive())
    volume.unpack(archives[0])
    before = sorted(volume.path.rglob("*"))
    refused = volume.server(*flags)
    assert "ahead of its log" in refused.refusal(code=3)
    assert sorted(volume.path.rglob("*")) == before
    refused.follow_remedy(remedy)
    assert volume.server(*flags).ready()("GET", "key") == expected


def test_without_fsync_a_snapshot_may_be_ahead_of_the_log(volume):
    server = volume.server("--storage-fsync", "off").ready()
    before_power_loss = volume.archive()
    server("SET", "key", 1)
    server("RAFT.SNAPSHOT", "NOW")
    server.kill()
    volume.unpack(before_power_loss)
    assert volume.server("--storage-fsync", "off").ready()("GET", "key") == b"1"


def test_a_member_that_cannot_open_its_data_leaves_the_dump(volume):
    volume.server().ready().stop()
    before = volume.redis_files()
    (volume / "member/IDENTITY").unlink()
    server = volume.server(*automatic_id())
    wait_until("it waits", lambda: server.events("waiting"))
    server.stop()
    assert "To restore" in volume.server().refusal(code=3)
    assert volume.redis_files() == before != {}


@deep
def test_each_copy_of_a_busy_volume_has_its_dump(volume, tmp_path):
    def write():
        while not done.is_set():
            server("SET", "load", os.urandom(200_000))

    server, done, copies = volume.server().ready(), threading.Event(), []
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            for number in range(10):
                server("SET", number, 1)
                server("SAVE")
                copies.append(Volume(tmp_path / str(number)))
                copies[-1].unpack(volume.archive())
        finally:
            done.set()
    writer.result()
    for number, copy in enumerate(copies):
        with closing(copy):
            expected = {b"%d" % each for each in range(number + 1)}
            assert expected <= copy.keys_of_redis()
            restored = copy.server()
            print(f"copy {number} starts: {restored.serves()}")
            if not restored.serves():
                follow_remedy_for_the_dump(restored)
                restored = copy.server().ready()
            assert expected <= set(restored("KEYS", "*"))
        shutil.rmtree(copy.path)
