"""The drills of docs/operations/lost-shard.md: three shards under load, with real members and the command line.

Database 0 is spread over all shards, and shard 2 has database 1."""

import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count

import pytest

from raftkv.commands.keys import hash_slot
from tests.integration.cluster import Member, ReplyError, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster, divide, named
from tests.support.archives import flags, raftkv, restored
from tests.support.forked import run_raftkv

pytestmark = [pytest.mark.processes, pytest.mark.long]

SHARES = dict(enumerate(divide(0, 16383, 3), 1))
DEEP = pytest.mark.deep
SIZES = pytest.mark.parametrize("drill", [1, pytest.param(3, marks=DEEP)], indirect=True)


def shard_of(key: bytes) -> int:
    return next(number for number, (first, last) in SHARES.items() if first <= hash_slot(key) <= last)


class Load:
    """Clients write new keys, alone and in transactions of four. A key's value is its name."""

    def __init__(self, member):
        self.acknowledged: list[bytes] = []
        self.transactions: list[list[bytes]] = []
        self._stopping = threading.Event()
        self._threads = [threading.Thread(target=self._write, args=(member, size)) for size in (1, 4)]
        for thread in self._threads:
            thread.start()

    def _write(self, member, size):
        with member.client(PATIENCE_S) as client:
            for number in count():
                if self._stopping.wait(0.005):
                    return
                keys = [b"%d:%d:%d" % (place, size, number) for place in range(size)]
                self.transactions.append(keys)
                with suppress(ReplyError):
                    client("MSET", *(word for key in keys for word in (key, key)))
                    self.acknowledged += keys

    def wait_for_more(self):
        wanted = len(self.acknowledged) + 100
        wait_until("clients have written", lambda: len(self.acknowledged) >= wanted, PATIENCE_S)

    def stop(self):
        self._stopping.set()
        for thread in self._threads:
            thread.join()


class Drill:
    def __init__(self, cluster, archive):
        self.cluster, self.archive = cluster, archive
        self.member = next(iter(cluster.groups[3]))
        self.at = f"127.0.0.1:{self.member.port}"
        for number in (2, 3):
            cluster.move_slots(number, *SHARES[number])
        cluster.move(1, 2)
        self.ask("SET", "session", "whole", "EX", 100_000, database=1)
        self.load = Load(self.member)

    def ask(self, *command, database=0):
        """An election may come at any time, so only for idempotent commands."""

        def attempt():
            with suppress(ReplyError), self.member.client(PATIENCE_S) as client:
                client("SELECT", database)
                return [client(*command)]

        return wait_until(f"{command[0]} succeeds", attempt, PATIENCE_S)[0]

    def archived(self):
        """Return keys that the archives have."""
        self.load.wait_for_more()
        keys = {*self.load.acknowledged}
        for number, group in self.cluster.groups.items():
            commit = max(member.status()["commit"] for member in group)
            pattern = "*-1/*" if number == 1 else f"*.group{number}/*/*"

            def has_commit(pattern=pattern, commit=commit):
                logs = self.archive.glob(f"{pattern}.log")
                has_backup = any(self.archive.glob(f"{pattern}.backup"))
                return has_backup and any(int(file.name.split("-")[1]) >= commit for file in logs)

            wait_until(f"shard {number} is archived", has_commit, PATIENCE_S)
        return keys

    def destroy(self, number, keep_disks=False):
        for member in self.cluster.groups[number]:
            member.kill()
        for member in () if keep_disks else self.cluster.groups[number]:
            shutil.rmtree(member.data)

    def run(self, *words):
        """As an operator does, repeat a command that an election has interrupted."""
        for _ in range(3):
            code, output = run_raftkv(*words, "--at", self.at, timeout_s=PATIENCE_S)
            if code == 0:
                return output
            print(output)
        raise AssertionError(output)

    def finish(self, lost):
        """Check that all slots take writes, and return all keys."""
        self.load.wait_for_more()
        since = len(self.load.acknowledged)
        self.load.wait_for_more()
        self.load.stop()
        keys, later = {*self.ask("KEYS", "*")}, {*self.load.acknowledged[since:]}
        assert later <= keys
        assert {*map(shard_of, later)} == {1, 2, 3}
        assert self.ask("MGET", *keys) == [*keys]
        self.check_survivors(keys, lost)
        return keys

    def check_survivors(self, keys, lost):
        assert {key for key in self.load.acknowledged if shard_of(key) != lost} <= keys
        for transaction in self.load.transactions:
            assert len({key in keys for key in transaction if shard_of(key) != lost}) <= 1


@pytest.fixture
def drill(request, tmp_path):
    size, archive = getattr(request, "param", 3), tmp_path / "archive"
    with GroupedCluster(tmp_path, (size,) * 3, *flags(archive, "--raft-no-leader-wait-ms", "1000")) as cluster:
        drill = Drill(cluster, archive)
        try:
            yield drill
        finally:
            drill.load.stop()


def is_fenced(member):
    return "fenced" in (member.status() or {})


@SIZES
def test_shard_2_is_restored_from_the_archive(drill):
    archived = drill.archived()
    drill.destroy(2)
    output = drill.run("shard", "remove", 2, "--lost", "--from", drill.archive, "--yes")
    assert "LOST: all writes to these slots after" in output
    assert "cross-shard transaction" in output
    assert archived <= drill.finish(lost=2)
    assert 90_000 < drill.ask("TTL", "session", database=1) <= 100_000


@DEEP
def test_shard_2_is_given_up_and_returns(drill, tmp_path):
    remove, file = ("shard", "remove", 2, "--lost", "--empty"), tmp_path / "survivors"
    assert "is running" in raftkv(*remove, "--yes", "--at", drill.at, code=2)
    drill.load.wait_for_more()
    drill.destroy(2, keep_disks=True)
    written = {*drill.load.acknowledged}
    gone = {key for key in written if shard_of(key) == 2}
    assert "--partial" in raftkv("backup", drill.at, file, code=2)
    drill.run("backup", file, "--partial")
    for words in (
        ("backup", "--verify", file),
        ("export", tmp_path / "dump.rdb", "--backup", file),
        ("restore", file, "--data", tmp_path / "restored"),
    ):
        assert "partial backup: the keys of shard 2 are missing" in raftkv(*words)
    listed = {line.removeprefix("0\t").encode() for line in raftkv("backup", "--list", file).splitlines()}
    assert written - listed == gone
    assert "LOST: all keys in these slots" in raftkv(*remove, "--at", drill.at, code=2)
    drill.run(*remove, "--yes")
    assert gone.isdisjoint(drill.finish(lost=2))
    for member in drill.cluster.groups[2]:
        member.start()
    for member in drill.cluster.groups[2]:
        member.wait_exit(PATIENCE_S)
        assert "member_fenced" in member.log_text()


@DEEP
def test_shard_2_is_restored_from_a_backup_after_an_interruption(drill, tmp_path):
    drill.load.wait_for_more()
    saved = {*drill.load.acknowledged}
    drill.run("backup", tmp_path / "backup")
    drill.ask("DEL", deleted := next(key for key in saved if shard_of(key) == 3 and b":1:" in key))
    drill.load.acknowledged.remove(deleted)
    drill.destroy(2)
    drill.ask("RAFT.GROUP", "LOST", 2)
    drill.ask("RAFT.GROUP", "REFILL", 2, 0, 1)
    drill.run("shard", "remove", 2, "--lost", "--from", tmp_path / "backup", "--to", 3, "--yes")
    keys = drill.finish(lost=2)
    assert saved - keys == {deleted}
    assert "partial" not in drill.run("backup", tmp_path / "after")


@DEEP
@pytest.mark.parametrize(("source", "target"), [(2, 3), (3, 2)])
def test_shard_2_is_destroyed_during_a_move(drill, source, target):
    many = [key for number in range(90_000) if shard_of(key := b"many%d" % number) == source]
    for start in range(0, len(many), 1000):
        drill.ask("MSET", *(word for key in many[start : start + 1000] for word in (key, key)))
    archived = drill.archived()
    with drill.member.client() as operator:
        operator.send("RAFT.GROUP", "MOVE", 0, target, "SLOTS", *SHARES[source])
        wait_until("slots have moved", lambda: named(drill.member.status()["moving"] or []).get("slots_moved", 0) > 500)
        drill.destroy(2)
    held = named(drill.cluster.groups[3].wait_leader().status()["held_slots"][0])["ranges"]
    drill.run("shard", "remove", 2, "--lost", "--from", drill.archive, "--yes")
    drill.load.wait_for_more()
    drill.load.stop()
    keys = {*drill.ask("KEYS", "*")}
    assert {*many, *archived} <= keys
    for key in {*drill.load.acknowledged} - keys:
        assert not any(first <= hash_slot(key) <= last for first, last in (SHARES[1], *held))


@SIZES
def test_a_new_cluster_replaces_one_without_shard_1(drill, tmp_path):
    drill.ask("ACL", "SETUSER", "app", "on", "nopass")
    archived = drill.archived()
    drill.destroy(1)
    drill.load.wait_for_more()
    drill.load.stop()
    output = drill.run("backup", tmp_path / "all", "--partial", "--from", drill.archive)
    assert "the writes of shard 1 after" in output
    with restored(tmp_path / "new", tmp_path / "all") as client:
        keys = {*client("KEYS", "*")}
        assert b"app" in client("ACL", "USERS")
        assert [client("SELECT", 1), client("GET", "session")] == [b"OK", b"whole"]
    assert archived <= keys
    drill.check_survivors(keys, lost=1)


@DEEP
def test_an_emptied_shard_1_is_fenced(drill, tmp_path):
    archived = drill.archived()
    drill.destroy(1)
    for member in drill.cluster.groups[1]:
        member.start()
    for member in drill.cluster.groups[1]:
        wait_until("the member is fenced", lambda member=member: is_fenced(member), PATIENCE_S)
        with member.client() as client, pytest.raises(ReplyError, match="group 1 has lost data"):
            client("SET", "lock", "x", "NX")
    assert "refuses all keys at members 1, 2, 3" in raftkv("status", f":{member.port}", code=1)
    assert drill.ask("GET", "session", database=1) == b"whole"
    [older] = drill.archive.glob("*-1")
    drill.run("backup", tmp_path / "all", "--partial", "--from", older)
    with restored(tmp_path / "new", tmp_path / "all") as client:
        assert archived <= {*client("KEYS", "*")}


def test_the_second_of_two_shards_is_given_up_and_the_indexes_stay(tmp_path):
    with GroupedCluster(tmp_path, (1, 1)) as cluster:
        first, second = cluster
        with first.client(PATIENCE_S) as client:
            client("FT.CREATE", "books", "SCHEMA", "title", "TEXT")
            client("HSET", "book", "title", "kept")
            cluster.move_slots(2, 0, 10)
            cluster.move(1, 2)
            wait_until("shard 1 has a copy", lambda: client("RAFT.GROUP", "CATALOG", 0), PATIENCE_S)
            second.kill()
            wait_until(
                "shard 2 is missed", lambda: named(client("RAFT.GROUP", "LIST")[1])["leader"] is None, PATIENCE_S
            )
            output = raftkv("shard", "remove", 2, "--lost", "--empty", "--yes", "--at", f":{first.port}")
            assert client("FT.SEARCH", "books", "kept", "NOCONTENT", "TIMEOUT", 60_000) == [1, b"book"]
    assert "KEPT: the index definitions of database 0" in output
    assert "LOST: any index definitions of database 1" in output


@pytest.mark.parametrize("size", [1, pytest.param(3, marks=DEEP)])
def test_a_shard_that_was_declared_lost_acknowledges_no_write(tmp_path, size):
    with GroupedCluster(tmp_path, (size, size)) as cluster:
        first, lost = cluster.members[1], cluster.groups[2]
        cluster.move(1, 2)
        for member in lost:
            member.kill()
        with first.client(PATIENCE_S) as client:
            wait_until("shard 2 is missed", lambda: not named(client("RAFT.GROUP", "LIST")[1])["leader"], PATIENCE_S)
        raftkv("shard", "remove", 2, "--lost", "--empty", "--yes", "--at", f":{first.port}")

        def write_until_exit(member):
            acknowledged = 0
            while member.process.poll() is None:
                with suppress(OSError, ReplyError), member.client(PATIENCE_S) as client:
                    client("SELECT", 1)
                    acknowledged = max(acknowledged, client("INCR", "doomed"))
            return acknowledged

        with ThreadPoolExecutor(size) as pool:
            writers = []
            for member in lost:
                member.start()
                writers.append(pool.submit(write_until_exit, member))
            try:
                assert [each.result(PATIENCE_S) for each in writers] == [0] * size
            finally:
                for member in lost:
                    member.kill()


@pytest.mark.parametrize("fault", [Member.kill, Member.pause])
def test_a_shard_restarts_without_shard_1(tmp_path, fault):
    with GroupedCluster(tmp_path, (1, 1)) as cluster:
        first, second = cluster
        cluster.move(1, 2)
        second.kill()
        fault(first)
        second.start()
        with cluster.groups[2].wait_leader().client(PATIENCE_S) as client:
            client("SELECT", 1)
            assert client("INCR", "kept") == 1
        first.kill()
