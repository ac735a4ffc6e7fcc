"""`raftkv restore`, `import` and `export` with a real member: its own keys, users with few rights, and the output."""

import json
import os
from types import SimpleNamespace

import pytest

from raftkv.import_export.rdb_file import Key, RdbFile
from tests.import_export.files import key, rdb, store
from tests.import_export.test_append_only import commands, copy, write_set
from tests.integration.cluster import Client, Cluster
from tests.redis_machine.rdb.made import payload, string
from tests.support.archives import wait_archived
from tests.support.forked import run_raftkv
from tests.support.redis_server import start_redis_server

pytestmark = [pytest.mark.processes, pytest.mark.long]

WORD = payload(0, string(b"word"))
USERS = {"plain": "~* +@all -config", "app": "~app:* +@all", "reader": "~app:* %R~raftkv:import +@all"}


def raftkv(*args, code=0, user=""):
    login = {"RAFTKV_CLIENT_USER": user, "RAFTKV_CLIENT_REQUIREPASS": "secret"} if user else {}
    found, output = run_raftkv(*args, env={**os.environ, **login})
    assert found == code, output
    return output


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    directory = tmp_path_factory.mktemp("own")
    flags = ("--backup-directory", str(directory / "archive"), "--backup-log-every", "50ms")
    with Cluster(directory, 1, *flags) as cluster, cluster.wait_leader().client() as client:
        member = cluster.wait_leader()
        wait_archived(member)
        for name, rules in USERS.items():
            client("ACL", "SETUSER", name, "on", ">secret", *rules.split())
        yield SimpleNamespace(member=member, client=client, archive=directory / "archive", at=f":{member.port}")


@pytest.fixture
def client(running):
    """The cluster has only its stream of changes, which is empty and has a group."""
    running.client("CONFIG", "SET", "notify-stream", "")
    running.client("FLUSHALL")
    running.client("XGROUP", "CREATE", "changes", "g", "$", "MKSTREAM")
    running.client("CONFIG", "SET", "notify-stream", "changes o:*")
    return running.client


def unread(client):
    """Return the changes that the group has not got yet, each as event and key."""
    found = client("XREADGROUP", "GROUP", "g", "c", "NOACK", "STREAMS", "changes", ">")
    return [b" ".join(fields[1:4:2]).decode().strip() for _, fields in found[0][1]] if found else []


def restore_to_now(running):
    """Return the command that takes all keys back to the present moment."""
    moment = running.member.status()["commit"]
    wait_archived(running.member)
    return ["restore", running.archive, "--until", moment, "--keys", "*", "--replace", "--into", running.at]


@pytest.mark.parametrize("user", ["", "plain"])
def test_restore_adds_to_the_stream_of_changes(running, client, user):
    client("SET", "o:1", "good")
    restore = restore_to_now(running)
    client("MSET", "o:1", "bad", "o:new", 1)
    assert unread(client) == ["set o:1", "set o:1", "set o:new"]
    planned = raftkv(*restore, "--dry-run", user=user)
    assert "1 would replace" in planned
    for output in (planned, raftkv(*restore, user=user)):
        assert "changes stays as it is: the cluster's stream of changes" in output
    assert (client("GET", "o:1"), unread(client), client("XLEN", "changes")) == (b"good", ["set o:1"], 4)


def test_an_ordinary_key_of_the_past_does_not_replace_the_stream(running, client):
    client("CONFIG", "SET", "notify-stream", "")
    client("MSET", "later", "a string", "o:1", "good")
    restore = restore_to_now(running)
    client("DEL", "later")
    client("CONFIG", "SET", "notify-stream", "later o:*")
    client("SET", "o:1", "bad")
    for more in (["--dry-run"], []):
        assert "+config|get. Nothing was changed" in raftkv(*restore, *more, user="plain", code=2)
    assert client("GET", "o:1") == b"bad"
    assert "later stays as it is" in raftkv(*restore)
    assert client("XLEN", "later") == 2


def test_a_former_stream_of_changes_comes_back_only_if_it_is_gone(running, client):
    client("SET", "o:1", 1)
    restore = restore_to_now(running)
    client("SET", "o:1", 2)
    client("CONFIG", "SET", "notify-stream", "")
    assert "changes stays as it is" in raftkv(*restore)
    assert client("XLEN", "changes") == 2
    client("DEL", "changes")
    raftkv(*restore)
    assert client("XLEN", "changes") == 1


def test_the_import_of_an_export_adds_to_the_stream_of_changes(running, client, tmp_path):
    client("SET", "o:1", 1)
    raftkv("export", tmp_path / "old.rdb", "--at", running.at)
    assert unread(client) == ["set o:1"]
    command = ["import", tmp_path / "old.rdb", "--replace", "--at", running.at]
    assert "+config|get. Nothing was changed" in raftkv(*command, user="plain", code=2)
    assert "left out: the cluster's stream of changes (changes" in raftkv(*command)
    assert (unread(client), client("XLEN", "changes")) == (["set o:1"], 2)


@pytest.mark.parametrize("user", ["", "plain"])
def test_append_only_files_cannot_change_the_stream(running, client, tmp_path, user):
    lines = ["SET changes 1", "MSET o:1 1 o:2 2", "DEL changes o:1", "SWAPDB 0 1", "FLUSHALL", "SET raftkv:import x"]
    (tmp_path / "x.aof").write_bytes(rdb(9, key(b"changes", WORD)) + commands(*lines))
    output = raftkv("import", tmp_path / "x.aof", "--replace", "--at", running.at, user=user, code=1)
    assert "has the name of the cluster's stream of changes" in output
    assert unread(client) == ["flushall", "set o:1", "set o:2", "del o:1", "swapdb", "swapdb", "flushall"]
    assert client("KEYS", "*") == [b"changes"]


@pytest.mark.redis
def test_a_followed_server_cannot_change_the_stream(running, client):
    """A cluster that has only this stream counts as empty."""
    with start_redis_server("--repl-diskless-sync-delay", "0") as port, Client(port) as redis:
        redis("XADD", "changes", "1-1", "f", "v")
        redis("SET", "o:1", 1, "PXAT", 253_402_300_799_000)
        output = raftkv("import", f"redis://127.0.0.1:{port}", "--until-synced", "--at", running.at, code=1)
    assert "has the name of the cluster's stream of changes" in output
    assert "Ctrl-C" not in output
    assert unread(client) == ["flushall", "set o:1", "expire o:1"]
    assert client("PEXPIRETIME", "o:1") == 253_402_300_799_000


def test_the_keys_of_an_unfinished_import_are_not_copied(running, client, tmp_path):
    position = {"half": [0, "aGFsZg=="]}
    client("MSET", "raftkv:import", json.dumps({"importer": "x", "batch": 1, "position": position}), "whole", 1)
    client("RPUSH", "half", 1)
    restore = restore_to_now(running)
    assert "an import was not complete" in raftkv("export", tmp_path / "x.rdb", "--at", running.at)
    with RdbFile(str(tmp_path / "x.rdb")) as file:
        assert {each.name for each in file.records() if isinstance(each, Key)} == {b"changes", b"whole"}
    client("FLUSHALL")
    assert "'half' had only a part of its value" in raftkv(*restore)
    assert sorted(client("KEYS", "*")) == [b"changes", b"whole"]


def test_far_deadlines_survive_each_way(running, client, tmp_path):
    of_keys, of_fields = [36_000_000_000_000, 253_402_300_799_000, 2**63 - 1], [36_000_000_000_000, 2**46 - 1]

    def deadlines():
        return [client("PEXPIRETIME", date) for date in of_keys], client("HPEXPIRETIME", "h", "FIELDS", 2, *of_fields)

    lines = [f"SET {date} v PXAT {date}" for date in of_keys]
    lines += [f"HSETEX h PXAT {date} FIELDS 1 {date} v" for date in of_fields]
    (tmp_path / "x.aof").write_bytes(commands(*lines))
    raftkv("import", tmp_path / "x.aof", "--replace", "--at", running.at)
    assert deadlines() == (of_keys, of_fields)
    restore = restore_to_now(running)
    raftkv("export", tmp_path / "x.rdb", "--at", running.at)
    for command in (restore, ["import", tmp_path / "x.rdb", "--at", running.at]):
        client("FLUSHALL")
        raftkv(*command)
        assert deadlines() == (of_keys, of_fields)


@pytest.mark.parametrize("user", ["app", "reader"])
def test_a_user_learns_which_key_an_import_needs(running, client, tmp_path, user):
    file = store(tmp_path, rdb(10, key(b"app:1", WORD)))
    assert "The rule for its keys is ~*raftkv:import*" in raftkv("import", file, "--at", running.at, user=user, code=2)
    assert client("EXISTS", "app:1") == 0


def test_replace_says_how_many_keys_it_deletes(running, client, tmp_path):
    client("MSET", "x", 1, "y", 2)
    base = write_set(tmp_path / "appendonlydir", base=copy(b"aof-base")) / "x.2.base.rdb"
    output = raftkv("import", base, "--replace", "--at", running.at)
    assert "deleting all data of the cluster first: 2 keys" in output
    assert "1 newer command. The cluster has 1 key\n" in output


def test_a_line_break_in_a_name_is_shown(running, client, tmp_path):
    client("SET", "a\nb", 1)
    assert r"'a\nb'" in raftkv("import", store(tmp_path, rdb(10, key(b"a\nb", WORD))), "--at", running.at, code=1)


def test_one_key_and_one_field(running, client, tmp_path):
    client("DEL", "changes")
    client("HSETEX", "h", "EX", 1000, "FIELDS", 1, "f", "v")
    output = raftkv("export", tmp_path / "x.rdb", "--for", "older", "--at", running.at)
    assert "1 field of" in output
    assert "1 key is in" in output
