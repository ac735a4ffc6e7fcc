"""Members with default settings stay within the memory of their containers (docs/operations/memory.md).

The containers are simulated: a member finds a limit in its cgroup's `memory.max`, and the test checks its peak RSS.
"""

import os
import re
import shutil
from collections.abc import Iterable, Iterator
from itertools import count, islice

import pytest

from tests.integration.cluster import Client, Cluster, Member, ReplyError, wait_until
from tests.integration.test_maxmemory import MB
from tests.support.containers import in_containers, peak_bytes
from tests.support.forked import run_raftkv

pytestmark = [pytest.mark.long, pytest.mark.processes]

PATIENCE_S = 300
SHARE = "redis-memory-percent-max"


def info(member: Member, name: str) -> int:
    with member.client(PATIENCE_S) as client:
        return int(re.search(rf"\b{name}:(\d+)", client("INFO").decode())[1])


def assert_peaks(cluster: Cluster, phase: str, limit_mb: int) -> None:
    def have_caught_up() -> bool:
        views = [member.status() for member in cluster]
        return all(views) and len({view[name] for view in views for name in ("applied", "last")}) == 1

    wait_until("all members have caught up", have_caught_up, PATIENCE_S)
    peaks_mb = [peak_bytes(member) // MB for member in cluster]
    print(f"{phase}: peak RSS {peaks_mb} MiB")
    assert max(peaks_mb) < limit_mb


def write(client: Client, commands: Iterable[tuple]) -> int:
    """Return how many commands were executed before the first -OOM."""
    executed = 0
    for argv in commands:
        try:
            client(*argv)
        except ReplyError as error:
            if not str(error).startswith("OOM"):
                raise
            break
        executed += 1
    return executed


def strings(size: int) -> Iterator[tuple]:
    value, step = os.urandom(size), min(4000, MB // size)
    for first in count(0, step):
        yield "MSET", *(word for key in range(first, first + step) for word in (key, value))


def pairs(command: str) -> Iterator[tuple]:
    for first in count(10**12, 5000):
        yield command, "a", *(number for number in range(first, first + 5000) for _ in range(2))


FILLS = {
    "large strings": lambda: strings(100_000),
    "small strings": lambda: strings(100),
    "one hash": lambda: pairs("HSET"),
    "one sorted set": lambda: pairs("ZADD"),
}


def deep_except_first(names: Iterable[str]) -> list:
    return [pytest.param(name, marks=[pytest.mark.deep] if at else []) for at, name in enumerate(names)]


@pytest.mark.parametrize("kind", deep_except_first(FILLS))
def test_a_full_cluster_fits_into_its_containers(tmp_path, kind) -> None:
    with in_containers(Cluster(tmp_path), 512) as cluster, cluster.wait_leader().client(PATIENCE_S) as client:
        leader = cluster.wait_leader()
        restarted, rebuilt = (member for member in cluster if member is not leader)
        written = write(client, islice(FILLS[kind](), 1000))
        assert info(leader, "used_memory") > 230 * MB
        assert_peaks(cluster, "filled", 512)
        advice = run_raftkv("status", "--at", f":{leader.port}")[1]
        assert "Delete keys" in advice
        assert f"`CONFIG SET {SHARE} " in advice

        with restarted.client(PATIENCE_S) as other:  # the leader does not know what this snapshot holds
            other("BGSAVE")
            client("FLUSHALL")
            wait_until("the memory is free", lambda: info(leader, "used_memory") < 128 * MB, PATIENCE_S)
            wait_until("writes are accepted", lambda: write(client, [("SET", "k", "v")]))
            assert write(client, islice(FILLS[kind](), 1000)) > 0.8 * written
            wait_until("the snapshot has ended", lambda: not info(restarted, "rdb_bgsave_in_progress"), PATIENCE_S)
        client("SAVE")
        assert_peaks(cluster, "replaced during a snapshot", 512)

        restarted.kill()
        restarted.start()
        assert_peaks(cluster, "restarted", 512)
        rebuilt.kill()
        rebuilt.start("--rebuild", "yes", "--join", f"127.0.0.1:{leader.port}")
        assert_peaks(cluster, "rebuilt", 512)
        assert "snapshot_installed" in rebuilt.log_text()
        assert [info(member, "maxmemory_effective") for member in cluster] == [256 * MB] * 3


DELETE_ALL = """
local keys = redis.call('KEYS', '*')
for at = 1, #keys, 5000 do redis.call('DEL', unpack(keys, at, math.min(at + 4999, #keys))) end
"""


@pytest.mark.deep
@pytest.mark.parametrize("size", [1, 100])
def test_a_script_deletes_all_keys_of_a_full_member(tmp_path, size) -> None:
    with in_containers(Cluster(tmp_path, 1), 512) as cluster, cluster.wait_leader().client(PATIENCE_S) as client:
        assert write(client, islice(strings(size), 2000)) < 2000
        client("EVAL", DELETE_ALL, 0)
        assert client("DBSIZE") == 0
        assert_peaks(cluster, "deleted", 512)


LOOPS = {
    "set": ("'sadd', 'a', i", "SUNIONSTORE b a", 200),
    "hash": ("'hset', 'a', i, i", "COPY a b REPLACE", 200),
    "sorted set": ("'zadd', 'a', i, i", "ZUNIONSTORE b 1 a", 60),
    "list": ("'rpush', 'a', i", "RESTORE b 0 PAYLOAD REPLACE", 120),
    "stream": ("'xadd', 'a', '*', 'field', i", "COPY a b REPLACE", 200),
    "string": ("'append', 'a', string.rep('x', 50)", "BITOP NOT b a", 200),
}
"""The call that adds an element, the command that replaces a value, and enough rounds to show a backlog."""


@pytest.mark.parametrize("kind", deep_except_first(LOOPS))
def test_replacing_large_values_takes_little_memory(tmp_path, kind) -> None:
    add, replace, rounds = LOOPS[kind]
    with in_containers(Cluster(tmp_path), 256) as cluster:
        with cluster.wait_leader().client(PATIENCE_S) as client:
            for first in range(0, 30_000, 1000):
                client("EVAL", f"for i = {first}, {first + 999} do redis.call({add}) end", 0)
            argv = [client("DUMP", "a") if word == "PAYLOAD" else word for word in replace.split()]
            assert write(client, [argv] * rounds) == rounds
        assert_peaks(cluster, "loop", 128)
        cluster.members[1].kill()
        cluster.members[1].start()
        assert_peaks(cluster, "replay", 128)


@pytest.mark.parametrize("founded_with", [b"50", b"-1"], ids=["new cluster", "cluster without a share"])
def test_a_restart_and_a_restore_keep_the_share(tmp_path, founded_with) -> None:
    """A machine that is named by its class counts as a custom one, so its cluster begins like one of 0.6.0."""
    cluster, backup = Cluster(tmp_path, 1), tmp_path / "backup"
    [member] = cluster

    def share() -> bytes:
        with cluster.wait_leader().client() as client:
            client("SET", "k", "v")
            return client("CONFIG", "GET", SHARE)[1]

    if founded_with == b"-1":
        member.env["RAFTKV_MACHINE_CLASS"] = "raftkv.redis.machine:RedisMachine"
    with cluster:
        assert share() == founded_with
    member.env.clear()
    with cluster:
        assert share() == founded_with
        assert run_raftkv("backup", backup, "--at", f":{member.port}")[0] == 0
    shutil.rmtree(member.data)
    members = f"1=127.0.0.1:{member.peer_port}"
    assert run_raftkv("restore", backup, "--id", 1, "--data", member.data, "--members", members)[0] == 0
    with cluster:
        assert share() == founded_with
