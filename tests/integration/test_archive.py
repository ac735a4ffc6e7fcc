"""Real members write an archive, and `raftkv restore` and `raftkv history` go back in it."""

import re
import shutil
from types import SimpleNamespace

import pytest

from raftkv.archive import present
from raftkv.cli.commands import app
from tests.integration.cluster import Cluster, wait_until
from tests.support.archives import flags, persistence, raftkv, restored, values_at, wait_archived, wait_written
from tests.support.command_line import CliRunner

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def accident(tmp_path_factory):
    """A cluster of one member, whose data was deleted twice."""
    directory = tmp_path_factory.mktemp("accident")
    archive = directory / "archive"
    with Cluster(directory, 1, *flags(archive, "--redis-databases", "4")) as cluster:
        member = cluster.wait_leader()
        wait_written(archive, member)
        with member.client() as client:
            client("MSET", *(arg for number in range(300) for arg in (f"users:{number}", number)))
            client("HSET", "orders:1", "item", "book")
            client("HEXPIRE", "orders:1", 100_000, "FIELDS", 1, "item")
            client("RPUSH", "orders:long", *range(50_000))
            client("SET", "orders:2", "lamp", "EX", 100_000)
            client("SET", "orders:short", "gone", "PX", 1)
            wait_until("it has expired", lambda: not client("EXISTS", "orders:short"))
            client("FUNCTION", "LOAD", "#!lua name=old\nredis.register_function('f', function() return 1 end)")
            wait_written(archive, member)
            first = member.status()["commit"]
            client("EVAL", "for i = 0, 199 do redis.call('DEL', 'users:' .. i) end", 0)
            client("EVAL", "redis.call('HSET', 'orders:1', 'item', 'wrong')", 0)
            client("FUNCTION", "FLUSH")
            wait_written(archive, member)
            pipeline = [("SELECT", 3), ("SET", "orders:\x1b[2J", "last"), ("FLUSHALL",), ("SELECT", 0)]
            client.send_all([*pipeline, ("SET", "orders:2", "new")])
            assert [client.receive() for _ in range(5)] == [b"OK"] * 5
        wait_written(archive, member)
        yield SimpleNamespace(archive=archive, member=member, first=first, at=f":{member.port}")


@pytest.mark.long
def test_before_a_command_means_just_before_it(accident, tmp_path):
    with restored(tmp_path / "new", accident.archive, "--before", "flushall", serve=("--redis-databases", "4")) as new:
        assert new("DBSIZE") == 103
        assert new("TTL", "orders:2") > 99_000
        new("SELECT", 3)
        assert new("GET", "orders:\x1b[2J") == b"last"  # in the same pipeline as FLUSHALL


@pytest.mark.long
def test_history_leads_to_the_moment(accident, tmp_path):
    lines = raftkv("history", accident.archive).splitlines()
    assert len(lines) == 4
    assert 'removed 200 of 303 keys: EVAL "for' in lines[1]
    assert re.search(r"removed 10\d of 10\d keys: FLUSHALL$", lines[2])
    entry = re.search(r"entry (\d+)", lines[1])[1]
    with restored(tmp_path / "new", accident.archive, "--before", entry, serve=("--redis-databases", "4")) as new:
        assert (new("DBSIZE"), new("HGET", "orders:1", "item"), new("FCALL", "f", 0)) == (303, b"book", 1)


def test_history_of_keys_has_scripts_and_deadlines_and_no_terminal_codes(accident):
    output = raftkv("history", accident.archive, "--keys", "orders:[1s\x1b]*")
    assert [re.sub(r".* entry \d+  ", "", line)[:38] for line in output.splitlines()[1:-1]] == [
        "orders:1: HSET orders:1 item book",
        "orders:1: HEXPIRE orders:1 100000 FIEL",
        "orders:short: SET orders:short gone PX",
        "orders:short: expired (the key or fiel",
        "orders:1: EVAL \"redis.call('HSET', 'or",
        "orders:\\x1b[2J: SET orders:\\x1b[2J las",
        "all keys: FLUSHALL",
    ]
    later = raftkv("history", accident.archive, "--keys", "orders:1", "--since", accident.first + 1)
    assert "book" not in later
    assert "EVAL" in later


@pytest.mark.long
def test_some_keys_go_back_into_the_running_cluster(accident):
    args = ["restore", accident.archive, "--until", accident.first, "--keys", "orders:*", "--into", accident.at]
    with accident.member.client() as client:
        planned = raftkv(*args, "--dry-run")
        assert "2 would be written\n1 would be left out: exists" in planned
        assert client("KEYS", "*") == [b"orders:2"]
        raftkv(*args)
        assert sorted(client("KEYS", "*")) == [b"orders:1", b"orders:2", b"orders:long"]
        assert (client("GET", "orders:2"), client("LLEN", "orders:long")) == (b"new", 50_000)
        assert client("FUNCTION", "LIST") == []
        assert client("HTTL", "orders:1", "FIELDS", 1, "item")[0] > 99_000
        raftkv(*args, "--replace")
        assert client("GET", "orders:2") == b"lamp"
        assert client("TTL", "orders:2") > 99_000


@pytest.mark.long
@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--since", "1766750000"], "For a Unix time, write @1766750000"),
        (["--until", "1766750000123"], "For a Unix time, write @1766750000.123"),
        (["--since", "2999-01-01"], "has no write since this moment"),
        (["--until", "1999-01-01"], "older than the archive"),
        (["--since", "6", "--until", "5"], "--since is later than --until"),
    ],
)
def test_history_gives_no_all_clear_for_a_time_that_it_does_not_have(accident, words, said):
    assert said in " ".join(raftkv("history", accident.archive, *words, code=2).split())


@pytest.mark.long
def test_the_newest_flushall_is_waited_for(tmp_path, monkeypatch):
    archive = tmp_path / "archive"
    with Cluster(tmp_path, 1, *flags(archive, "--backup-log-every", "3s")) as cluster:
        member = cluster.wait_leader()
        wait_written(archive, member)
        words = ["restore", archive, "--before", "FLUSHALL", "--into", f":{member.port}"]
        with member.client() as client:
            client("SET", "a", "old")
            client("FLUSHALL")
            client("MSET", "a", "new", "b", "new", "c", "new", "", "new")
            wait_written(archive, member)
            stale = shutil.copytree(archive, tmp_path / "stale", ignore=shutil.ignore_patterns("*.tmp"))
            client("FLUSHALL")
            output = raftkv(*words, "--keys", "a", "--keys", "b")
            assert re.search(r"The archive reaches .* ago\)\nfound: entry \d+, .* ago\): FLUSHALL", output)
            assert client("MGET", "a", "b", "c", "") == [b"new", b"new", None, None]
            raftkv(*words, "--keys", "*")
            assert client("GET", "") == b"new"

            words[1:2] = [stale, "--keys", "a", "--replace"]
            monkeypatch.setattr(present, "WAIT_S", 0)
            assert "add --no-wait" in str(CliRunner().invoke(app, [*map(str, words)]).exception)
            assert client("GET", "a") == b"new"
            raftkv(*words, "--no-wait")
            assert client("GET", "a") == b"old"


@pytest.mark.long
@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--until", "1999-01-01"], "older than the archive, which reaches from"),
        (["--until", "99999"], "has no entry 99999"),
        (["--until", "1766750000", "--before", "FLUSHALL"], "For a Unix time, write @1766750000"),
        (["--until", "5", "--until=6"], "--until is there twice: '5' and '6'"),
        (["--before", "FLUSHALL", "--before", "DEL a"], "--before is there twice: 'FLUSHALL' and 'DEL a'"),
        (["--before", "DEL users:*"], "no client has sent 'DEL users:*'"),
        (["--keys", "a"], "give both"),
        (["--keys", "nothing", "--into", None], "no key matches"),
    ],
)
def test_refusals_say_why_and_write_nothing(accident, tmp_path, words, said):
    words = [word or accident.at for word in words]
    assert said in " ".join(raftkv("restore", accident.archive, *words, "--data", tmp_path / "new", code=2).split())
    assert not (tmp_path / "new").exists()


@pytest.mark.long
@pytest.mark.parametrize("is_missing", [False, True])
def test_a_damaged_part_is_named_and_everything_before_it_can_be_used(accident, tmp_path, is_missing):
    archive = shutil.copytree(accident.archive, tmp_path / "archive", ignore=shutil.ignore_patterns("*.tmp"))
    damaged = next(path for path in sorted(archive.glob("*/*.log")) if int(path.name[:16]) > accident.first)
    data = damaged.read_bytes()
    damaged.write_bytes(data[:20] + bytes([data[20] ^ 1]) + data[21:])
    if is_missing:
        damaged.unlink()
    output = raftkv("restore", archive, "--data", tmp_path / "new", code=3)
    assert (f"lacks the entries {accident.first + 1} to" if is_missing else f"{damaged} is damaged") in output
    assert f"use --until {accident.first}" in output
    assert "not listed" in raftkv("history", archive, code=1)
    assert len(values_at(archive, str(accident.first))) == 303


def is_pruned(archive):
    backups, logs = sorted(archive.glob("*/*.backup")), sorted(archive.glob("*/*.log"))
    return 3 <= len(backups) <= 4 and int(logs[0].name[17:33]) > int(backups[0].name[:16])


@pytest.mark.long
def test_a_machine_of_your_own_and_old_backups_that_go(tmp_path):
    archive, counter = tmp_path / "archive", "tests.machine.declared_examples:Counter"
    more = ("--machine-class", counter, "--backup-every", "100ms", "--backup-keep", "3")
    with Cluster(tmp_path, 1, *flags(archive, *more)) as cluster:
        member, totals = cluster.wait_leader(), {}
        with member.client() as client:

            def has_pruned():
                total = client("INCR", "a")
                totals[member.status()["commit"]] = total
                return member.log_text().count("backup_made") >= 6

            wait_until("there were six backups", has_pruned)
            wait_until("old backups and their entries are gone", lambda: is_pruned(archive))
            client("INCR", "b")
        assert member.terminate() == 0  # the last write goes into the archive, too
    backups = sorted(archive.glob("*/*.backup"))
    assert "--machine MODULE:CLASS" in raftkv("restore", archive, "--data", tmp_path / "new", code=2)
    assert "INCR b" in raftkv("history", archive, "--machine", counter, "--keys", "b")
    backups[-1].write_bytes(backups[-1].read_bytes()[:-1])  # the backup before it is used
    with restored(tmp_path / "new", archive, "--before", "INCR b", "--machine", counter, serve=more[:2]) as new:
        assert (new("GET", "a"), new("GET", "b")) == (max(totals.values()), None)


@pytest.mark.long
def test_the_cluster_goes_on_without_its_archive_and_says_so(tmp_path):
    archive = tmp_path / "archive"
    with Cluster(tmp_path, 1, *flags(archive)) as cluster:
        member = cluster.wait_leader()
        wait_archived(member)
        archive.rename(tmp_path / "away")
        wait_until("INFO tells", lambda: "No such file" in persistence(member)["backup_problem"])
        with member.client() as client:
            client("SET", "meanwhile", 1)
            client("RAFT.SNAPSHOT", "NOW")
        assert "archive_failed" in member.log_text()
        assert not archive.exists()
        (tmp_path / "away").rename(archive)
        wait_archived(member)
        assert persistence(member)["backup_is_failing"] == "0"
    assert "SET meanwhile 1" in raftkv("history", archive, "--keys", "*")


@pytest.mark.long
@pytest.mark.parametrize("writes", [1, 40])
def test_a_cluster_that_has_lost_entries_leaves_its_old_archive_alone(tmp_path, writes):
    archive = tmp_path / "archive"
    [member] = cluster = Cluster(tmp_path, 1)

    def live(count, *more):
        member.start(*more)
        try:
            with cluster.wait_leader().client() as client:
                for _ in range(count):
                    client("INCR", "n")
            if more:
                wait_archived(member)
        finally:
            member.terminate()

    live(0)
    shutil.copytree(member.data, tmp_path / "copy")
    live(20, *flags(archive))
    before = {path: path.read_bytes() for path in archive.glob("*/*")}
    shutil.rmtree(member.data)
    (tmp_path / "copy").rename(member.data)
    live(writes)
    live(0, *flags(archive))
    old, new = sorted(archive.iterdir())
    assert {path: path.read_bytes() for path in old.iterdir()} == before
    assert f"{new}: from" in raftkv("restore", archive, "--data", tmp_path / "new", code=2)
    for folder, count in ((old, 20), (new, writes)):
        assert values_at(folder) == {b"n": b"%d" % count}
