"""Move data from a real redis-server to real members, and back."""

import signal
import subprocess
import time
from pathlib import Path

import pytest

from raftkv.import_export.rdb_file import RdbFile, RdbLibrary
from tests.import_export.content import SHORT_LIVED_S, assert_equal, content, fill
from tests.import_export.files import key, rdb
from tests.integration.cluster import Client, Cluster, wait_until
from tests.redis_machine.rdb.made import payload, string
from tests.support.migrating import begin, finish, writing
from tests.support.redis_server import encode_command, start_redis_server

pytestmark = [pytest.mark.processes, pytest.mark.redis, pytest.mark.long]

KEYS = 3000
STATE_KEY = "raftkv:import"


def save(client: Client) -> Path:
    """Let redis-server write its RDB file."""
    client("SAVE")
    [_, directory] = client("CONFIG", "GET", "dir")
    return Path(directory.decode()) / "dump.rdb"


def test_there_and_back(tmp_path: Path) -> None:
    """An RDB file is imported. First the import is killed, later the leader. Then redis-server loads what raftkv has
    exported."""
    (tmp_path / "redis").mkdir()
    exported, copied = tmp_path / "redis" / "dump.rdb", tmp_path / "copy.rdb"
    with start_redis_server("--rdbcompression", "yes") as port, Client(port) as redis, Cluster(tmp_path) as cluster:
        fill(redis, KEYS)
        file, expected, leader = save(redis), content(redis), cluster.wait_leader()
        member = next(each for each in cluster if each is not leader)
        with member.client() as client:
            first = begin("import", file, "--at", f":{member.port}")
            # STATE_KEY counts, too. So does a part of a large key, which the next import deletes.
            wait_until("a whole key has arrived", lambda: client("DBSIZE") > 2)
            first.kill()
            first.communicate()
            assert client("EXISTS", STATE_KEY) == 1
            second = begin("import", file, "--at", f":{member.port}")
            leader.kill()
            assert "exists already" in finish(second)
            assert_equal(expected, content(client))

        assert f"{len(expected)} keys" in finish(begin("export", exported, "--at", f":{member.port}"))
        assert list(exported.parent.iterdir()) == [exported]
        command = ["redis-cli", "-p", str(member.port), "--rdb", str(copied)]
        subprocess.run(command, check=True, capture_output=True, timeout=100)
        assert len(copied.read_bytes()) == len(exported.read_bytes())
    with start_redis_server("--dir", str(exported.parent)) as port, Client(port) as redis:
        assert_equal(expected, content(redis))
        assert redis("FCALL", "f", 0) == 1


def test_redis_cli_copies_the_functions_alone(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1) as cluster, cluster.wait_leader().client() as client:
        client("SET", "a", 1)
        client("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() return 1 end)")
        command = ["redis-cli", "-p", str(cluster.wait_leader().port), "--functions-rdb", str(tmp_path / "f.rdb")]
        subprocess.run(command, check=True, capture_output=True, timeout=100)
    with RdbFile(str(tmp_path / "f.rdb")) as functions:
        assert [type(record) for record in functions.records()] == [RdbLibrary]


OTHER_FILES = {
    "valkey-9.rdb": rdb(80, key(b"a", payload(0, string(b"12")))),
    "redis-6.aof": rdb(9, key(b"a", payload(0, string(b"11")))) + encode_command([b"INCR", b"a"]),
}


@pytest.mark.parametrize("name", OTHER_FILES)
def test_the_files_of_other_servers(tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_bytes(OTHER_FILES[name])
    with Cluster(tmp_path, 1) as cluster, cluster.wait_leader().client() as client:
        finish(begin("import", tmp_path / name, "--at", f":{cluster.wait_leader().port}"))
        assert client("GET", "a") == b"12"


def test_an_unknown_command_in_an_append_only_file_has_a_remedy(tmp_path: Path) -> None:
    file = tmp_path / "appendonly.aof"
    file.write_bytes(encode_command([b"BF.ADD", b"filter", b"a"]) + encode_command([b"DEL", b"filter"]))
    with Cluster(tmp_path, 1) as cluster:
        assert "BGREWRITEAOF" in finish(begin("import", file, "--at", f":{cluster.wait_leader().port}"), exit_code=1)


def test_append_only_files(tmp_path: Path) -> None:
    """The cluster must be empty for them. If only a part of the files is there, the command says so."""
    options = ("--dir", str(tmp_path), "--appendonly", "yes")
    with start_redis_server(*options) as port, Client(port) as redis:
        fill(redis, KEYS // 10)
        redis("INCR", "count")
        expected = content(redis)
    folder, alone = tmp_path / "appendonlydir", tmp_path / "copy.rdb"
    alone.write_bytes((folder / "appendonly.aof.1.base.rdb").read_bytes())
    with Cluster(tmp_path, 1) as cluster:
        at = f":{cluster.wait_leader().port}"
        assert ".incr.aof" in finish(begin("import", alone, "--at", at), 1)
        assert f"The cluster has {len(expected)} keys" in finish(begin("import", folder, "--at", at))
        with cluster.wait_leader().client() as client:
            assert_equal(expected, content(client))
            assert client("FCALL", "f", 0) == 1
        assert "has keys already" in finish(begin("import", folder, "--at", at), exit_code=2)
        finish(begin("import", folder, "--replace", "--at", at))


def test_a_running_redis_is_followed_while_everything_dies(tmp_path: Path) -> None:
    """The connection, the leader and the import itself die in turn. Each INCR is executed once."""
    backlog = ("--repl-backlog-size", "100mb")  # on a busy machine, the second import needs long to start
    with start_redis_server(*backlog) as port, Client(port) as redis, Cluster(tmp_path) as cluster:
        fill(redis, KEYS // 10)
        leader = cluster.wait_leader()
        follower = next(member for member in cluster if member is not leader)
        command = ("import", f"redis://127.0.0.1:{port}", "--at", f":{follower.port}")
        with follower.client() as client:

            def count() -> int:
                return int(client("GET", "count") or 0)

            def wait_for_more() -> None:
                before = count()
                wait_until("more commands arrive", lambda: count() > before + 50)

            with writing(port):
                first = begin(*command)
                wait_for_more()
                redis("CLIENT", "KILL", "TYPE", "replica")
                wait_for_more()
                first.kill()
                first.communicate()
                second = begin(*command)
                wait_for_more()
                leader.kill()
                wait_for_more()
                assert client("TTL", "key:5") > 1_000_000_000
            second.send_signal(signal.SIGINT)
            told = finish(second)
            # A key must not expire while the data is looked at. In a cluster, it may live a little longer.
            stopped = time.time()
            wait_until("the last short-lived key is gone", lambda: time.time() > stopped + SHORT_LIVED_S + 1)
            assert "refused" not in told
            assert "imported" not in told  # the second import went on where the first one had ended
            assert client("EXISTS", STATE_KEY) == 0
            assert_equal(content(redis), content(client))
