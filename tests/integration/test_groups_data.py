"""Archive, backup, restore, export and import with real members in two groups. Group 2 has the databases 1 and 2."""

from __future__ import annotations

import time
from types import SimpleNamespace

import pytest
import trio

from raftkv.client.connection import background_tasks
from raftkv.errors import NotDone, YourFault
from raftkv.migration.applying import ImportWriter, position_to_apply
from raftkv.migration.carrier import STATE_KEY, Carrier, ImportCommand, Position, _GroupCarrier
from tests.integration.cluster import Client, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.integration.past import restored
from tests.integration.test_archive import flags, raftkv
from tests.support.redis_server import encode_command, start_redis_server

pytestmark = pytest.mark.processes

DATABASES = range(4)


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    directory = tmp_path_factory.mktemp("groups")
    archive = directory / "archive"
    with GroupedCluster(directory, (1, 1), *flags(archive, "--redis-databases", "4")) as cluster:
        cluster.move(1, 2)
        cluster.move(2, 2)
        for pattern in ("*-1/*.backup", "*.group2/*/*.backup"):
            wait_until("each group has an archive", lambda pattern=pattern: any(archive.glob(pattern)), PATIENCE_S)
        with cluster.members[1].client(PATIENCE_S) as client:
            at = f"127.0.0.1:{cluster.members[2].port}"
            yield SimpleNamespace(archive=archive, client=client, at=at, move=cluster.move)


@pytest.fixture
def cluster(running):
    running.client("CONFIG", "SET", "notify-stream", "")
    running.client("FLUSHALL")
    return running


def ask(client, database, *command):
    client("SELECT", database)
    return client(*command)


def fill(client):
    for database in DATABASES:
        ask(client, database, "SET", f"k{database}", database, "EX", 100_000)


def keys(client):
    return [sorted(ask(client, database, "KEYS", "*")) for database in DATABASES]


FILLED = [[b"k%d" % database] for database in DATABASES]


def test_keys_of_all_groups_come_back(cluster):
    client = cluster.client
    client("CONFIG", "SET", "notify-stream", "changes k*")
    fill(client)
    client("FLUSHALL")
    output = raftkv(
        "restore", cluster.archive, "--before", "FLUSHALL", "--keys", "*", "--into", cluster.at, "--replace"
    )
    assert "changes in database 1 stays as it is" in output
    assert keys(client) == [[b"changes", b"k0"], [b"changes", b"k1"], [b"k2"], [b"k3"]]
    assert b"flushall" in [fields[1] for _, fields in ask(client, 1, "XRANGE", "changes", "-", "+")]


@pytest.mark.long
def test_a_restored_cluster_has_all_databases_in_one_group(cluster, tmp_path):
    fill(cluster.client)
    deadline_ms, until = ask(cluster.client, 1, "PEXPIRETIME", "k1"), time.time() + 0.3
    for pattern in ("*-1/*.safe", "*.group2/*/*.safe"):
        wait_until(
            "the archive knows that nothing was written since",
            lambda pattern=pattern: any(
                int(f.name.split("-")[1]) > 1000 * until + 1 for f in cluster.archive.glob(pattern)
            ),
            PATIENCE_S,
        )
    words = cluster.archive, "--until", f"@{until:.3f}"
    with restored(tmp_path / "new", *words, serve=("--redis-databases", "4")) as client:
        assert keys(client) == FILLED
        assert abs(ask(client, 1, "PEXPIRETIME", "k1") - deadline_ms) < 60_000
        assert b"groups" not in client("RAFT.STATUS")
        assert ask(client, 1, "MOVE", "k1", 0) == 1


@pytest.mark.long
def test_a_backup_and_an_export_have_all_groups(cluster, tmp_path):
    fill(cluster.client)
    cluster.client(
        "FUNCTION", "LOAD", "REPLACE", "#!lua name=lib\nredis.register_function('f', function() return 7 end)"
    )
    assert "moment" not in raftkv("backup", cluster.at, tmp_path / "backup")
    assert "4 keys" in raftkv("export", tmp_path / "dump.rdb", "--backup", tmp_path / "backup")
    cluster.client("FLUSHALL")
    cluster.client("FUNCTION", "FLUSH")
    raftkv("import", tmp_path / "dump.rdb", "--at", cluster.at)
    assert keys(cluster.client) == FILLED
    assert ask(cluster.client, 0, "FCALL", "f", 0) == 7


@pytest.mark.long
@pytest.mark.deep
def test_a_redis_is_followed_and_gets_an_export(cluster, tmp_path):
    ask(cluster.client, 2, "SET", "old", 1)
    with start_redis_server() as port, Client(port) as redis:
        fill(redis)
        url = f"redis://127.0.0.1:{port}"
        assert "has keys already" in raftkv("import", url, "--at", cluster.at, "--until-synced", code=2)
        raftkv("import", url, "--at", cluster.at, "--until-synced", "--replace")
    assert keys(cluster.client) == FILLED
    assert all(0 < ask(cluster.client, each, "TTL", f"k{each}") <= 100_001 for each in DATABASES)
    raftkv("export", tmp_path / "dump.rdb", "--at", cluster.at)
    with start_redis_server("--dir", str(tmp_path)) as port, Client(port) as redis:
        assert keys(redis) == FILLED


async def follow(at, *lines):
    """Import these commands of a source, from where the last import has stopped."""
    data = b"".join(encode_command(line.encode().split()) for line in lines)
    async with background_tasks() as nursery:
        carrier = Carrier([at], "", nursery)
        position = await position_to_apply(carrier, "source", replace=False)
        writer = ImportWriter(carrier, position)
        await writer.apply(data[position.offset :], "history")
        await writer.finish()
        return writer.report


def test_an_import_that_is_interrupted_again_and_again_executes_each_command_once(cluster, monkeypatch):
    commit, attempts = _GroupCarrier.commit, 1

    async def commit_and_stop(self, batch, state):
        outcomes = await commit(self, batch, state)
        if any(command.args[0] == b"INCR" for command in batch):
            raise NotDone("interrupted")
        return outcomes

    monkeypatch.setattr(_GroupCarrier, "commit", commit_and_stop)
    counting = [line for database in (1, 0, 2, 3) for line in (f"SELECT {database}", "INCR n")]
    lines = [*counting, "FLUSHALL", *counting, "MULTI", *counting, "EXEC", "SWAPDB 1 2"]
    while True:
        try:
            assert trio.run(follow, cluster.at, *lines).is_complete
            break
        except NotDone:
            attempts += 1
    assert attempts == 13
    assert keys(cluster.client) == [[b"n"]] * 4
    assert [ask(cluster.client, database, "GET", "n") for database in DATABASES] == [b"2"] * 4


def test_commands_of_the_source_for_two_groups_are_not_lost_silently(cluster):
    report = trio.run(follow, cluster.at, "SET a 1", "SET b 1", "MOVE a 1", "MOVE b 3")
    assert (report.is_complete, [*report.samples.values()]) == (False, [[b"a"]])
    cluster.client("FLUSHALL")
    with pytest.raises(YourFault, match="in two groups"):
        trio.run(follow, cluster.at, "SWAPDB 0 1")


async def test_a_new_import_stops_the_old_one_in_all_groups(cluster):
    async with background_tasks() as nursery:
        old, new = Carrier([cluster.at], "", nursery), Carrier([cluster.at], "", nursery)
        for carrier, database in ((old, 1), (new, 0)):
            await carrier.open()
            await carrier.carry([ImportCommand(database, [b"INCR", b"n"], Position())])
        with pytest.raises(YourFault, match="another import"):
            await old.carry([ImportCommand(1, [b"INCR", b"n"], Position())])
    assert keys(cluster.client) == [[b"n", STATE_KEY], [b"n", STATE_KEY], [], []]


@pytest.mark.parametrize("slots", [(), ("SLOTS", 0, 8191)])
async def test_an_import_stops_when_a_database_has_moved(cluster, slots):
    async with background_tasks() as nursery:
        carrier = Carrier([cluster.at], "", nursery)
        await carrier.open()
        assert cluster.client("RAFT.GROUP", "MOVE", 3, 2, *slots)
        with pytest.raises(YourFault, match="repeat the command"):
            await carrier.carry([ImportCommand(3, [b"INCR", b"n"], Position())])
    cluster.move(3, 1)


@pytest.mark.long
def test_keys_for_a_spread_database_are_refused_before_anything_is_written(cluster, tmp_path):
    client = cluster.client
    fill(client)
    assert client("RAFT.GROUP", "MOVE", 3, 2, "SLOTS", 0, 8191)
    try:
        raftkv("export", tmp_path / "dump.rdb", "--at", cluster.at)
        client("FLUSHALL")
        back = "restore", cluster.archive, "--before", "FLUSHALL", "--into", cluster.at, "--keys"
        for words in (("import", tmp_path / "dump.rdb", "--at", cluster.at), (*back, "*")):
            assert "database 3 is spread" in raftkv(*words, code=2)
        with pytest.raises(YourFault, match="database 3 is spread"):
            trio.run(follow, cluster.at, "SET a 1")
        assert keys(client) == [[]] * 4
        raftkv(*back, "k[012]")
    finally:
        cluster.move(3, 1)
    raftkv("import", tmp_path / "dump.rdb", "--at", cluster.at)
    assert keys(client) == FILLED


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("number", [1, 2])
def test_the_other_group_goes_on_with_one_that_was_recovered(tmp_path, number):
    with GroupedCluster(tmp_path, (2, 1) if number == 1 else (1, 2), *flags(tmp_path / "archive")) as cluster:
        cluster.move(1, 2)
        [other], (survivor, lost) = cluster.groups[3 - number], cluster.groups[number]
        with other.client(PATIENCE_S) as client:
            fill(client)
        survivor.kill()
        lost.kill()
        raftkv("recover", survivor.data, "--members", f"{survivor.id}=127.0.0.1:{survivor.peer_port}", "--yes")
        survivor.start()
        del cluster.groups[number].members[lost.id]
        cluster.wait_whole()
        cluster.move(5, 2)
        for member in (other, survivor):
            with member.client(PATIENCE_S) as client:
                assert keys(client) == FILLED
        with other.client(PATIENCE_S) as client:
            client("FLUSHALL")
            raftkv("restore", tmp_path / "archive", "--before", "FLUSHALL", "--keys", "*", "--into", f":{other.port}")
            assert keys(client) == FILLED
