"""Exports need disk space only in `dir`, and a stop deletes no dump in vain."""

import os

import pytest

from raftkv.settings import MIB
from tests.cli.redis_server.data.small_disks import set_size
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]

KEPT = "set-aside/dump.rdb.raftkv-1"


@pytest.fixture
def small_tmp(tmp_path, monkeypatch):
    """The system's temporary directory, with 16 MiB. Python prefers TEMP to /tmp."""
    path = tmp_path.resolve() / "tmp"
    path.mkdir()
    set_size(path, 16 * MIB)
    monkeypatch.delenv("TMPDIR", raising=False)
    monkeypatch.setenv("TEMP", str(path))
    return path


def push(server, mib):
    for _ in range(mib):
        server("RPUSH", "list", *(os.urandom(MIB // 16) for _ in range(16)))


def save_automatically(server):
    """Return once the dump has all data, and no other save is due."""
    server("CONFIG", "SET", "save", "1 1")
    wait_until("it has saved", lambda: server.events("dump_saved"))
    server("CONFIG", "SET", "save", "900 1")


@pytest.mark.parametrize("env", [{}, {"TMPDIR": ""}])
def test_no_export_and_no_import_needs_the_systems_temporary_directory(volume, small_tmp, env):
    server = volume.server(env=env, has_small_disks=True).ready()
    push(server, 24)
    assert server("SAVE") == b"OK"
    (volume / "saved.rdb").hardlink_to(volume / "dump.rdb")
    server.fetch(volume / "fetched.rdb")
    assert server.stop().events("redis_file_written")
    assert volume.names() == ["dump.rdb", "fetched.rdb", "member", "saved.rdb"]
    for name in ("saved.rdb", "fetched.rdb", "dump.rdb"):
        redis = volume.redis("--dbfilename", name).ready()
        assert redis("LLEN", "list") == 24 * 16
        redis.kill()
    (volume / "member").rename(volume / "member.old")
    set_size(small_tmp, 0)
    assert volume.server(env=env, has_small_disks=True).ready()("LLEN", "list") == 24 * 16


def test_a_given_tmpdir_is_used_and_named_and_costs_no_dump(volume, small_tmp):
    server = volume.server(env={"TMPDIR": str(small_tmp)}, has_small_disks=True).ready()
    push(server, 1)
    save_automatically(server)
    push(server, 23)
    [failure] = server.stop(code=3).events("redis_file_failed")
    assert str(small_tmp) in failure["reason"]
    assert list(volume.redis_files("set-aside")) == [KEPT]
    assert str(small_tmp) in volume.server(env={"TMPDIR": str(small_tmp)}, has_small_disks=True).ready().failed_save()


@pytest.mark.parametrize(
    ("saved_mib", "added_mib", "disk_mib", "left"),
    [
        pytest.param(12, 0, 18, KEPT, id="no room for the temporary file"),
        pytest.param(4, 8, 22, KEPT, id="room for the temporary file or the export"),
        pytest.param(4, 8, 26, "dump.rdb", id="room for both"),
        pytest.param(2, 4, 5, KEPT, id="no temporary file, and no room"),
        pytest.param(2, 4, 7, "dump.rdb", id="no temporary file, and room"),
    ],
)
@pytest.mark.usefixtures("small_tmp")
def test_a_stop_deletes_the_dump_only_if_the_export_then_fits(volume, saved_mib, added_mib, disk_mib, left):
    server = volume.server(has_small_disks=True).ready()
    push(server, saved_mib)
    save_automatically(server)
    push(server, added_mib)
    set_size(volume.path, disk_mib * MIB)
    server.stop(code=3 if left == KEPT else 0)
    assert list(volume.redis_files("set-aside")) == [left]
    assert volume.has_guard == (left == KEPT)
    assert bool(server.events("redis_file_failed")) == (left == KEPT)


def test_a_dump_with_a_second_link_frees_nothing(volume, tmp_path):
    server = volume.server(has_small_disks=True).ready()
    push(server, 2)
    save_automatically(server)
    (tmp_path / "backup.rdb").hardlink_to(volume / "dump.rdb")
    set_size(volume.path, 3 * MIB)
    assert server.stop(code=3).events("redis_file_failed")
    assert list(volume.redis_files("set-aside")) == [KEPT]


def test_a_stop_without_room_for_its_snapshot_keeps_the_dump(volume, lacks):
    fault = {"kind": "full", "at": 1, "only": "open .*snap", "after": str(lacks), "lacks": str(lacks)}
    server = volume.server(**fault).ready()
    push(server, 1)
    save_automatically(server)
    push(server, 1)
    lacks.write_text("disk")
    assert "no snapshot" in server.stop(code=3).events("redis_file_failed")[0]["reason"]
    assert list(volume.redis_files("set-aside")) == [KEPT]


def test_a_save_ends_before_its_files_take_the_reserve(volume, lacks, tmp_path):
    children = tmp_path / "children"
    server = volume.server(lacks=str(lacks), holds_children=str(children)).ready()
    server("BGSAVE")
    wait_until("the child runs", children.exists)
    lacks.write_text("disk")
    [failure] = wait_until("the save has failed", lambda: server.events("dump_not_saved"))
    assert f"{volume.path} has no room" in failure["reason"]
    assert volume.names() == ["member"]
