"""Archive, backup, restore, export and import with real members in two groups. Group 2 has the databases 1 and 2."""

import json
import time
from hashlib import sha1
from types import SimpleNamespace

import pytest
import trio

from raftkv.archive import backup
from raftkv.cli.backup import fetch_backup
from raftkv.client.connection import background_tasks
from raftkv.errors import InvalidRequest, NotDone
from raftkv.import_export.applying import ImportWriter, position_to_apply
from raftkv.import_export.carrier import STATE_KEY, Carrier, ImportCommand, Position, _Home
from tests.integration.cluster import Client, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.support.archives import flags, raftkv, restored
from tests.support.forked import run_raftkv
from tests.support.redis_server import encode_command, start_redis_server

pytestmark = pytest.mark.processes

DATABASES = range(4)
GROUPS = {0: 1, 1: 2, 2: 2, 3: 1}


def wait_for_archives(archive):
    for pattern in ("*-1/*.backup", "*.group2/*/*.backup"):
        wait_until("each group has an archive", lambda pattern=pattern: any(archive.glob(pattern)), PATIENCE_S)


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    directory = tmp_path_factory.mktemp("groups")
    archive = directory / "archive"
    with GroupedCluster(directory, (1, 1), *flags(archive, "--redis-databases", "4")) as cluster:
        cluster.move(1, 2)
        cluster.move(2, 2)
        wait_for_archives(archive)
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


@pytest.mark.long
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
def test_a_backup_tries_a_later_moment_if_a_member_has_missed_one(cluster, tmp_path, monkeypatch):
    fill(cluster.client)
    monkeypatch.setattr(backup, "AHEAD_S", (-60, -30))
    with pytest.raises(NotDone, match=r"one moment \(This member has missed the moment\)\. No backup was made"):
        fetch_backup(cluster.at, "", tmp_path / "backup")
    assert not list(tmp_path.iterdir())
    monkeypatch.setattr(backup, "AHEAD_S", (-60, 0.1, 1, 8))
    fetch_backup(cluster.at, "", tmp_path / "backup")
    assert "4 keys" in raftkv("export", tmp_path / "dump.rdb", "--backup", tmp_path / "backup")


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
    commands = (line.split() if isinstance(line, str) else line for line in lines)
    data = b"".join(encode_command([word.encode() for word in words]) for words in commands)
    async with background_tasks() as nursery:
        carrier = Carrier([at], "", nursery)
        position = await position_to_apply(carrier, "source", replace=False)
        writer = ImportWriter(carrier, position)
        await writer.apply(data[position.offset :], "history")
        await writer.finish()
        return writer.report


@pytest.fixture
def spread(cluster):
    """Spreads databases. Afterwards, each is whole in its old group."""

    def spread(*databases):
        for database in databases:
            assert cluster.client("RAFT.GROUP", "MOVE", database, 3 - GROUPS[database], "SLOTS", 0, 8191)

    yield spread
    for database, group in GROUPS.items():
        cluster.move(database, group)


@pytest.mark.long
@pytest.mark.parametrize("databases", [(), (0, 3)])
def test_an_import_that_is_interrupted_again_and_again_executes_each_command_once(
    cluster, spread, monkeypatch, databases
):
    """With the databases 0 and 3, group 1 has no whole one."""
    spread(*databases)
    commit, attempts = _Home.commit, 1

    async def commit_and_stop(self, batch, state):
        outcomes = await commit(self, batch, state)
        if any(command.args[0] == b"INCR" for command in batch):
            raise NotDone("interrupted")
        return outcomes

    monkeypatch.setattr(_Home, "commit", commit_and_stop)
    counting = [line for database in (1, 0, 2, 3) for line in (f"SELECT {database}", "INCR n")]
    lines = [*counting, "FLUSHALL", *counting, "MULTI", *counting, "EXEC", "SWAPDB 1 2"]
    while attempts <= 13:
        try:
            assert trio.run(follow, cluster.at, *lines).is_complete
            break
        except NotDone:
            attempts += 1
    assert attempts == 13
    assert keys(cluster.client) == [[b"n"]] * 4
    assert [ask(cluster.client, database, "GET", "n") for database in DATABASES] == [b"2"] * 4


@pytest.mark.long
def test_commands_of_the_source_for_two_groups_are_not_lost_silently(cluster):
    report = trio.run(follow, cluster.at, "SET a 1", "SET b 1", "MOVE a 1", "MOVE b 3")
    assert (report.is_complete, [*report.samples.values()]) == (False, [[b"a"]])
    cluster.client("FLUSHALL")
    with pytest.raises(InvalidRequest, match="swapped the databases 0 and 1"):
        trio.run(follow, cluster.at, "SWAPDB 0 1")


async def test_a_new_import_stops_the_old_one_in_all_groups(cluster):
    async with background_tasks() as nursery:
        old, new = Carrier([cluster.at], "", nursery), Carrier([cluster.at], "", nursery)
        for carrier, database in ((old, 1), (new, 0)):
            await carrier.open()
            await carrier.carry([ImportCommand(database, [b"INCR", b"n"], Position())])
        with pytest.raises(InvalidRequest, match="another import"):
            await old.carry([ImportCommand(1, [b"INCR", b"n"], Position())])
    assert keys(cluster.client) == [[b"n", STATE_KEY], [b"n", STATE_KEY], [], []]


@pytest.mark.long
@pytest.mark.parametrize("slots", [(), ("SLOTS", 0, 8191)])
@pytest.mark.usefixtures("spread")
async def test_an_import_goes_on_when_a_database_has_moved(cluster, slots):
    batch = [ImportCommand(database, [b"INCR", name], Position()) for database in (0, 3) for name in (b"a", b"b")]
    async with background_tasks() as nursery:
        carrier = Carrier([cluster.at], "", nursery)
        await carrier.open()
        for count, database in enumerate((3, 0), 1):
            assert await carrier.carry(batch) == [count] * 4
            assert cluster.client("RAFT.GROUP", "MOVE", database, 2, *slots)
        assert await carrier.carry(batch) == [3] * 4
        await carrier.finish()
    assert keys(cluster.client) == [[b"a", b"b"], [], [], [b"a", b"b"]]


@pytest.mark.long
def test_a_spread_database_takes_what_a_redis_sends(cluster, spread):
    """Group 1 has no whole database. The keys a and b are in two groups."""
    spread(0, 3)
    client, names = cluster.client, [f"k{number}" for number in range(1200)]
    library = "#!lua name=spread\nredis.register_function('g', function() return 7 end)"
    lines = [" ".join(["MSET", *(f"{name} 1" for name in [*names, "old"])]), "FLUSHDB", "MSETNX a 1 b 1"]
    lines += [*(f"SET {name} 1 EX 100000" for name in names), "SCRIPT LOAD return(5)", ("FUNCTION", "LOAD", library)]
    assert trio.run(follow, cluster.at, *lines).is_complete
    assert ask(client, 0, "DBSIZE") == len(names) + 2
    assert all(0 < client("TTL", name) <= 100_001 for name in names[::20])
    for name in "ab":
        assert (client("EVALSHA", sha1(b"return(5)").hexdigest(), 1, name), client("FCALL", "g", 1, name)) == (5, 7)


@pytest.mark.long
def test_a_command_that_copies_too_much_stops_the_import_until_the_database_is_whole(cluster, spread):
    spread(3)
    lines = "SELECT 3", "INCR n", "SETRANGE a 16999999 1", "RENAME a b", "INCR n"
    for _ in range(2):
        with pytest.raises(InvalidRequest, match=r"cannot take the source's RENAME .*key 'a'.* `raftkv move --db 3"):
            trio.run(follow, cluster.at, *lines)
        assert ask(cluster.client, 3, "MGET", "n", "b") == [b"1", None]
    cluster.move(3, 1)
    assert trio.run(follow, cluster.at, *lines).is_complete
    assert [ask(cluster.client, 3, "GET", "n"), cluster.client("STRLEN", "b")] == [b"2", 17_000_000]
    assert keys(cluster.client) == [[], [], [], [b"b", b"n"]]


@pytest.mark.long
@pytest.mark.usefixtures("spread")
def test_a_database_with_prefixes_takes_what_a_redis_sends(cluster):
    """The two keys that remain have one slot, but two groups, and one is too large to copy."""
    raftkv("move", "--db", 0, "--prefix", "q:", "--to", 2, "--watch-seconds", 0, "--at", cluster.at)
    lines = ["SET q:old 1", "FLUSHDB", "SET a 1 EX 100000", "RENAME a q:{t}", "SETRANGE {t} 16999999 1"]
    assert trio.run(follow, cluster.at, *lines, "EXPIRE {t} 100000").is_complete
    assert keys(cluster.client)[0] == [b"q:{t}", b"{t}"]
    assert all(0 < ask(cluster.client, 0, "TTL", name) < 101_000 for name in ("q:{t}", "{t}"))


@pytest.mark.long
def test_the_state_of_an_earlier_release_counts_wherever_its_database_is(cluster, spread):
    offset = len(encode_command([b"INCR", b"a"]))
    state = {"importer": "x", "batch": 7, "position": {"source": "source", "history": "history", "offset": offset}}
    ask(cluster.client, 0, "SET", STATE_KEY, json.dumps(state))
    spread(0)
    assert trio.run(follow, cluster.at, "INCR a", "INCR b").is_complete
    assert keys(cluster.client) == [[b"b"], [], [], []]


@pytest.mark.long
def test_times_to_live_are_corrected_if_info_misses_keys_that_move(cluster, monkeypatch):
    ask_groups = Carrier._ask_groups

    async def ask_while_a_database_moves(self, status, command):
        if command[0] != "INFO" or not ask(cluster.client, 3, "DBSIZE"):
            return await ask_groups(self, status, command)
        cluster.move(3, 2)
        return []

    monkeypatch.setattr(Carrier, "_ask_groups", ask_while_a_database_moves)
    try:
        trio.run(follow, cluster.at, "SELECT 3", "SET a 1 EX 100000", "HSET h f 1", "HEXPIRE h 100000 FIELDS 1 f")
    finally:
        cluster.move(3, 1)
    assert max(ask(cluster.client, 3, "TTL", "a"), *cluster.client("HTTL", "h", "FIELDS", 1, "f")) <= 100_001


def test_a_script_that_leaves_its_slot_stops_the_import(cluster, spread):
    spread(0)
    with pytest.raises(InvalidRequest, match=r"cannot take the source's EVAL .*CROSSSLOT.* nothing from it on"):
        trio.run(follow, cluster.at, "SET c 1", "EVAL redis.call('incr','a')redis.call('incr','b') 1 a", "SET d 1")
    assert ask(cluster.client, 0, "MGET", *"abcd") == [None, None, b"1", None]


@pytest.mark.long
@pytest.mark.deep
def test_files_and_restores_fill_spread_databases(cluster, spread, tmp_path):
    client = cluster.client
    fill(client)
    spread(0, 2, 3)
    raftkv("export", tmp_path / "dump.rdb", "--at", cluster.at)
    ask(client, 1, "SET", "mark", 1)
    back = "restore", cluster.archive, "--before", "SET mark", "--keys", "*", "--into"
    for words in (("import", tmp_path / "dump.rdb", "--at"), back):
        client("FLUSHALL")
        wait_until("the keys are written", lambda words=words: run_raftkv(*words, cluster.at)[0] == 0, PATIENCE_S)
        assert keys(client) == FILLED


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("number", [1, 2])
def test_the_other_group_goes_on_with_one_that_was_recovered(tmp_path, number):
    with GroupedCluster(tmp_path, (2, 1) if number == 1 else (1, 2), *flags(tmp_path / "archive")) as cluster:
        cluster.move(1, 2)
        wait_for_archives(tmp_path / "archive")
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
