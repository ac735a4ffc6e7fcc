"""SAVE, BGSAVE and the `save` points, as backup jobs use them. A real Redis loads each dump."""

import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

from raftkv.cli.redis_server.data.dumps import Dumps
from raftkv.cli.redis_server.data.persistence import Persistence
from raftkv.runtime.reporting.logs import library_log
from raftkv.settings import Settings
from raftkv.storage.files import Files
from tests.cli.redis_server.data.volume import LAST_GOOD, dump_of
from tests.integration.cluster import Client, ReplyError
from tests.support.forked import run_raftkv
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.processes
long = pytest.mark.long


def save_in_background(server, meanwhile=lambda: None):
    before = server("LASTSAVE")
    assert server("BGSAVE") == b"Background saving started"
    meanwhile()
    wait_until("LASTSAVE changes", lambda: server("LASTSAVE") != before)


@pytest.mark.redis
@pytest.mark.parametrize(
    "flags", [(), *(pytest.param(each, marks=long) for each in [("--appendonly", "yes"), ("--save", "")])]
)
def test_save_writes_the_dump(volume, flags):
    server = volume.server(*flags).ready()
    server("SET", "saved", 1)
    assert server("SAVE") == b"OK"
    server("SET", "later", 1)
    server("RAFT.SNAPSHOT", "NOW")
    assert volume.keys_of_redis() == {b"saved"}
    assert volume.names() == ["dump.rdb", "member"]
    fields = ("rdb_saves", "rdb_changes_since_last_save", "rdb_bgsave_in_progress", "rdb_last_bgsave_status")
    assert [server.info(field) for field in fields] == ["1", "1", "0", "ok"]
    assert server("LASTSAVE") == int(server.info("rdb_last_save_time"))


@long
def test_lastsave_changes_with_each_bgsave_of_an_idle_server(volume):
    server = volume.server().ready()
    server("SET", "saved", 1)
    for _ in range(3):
        save_in_background(server)
        assert volume.keys_of_redis() == {b"saved"}
        (volume / "dump.rdb").unlink()


@long
def test_a_bgsave_during_an_automatic_save_gets_the_next_one(volume, tmp_path):
    def release():
        with pytest.raises(ReplyError, match="already in progress"):
            server("BGSAVE")
        hold.unlink()

    (hold := tmp_path / "hold").touch()
    server = volume.server("--save", "1 1", holds_saves=str(hold)).ready()
    server("SET", "first", 1)
    wait_until("the automatic save has exported", lambda: server.events("held"))
    server("SET", "second", 1)
    save_in_background(server, release)
    assert volume.keys_of_redis() == {b"first", b"second"}


@long
def test_a_write_during_a_save_counts_for_the_next_one(volume, tmp_path):
    def write():
        wait_until("the save has exported", lambda: server.events("held"))
        server("SET", "later", 1)
        hold.unlink()

    (hold := tmp_path / "hold").touch()
    server = volume.server(holds_saves=str(hold)).ready()
    save_in_background(server, write)
    assert server.info("rdb_changes_since_last_save") == "1"


def test_a_dump_is_durable_before_it_replaces_the_old_one(tmp_path):
    persistence = Persistence(str(tmp_path), "dump.rdb", "aof", "log.aof", appendonly=False, saves=True)
    dumps = Dumps(persistence, Settings(), library_log(1))
    output = dumps.begin()
    with mock.patch.object(dumps, "_files", wraps=Files()) as files:
        dumps.publish(is_automatic=False)
    dumps.end()
    assert files.mock_calls == [
        mock.call.fdatasync(output),
        mock.call.rename(mock.ANY, dumps.path),
        mock.call.fsync_directory(str(tmp_path)),
    ]


@long
def test_a_requested_save_has_normal_priority_and_waits_for_no_automatic_one(volume, tmp_path):
    def priority_of_child(number):
        pid = wait_until("the child runs", lambda: pids.read_text().split()[number:])[0]
        server("PING")  # the turn that started the child has ended
        return os.getpriority(os.PRIO_PROCESS, int(pid))

    (pids := tmp_path / "pids").touch()
    server = volume.server("--save", "1 0", holds_children=str(pids)).ready()
    normal = os.getpriority(os.PRIO_PROCESS, server.process.pid)
    assert priority_of_child(0) >= 10
    server("BGSAVE")
    assert priority_of_child(1) == normal
    assert not server.stop().events("dump_not_saved")


@long
def test_config_set_changes_the_points_but_not_the_stop(volume):
    server = volume.server("--save", "").ready()
    server("SET", "saved", 1)
    server("CONFIG", "SET", "save", "1 1")
    wait_until("it has saved", lambda: server.events("dump_saved"))
    assert volume.keys_of_redis() == {b"saved"}
    server.stop()
    assert list(volume.redis_files("set-aside")) == ["set-aside/dump.rdb.raftkv-1"]


@long
def test_saves_and_a_copy_do_not_fail_each_other(volume):
    server = volume.server().ready()
    server("SET", "saved", 1)
    with ThreadPoolExecutor(4) as pool:
        saves = [pool.submit(server, "SAVE") for _ in range(3)]
        server.fetch(volume / "copy.rdb")
    assert [each.result() for each in saves] == [b"OK"] * 3
    assert volume.keys_of_redis("--dbfilename", "copy.rdb", names=["copy.rdb"]) == volume.keys_of_redis() == {b"saved"}


@long
def test_a_save_overwrites_only_its_own_dump(volume):
    server = volume.server().ready()
    server("SAVE")
    (volume / "dump.rdb").write_bytes(theirs := dump_of(owner=b"redis"))
    server("SAVE")
    server("SAVE")
    server.stop()
    assert [path.read_bytes() for path in (volume / "set-aside").iterdir()] == [theirs]


@long
def test_the_warnings_of_saves_are_logged_once(volume):
    server = volume.server().ready()
    server("XADD", "stream", "*", "field", "x" * 16_378)
    server("SAVE")
    warnings = [each["reason"] for each in server.events("redis_file_limited")]
    assert "can crash" in warnings[0]
    server("SAVE")
    assert len(server.events("redis_file_limited")) == len(warnings)


@long
def test_a_sharded_cluster_writes_no_dump(volume, make_members):
    [(first, flags)] = make_members(1).items()
    server = first.server(*flags).ready()
    server("SAVE")
    joining = ("--node-id", 2, "--peer-port", *free_ports(1), "--cluster-join", f"127.0.0.1:{first.port}")
    second = volume.server(*joining, "--cluster-group", 2).ready()
    assert server("SAVE") == second("SAVE") == b"OK"
    wait_until("the old dump is set aside", (first / LAST_GOOD).exists)
    assert first.redis_files() == volume.redis_files() == {}
    assert b"rdb_last_save_error" not in server("INFO")


@long
def test_a_stop_cancels_a_save(volume):
    server = volume.server().ready()
    server("SAVE")
    server("SET", "saved", 1)
    with Client(server.port, TIMEOUT_S) as client:
        client.send_all([["SAVE"]])
        wait_until("the export has begun", (volume / "raftkv-export.tmp").exists)
        server.stop()
        with pytest.raises(ReplyError, match="stopping"):
            client.receive()
    assert volume.names() == ["dump.rdb", "member"]
    assert volume.keys_of_redis() == {b"saved"}


@long
def test_a_follower_saves_every_acknowledged_write_or_nothing(make_members):
    servers = {volume: volume.server(*flags) for volume, flags in make_members(3).items()}
    volume = next(each for each, server in servers.items() if server.ready()("ROLE")[0] != b"master")
    follower = servers.pop(volume)
    keys = {b"%d" % number for number in range(100)}
    with Client(follower.port, TIMEOUT_S) as client:
        client("PING")
        follower.process.send_signal(signal.SIGSTOP)
        for key in keys:
            next(iter(servers.values()))("SET", key, "x" * 100_000)
        client.send_all([["SAVE"]])
        follower.process.send_signal(signal.SIGCONT)
        assert client.receive() == b"OK"
    assert volume.keys_of_redis() == keys

    follower("SET", "later", 1)
    wait_until("the follower has the write", lambda: follower("DIRTYGET", "later"))
    for server in servers.values():
        server.kill()
    with pytest.raises(ReplyError, match="no quorum"):
        follower("SAVE")
    assert list(volume.redis_files("set-aside")) == [LAST_GOOD]
    with pytest.raises(subprocess.CalledProcessError):
        follower.fetch(volume / "dump.rdb")
    assert list(volume.redis_files("set-aside")) == [LAST_GOOD]


@long
@pytest.mark.parametrize(
    ("limit", "problem"), [({"memory_bytes": 90 << 20}, "free memory"), ({"free_bytes": 110 << 20}, "no room")]
)
def test_a_save_without_room_is_skipped_and_writes_go_on(volume, limit, problem):
    server = volume.server("--save", "1 1", **limit).ready()
    server("SET", "first", 1)
    wait_until("the save is skipped", lambda: server.info("rdb_last_bgsave_status") == "err")
    assert problem in server.events("dump_not_saved")[0]["reason"]
    with pytest.raises(ReplyError, match=problem):
        server("SAVE")
    assert server("SET", "second", 1) == b"OK"
    assert volume.names() == ["member"]
    assert "cannot write snapshots" not in str(run_raftkv("status", f":{server.port}"))


@long
@pytest.mark.deep
def test_a_large_document_fails_the_save_instead_of_exceeding_the_memory(volume):
    server = volume.server("--maxmemory", "1gb", memory_bytes=270 << 20).ready()
    server("CONFIG", "SET", "json-bytes-max", 32 << 20)
    server("JSON.SET", "document", "$", "[]")
    for _ in range(32):
        server("JSON.ARRAPPEND", "document", "$", f'"{os.urandom(500_000).hex()}"')
    with pytest.raises(ReplyError, match="a large value does not fit"):
        server("SAVE")
    assert volume.names() == ["member"]


@long
@pytest.mark.deep
def test_only_the_newest_old_dumps_are_kept(volume):
    for number in range(20):
        server = volume.server().ready()
        server("SET", "round", f"round {number}.")
        server("SAVE")
        (server.kill if number % 3 else server.stop)()
        assert not server.events("redis_file_failed")
    volume.server().ready().kill()
    kept = b"".join(volume.redis_files("set-aside").values())
    assert [number for number in range(20) if b"round %d." % number in kept] == [16, 17, 19]
    volume.server(free_bytes=200 << 20).ready()("SAVE")
    [newest] = (volume / "set-aside").iterdir()
    assert b"round 19." in newest.read_bytes()
