"""Redis refuses to start while the member may have newer data."""

import shutil

import pytest

from tests.cli.redis_server.data.volume import NAMES
from tests.faults.topology import check_out
from tests.support.forked import run_raftkv
from tests.support.ports import free_ports
from tests.support.releases import LAST_RELEASE
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_redis_starts_only_after_a_complete_stop(volume, program, appendonly):
    flags, written = ("--appendonly", appendonly), set()
    for end in ("crash", "kill", "full", "stop"):
        fault = {"kind": end, "at": 1, "only": "rename .*raftkv-export"} if end in ("kill", "full") else {}
        server = volume.server(*flags, **fault).ready()
        server("SET", end, 1)
        written.add(end.encode())
        (server.kill if end == "crash" else server.terminate)()
        assert volume.keys_of_redis(*flags, names=NAMES, program=program) == (written if end == "stop" else None)


def test_a_server_without_persistence_has_no_guard(volume):
    volume.server().ready().kill()
    assert volume.has_guard
    volume.server("--save", "").ready().kill()
    assert not (volume / "appendonlydir").exists()


def test_a_guard_that_cannot_be_written_comes_later(volume, tmp_path):
    (full := tmp_path / "full").touch()
    server = volume.server(kind="full", at=1, only="manifest", after=str(full)).ready()
    assert server("SET", "key", 1) == b"OK"
    assert "No space left" in server.events("redis_guard_failed")[0]["reason"]
    full.unlink()
    wait_until("there is a guard", lambda: volume.has_guard)


class TestWithoutTheMember:
    @pytest.fixture(autouse=True)
    def lost_member(self, volume):
        server = volume.server().ready()
        server("SET", "saved", 1)
        server("SAVE")
        server.kill()
        shutil.rmtree(volume / "member")

    def test_a_dump_is_imported_with_its_date(self, volume):
        server = volume.server().ready()
        assert server("KEYS", "*") == [b"saved"]
        assert server.events("import_warning")[0]["reason"].endswith(" UTC")
        assert list(volume.redis_files("set-aside")) == ["set-aside/dump.rdb"]

    def test_the_guard_alone_is_no_backup(self, volume):
        (volume / "dump.rdb").unlink()
        refused = volume.server()
        assert "To start empty" in refused.refusal()
        refused.follow_remedy()
        assert volume.server().ready()("DBSIZE") == 0

    def test_a_joining_member_keeps_the_dump_until_it_has_a_cluster(self, volume, make_members):
        [(first, flags)] = make_members(1).items()
        joining = ("--node-id", "auto", "--peer-port", *free_ports(1), "--cluster-join", f"127.0.0.1:{first.port}")
        server = volume.server(*joining)
        wait_until("it waits", lambda: server.events("waiting"))
        assert server.events("redis_file_ignored")
        assert list(volume.redis_files()) == ["dump.rdb"]
        first.server(*flags)
        assert server.ready()("DBSIZE") == 0
        assert list(volume.redis_files("set-aside")) == ["set-aside/dump.rdb.raftkv-1"]


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.deep)])
def test_a_held_upgrade_keeps_the_guard_and_can_be_rolled_back(make_members, count):
    def start(is_old):
        servers = [
            volume.released_server(old, *flags) if is_old else volume.server(*flags, "--cluster-upgrade", "manual")
            for volume, flags in members.items()
        ]
        return [server.ready() for server in servers]

    members, old = make_members(count), check_out(LAST_RELEASE)
    runs = [(True, "stop"), (False, "stop"), (True, "stop"), (False, "kill"), (True, "stop")]
    for number, (is_old, end) in enumerate(runs, 1):
        servers = start(is_old)
        assert servers[0]("INCR", "runs") == number
        assert [server("SAVE") for server in servers] == [b"OK"] * count
        wait_until("each member has a guard", lambda: all(volume.has_guard for volume in members))
        for server in servers:
            getattr(server, end)()
    port = start(is_old=False)[0].port
    wait_until(
        "the upgrade is finalized", lambda: run_raftkv("upgrade", "finalize", "--yes", "--at", f":{port}")[0] == 0
    )
    wait_until("each member has a guard", lambda: all(volume.has_guard for volume in members))
