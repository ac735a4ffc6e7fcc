"""What a start and a stop do with Redis's files. Each printed remedy is followed."""

import os
import re
import shlex
import shutil
import signal
import socket

import pytest

from raftkv.datadir import origin
from raftkv.storage.files import Files
from tests.cli.redis_server.data.volume import NAMES, dump_of
from tests.integration.cluster import Client, ReplyError
from tests.redis_machine.rdb.made import resealed, string
from tests.support.forked import run_raftkv
from tests.support.ports import free_ports
from tests.support.raftkv_server import ServerProcess
from tests.support.redis_server import encode_command
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes
long = pytest.mark.long

DUMP = dump_of(owner=b"redis")


@pytest.fixture
def dump(volume):
    (volume / "dump.rdb").write_bytes(DUMP)
    return volume / "dump.rdb"


def test_a_dump_is_imported_and_given_back(volume, dump):
    server = volume.server().ready()
    assert server("GETSET", "owner", "the member") == b"redis"
    assert volume.names() == ["member", "set-aside"]
    assert (volume / "set-aside/dump.rdb").read_bytes() == DUMP
    assert list((volume / "member/snapshots").iterdir())
    assert server.stop().events("redis_file_written")[0]["keys"] == 1
    assert b"the member" in dump.read_bytes()
    assert volume.serve().ready()("GET", "owner") == b"the member"
    assert volume.redis_files("set-aside") == {"set-aside/dump.rdb": DUMP}


@long
def test_an_imported_member_has_the_settings_of_a_new_one(volume):
    flags = ["--hash-max-listpack-entries", 7, "--databases", 20, "--node-id", 4, "--peer-port", *free_ports(1)]
    flags += ["--notify-keyspace-events", "KEA", "--maxmemory-policy", "allkeys-lru"]
    seen = []
    for keys in (0, 1):
        server = volume.server(*flags, env={"RAFTKV_CLIENT_USER": "operator"}).ready()
        assert server("DBSIZE") == keys
        founders = origin.load(Files(), str(volume / "member")).members
        seen.append((server("CONFIG", "GET", "*"), server("ACL", "LIST"), founders))
        server.kill()
        shutil.rmtree(volume / "member")
        (volume / "dump.rdb").write_bytes(DUMP)
    assert seen[0] == seen[1]


@long
def test_a_copied_volume_deletes_its_own_file_under_the_recorded_name(volume):
    volume.server("--dbfilename", "old.rdb").ready().stop()
    original, volume.path = volume.path, shutil.copytree(volume.path, volume.path.with_name("copy"))
    volume.server().ready()
    assert volume.names() == ["member"]
    assert (original / "old.rdb").exists()


@long
@pytest.mark.usefixtures("dump")
def test_a_start_that_fails_leaves_the_files_to_redis(volume):
    for _ in ("the imported file", "the file of the last stop"):
        before = volume.redis_files()
        with socket.create_server(("127.0.0.1", volume.port)):
            assert volume.server().process.wait() == 75
        assert volume.redis_files() == before
        assert not volume.server().ready().stop().events("import_started")


@long
def test_a_backup_does_not_block_the_restart_after_a_crash(volume):
    server = volume.server().ready()
    server.fetch(volume / "dump.rdb")
    server("SET", "owner", "raftkv")
    server.kill()
    server = volume.server("--save", "").ready()
    assert server("GET", "owner") == b"raftkv"
    server.stop()
    assert not volume.redis_files()
    (volume / "set-aside/dump.rdb.raftkv-1").rename(volume / "dump.rdb")  # somebody wants to restore it
    assert "To keep the other data" in volume.server().refusal()


@long
@pytest.mark.parametrize(("remedy", "owner"), [(0, b"raftkv"), (1, b"redis")])
def test_a_dump_that_is_put_back_is_refused(volume, dump, remedy, owner):
    server = volume.server("--appendonly", "yes").ready()
    server("SET", "owner", "raftkv")
    server.stop()
    dump.write_bytes(DUMP)
    before = volume.redis_files()
    refused = volume.server("--appendonly", "yes")
    assert "Nothing was changed" in refused.refusal()
    assert volume.redis_files() == before
    refused.follow_remedy(remedy)
    assert volume.server("--appendonly", "yes").ready()("GET", "owner") == owner


@long
@pytest.mark.parametrize("imports", [True, False])
def test_append_only_files_need_their_flag(volume, imports):
    (volume / "appendonly.aof").write_bytes(encode_command([b"SET", b"a", b"1"]) + b"*3\r\n$3\r\nSE")
    refused = volume.server()
    assert "start with --appendonly yes" in refused.refusal()
    if not imports:
        refused.follow_remedy()
    server = volume.server("--appendonly", "yes" if imports else "no").ready()
    assert server("DBSIZE") == len(server.events("import_warning")) == imports


@long
@pytest.mark.usefixtures("dump")
def test_a_member_of_several_neither_imports_nor_exports(volume, tmp_path):
    port, *peer_ports = free_ports(3)
    (tmp_path / "first").mkdir()
    first = volume.server("--dir", tmp_path / "first", "--port", port, "--peer-port", peer_ports[0])
    flags = ("--node-id", 2, "--peer-port", peer_ports[1], "--cluster-join", f"127.0.0.1:{port}")
    refused = volume.server(*flags)
    assert "founds a cluster alone" in refused.refusal()
    refused.follow_remedy()
    for server in (volume.server(*flags).ready(), first):
        assert "other members" in server.stop().events("redis_file_skipped")[0]["reason"]
    assert not volume.redis_files()


@long
def test_an_incomplete_import_changes_nothing(volume, dump):
    expired = b"\xfc" + bytes([1, *[0] * 7]) + b"\0" + string(b"old") + string(b"1")
    dump.write_bytes(dump_of(expired, b"\x07" + string(b"filter") + b"\x81" + bytes(9), owner=b"redis"))
    refused = volume.server()
    assert re.findall(r"(?m)^- 1 x (\w+ of the module type).*filter|^- ", refused.refusal()) == [
        "value of the module type"
    ]
    assert volume.names() == ["dump.rdb"]
    refused.follow_remedy()
    server = volume.server().ready()
    run_raftkv(*shlex.split(refused.output.splitlines()[-1])[1:])
    assert server("KEYS", "*") == [b"owner"]


@long
def test_index_definitions_in_an_append_only_file_are_refused(volume):
    commands = [b"FT.CREATE index SCHEMA a TEXT".split(), b"HSET h a b".split()]
    (volume / "appendonly.aof").write_bytes(b"".join(map(encode_command, commands)))
    assert "definitions of search indexes" in volume.server("--appendonly", "yes").refusal()


@long
@pytest.mark.parametrize(
    ("content", "flags", "problem"),
    [
        (DUMP[:-3], (), "damaged or incomplete"),
        (b"", (), "is empty"),
        (dump_of(b"\xfe\x14\0\1a\1b"), (), "has a database 20"),
        (DUMP, ("--appenddirname", "set-aside"), "another use"),
    ],
    ids=["cut", "empty", "database", "name"],
)
def test_bad_input_changes_nothing(volume, dump, content, flags, problem):
    dump.write_bytes(content)
    assert problem in volume.server(*flags).refusal()
    assert volume.names() == ["dump.rdb"]


@long
@pytest.mark.usefixtures("dump")
def test_an_import_replaces_no_directory_with_other_files(volume):
    (volume / "member/lost+found").mkdir(parents=True)
    flags = shlex.split(volume.server().refusal().partition("without --dir, and with")[2])
    with ServerProcess(volume.path, *flags) as server:
        assert server.ask("GET owner") == b"redis"


@long
@pytest.mark.usefixtures("dump")
class TestDuringTheImport:
    @pytest.fixture
    def server(self, volume):
        paused = volume.server(pauses=True)
        wait_until("it is paused", lambda: paused.events("paused"))
        return paused

    def test_the_member_is_private_and_ends_with_the_server(self, server):
        port = int(server.events("paused")[0]["address"].removeprefix("127.0.0.1:"))
        with pytest.raises(ConnectionRefusedError):
            server("PING")
        with Client(port) as client:
            with pytest.raises(ReplyError, match="NOAUTH"):
                client("DBSIZE")
            server.kill()
            with pytest.raises(ConnectionError):
                client.receive()

    def test_a_running_redis_is_noticed(self, volume, server, dump):
        dump.write_bytes(dump_of(owner=b"newer"))
        server.process.send_signal(signal.SIGUSR1)
        assert "Stop Redis first" in server.refusal()
        assert volume.names() == ["dump.rdb"]

    def test_a_killed_member_is_noticed(self, volume, server):
        os.kill(server.events("paused")[0]["pid"], signal.SIGKILL)
        server.process.send_signal(signal.SIGUSR1)
        assert "needs more memory" in server.refusal(code=3)
        assert volume.names() == ["dump.rdb"]


@long
@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_a_mounted_dump_is_imported_once_and_stays(volume, dump, appendonly):
    for count, end in enumerate(["stop", "kill", "stop"], 1):
        server = volume.server("--appendonly", appendonly, mounted=str(dump)).ready()
        assert (server("GET", "owner"), server("INCR", "starts")) == (b"redis", count)
        for command in ("SAVE", "BGSAVE"):
            with pytest.raises(ReplyError, match="mount point"):
                server(command)
        assert b"rdb_last_save_error" not in server("INFO")
        getattr(server, end)()
        assert not server.events("redis_file_failed")
    assert dump.read_bytes() == DUMP
    expected = {b"owner", b"starts"} if appendonly == "yes" else None
    assert volume.keys_of_redis("--appendonly", appendonly, names=NAMES) == expected


@long
def test_an_only_member_answers_no_client_during_its_replay(volume):
    flags = ("--snapshot-log-bytes-max", 1 << 30, "--raft-request-timeout-ms", 100, "--raft-no-leader-wait-ms", 0)
    server = volume.server(*flags).ready()
    for _ in range(30):
        server("EVAL", "for i = 1, 10000 do redis.call('INCR', KEYS[1]) end", 1, "count")
    server.kill()
    server = volume.server(*flags)
    wait_until("the member has begun", lambda: server.events("serving"))
    assert server("DIRTYGET", "count") == b"300000"


@long
def test_a_full_disk_does_not_keep_the_port_closed(volume):
    volume.server().ready().kill()
    server = volume.server(kind="full", at=1, only="pwritev")
    wait_until("the member has begun", lambda: server.events("serving"))
    assert server.info("disk_is_full") == "1"


@long
def test_dir_is_locked(volume):
    volume.server().ready()
    second = volume.server("--port", *free_ports(1))
    assert second.process.wait() == 75
    assert "another raftkv-server" in second.output


@long
@pytest.mark.usefixtures("dump")
def test_serve_warns_beside_the_files_of_redis(volume):
    server = volume.serve(data=".").ready()
    [warning] = server.events("redis_file_ignored")
    assert run_raftkv(*shlex.split(warning["to_do"])[1:])[0] == 0
    assert server("GET", "owner") == b"redis"


@long
@pytest.mark.deep
class TestMemory:
    KEYS = 3000

    @pytest.fixture(autouse=True)
    def large_dump(self, dump):
        dump.write_bytes(dump_of(**dict.fromkeys(map(str, range(self.KEYS)), b"x" * 40_000)))

    def check_has_room(self, server):
        assert server.ready()("DBSIZE") == self.KEYS
        assert server("SET", "more", "x" * 40_000) == b"OK"

    def test_the_named_limit_is_enough(self, volume):
        refusal = volume.server("--maxmemory", "2mb", "--maxmemory-policy", "volatile-lru").refusal()
        assert volume.names() == ["dump.rdb"]
        self.check_has_room(volume.server(*re.search(r"--maxmemory \w+", refusal)[0].split()))

    @pytest.mark.parametrize("mib", [160, 250])
    def test_the_named_machine_is_enough(self, volume, mib):
        refusal = volume.server(memory_bytes=mib << 20).refusal()
        assert volume.names() == ["dump.rdb"]
        self.check_has_room(volume.server(memory_bytes=int(re.search(r"container (\d+) MiB", refusal)[1]) << 20))

    def test_a_full_cache_evicts_only_after_the_import(self, volume, dump):
        content, used_memory = dump.read_bytes(), b"\xfa" + string(b"used-mem") + string(b"%d" % (20 << 20))
        dump.write_bytes(resealed(content[:9] + used_memory + content[9:]))
        server = volume.server("--maxmemory", "20mb", "--maxmemory-policy", "allkeys-lru").ready()
        assert server.events("import_exceeds_maxmemory")
        assert server.events("import_finished")[0]["keys"] == self.KEYS
        wait_until("keys are evicted", lambda: server("DBSIZE") < self.KEYS)
