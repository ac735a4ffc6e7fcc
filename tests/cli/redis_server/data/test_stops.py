"""No stop deletes a dump that Redis would keep."""

import pytest

from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]

KEPT = "set-aside/dump.rdb.raftkv-1"


@pytest.mark.parametrize(
    ("appendonly", "first_points", "last_points", "left"),
    [
        ("yes", "", "", {"appendonly.aof", KEPT}),
        ("yes", "900 1", "", {"appendonly.aof", KEPT}),
        ("no", "900 1", "", {"dump.rdb", KEPT}),
        ("yes", "", "900 1", {"appendonly.aof"}),
        ("no", "900 1", "900 1", {"dump.rdb"}),
    ],
)
def test_only_save_points_let_the_export_replace_the_dump(volume, appendonly, first_points, last_points, left):
    server = volume.server("--appendonly", appendonly, "--save", first_points).ready()
    server("SET", "key", "precious")
    server("SAVE")
    server("FLUSHALL")
    server("CONFIG", "SET", "save", last_points)
    server.stop()
    files = volume.redis_files("set-aside")
    assert files.keys() == left
    assert b"precious" in files[KEPT] if KEPT in left else server.events("redis_file_deleted")


@pytest.mark.parametrize(
    ("is_automatic", "points", "kind", "left"),
    [
        (True, "900 1", "full", "dump.rdb"),
        (True, "", "full", KEPT),
        (False, "900 1", "full", KEPT),
        (True, "900 1", "kill", KEPT),
    ],
)
def test_only_an_automatic_dump_makes_room_for_the_export(volume, is_automatic, points, kind, left):
    server = volume.server("--save", "1 1", kind=kind, at=1, only="raftkv-export", after=str(volume / KEPT)).ready()
    server("SET", "key", 1)
    wait_until("it has saved", lambda: server.events("dump_saved"))
    server("CONFIG", "SET", "save", points)
    if not is_automatic:
        server("SAVE")
    server.terminate()
    assert list(volume.redis_files("set-aside")) == [left]
    assert volume.has_guard == (left == KEPT)


def test_a_restore_after_a_stop_on_a_full_disk_gets_the_choice(volume, lacks):
    server = volume.server(kind="full", at=1, only="mkdir|pwritev", after=str(lacks)).ready()
    server("SET", "key", "backup")
    server("SAVE")
    server("FLUSHALL")
    lacks.touch()
    assert server.stop(code=3).events("redis_file_failed")
    (volume / "dump.rdb.raftkv-last").rename(volume / "dump.rdb")
    refused = volume.server()
    assert "To keep the other data" in refused.refusal()
    refused.follow_remedy(1)
    assert volume.server().ready()("GET", "key") == b"backup"
