"""A sharded database with real members: clients of Redis Cluster."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from threading import Event

import pytest
from redis.cluster import RedisCluster

from raftkv.commands.keys import SLOTS
from tests.faults.topology import PATIENT
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.integration.test_node_client import SCRIPTS
from tests.support.node import install

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def groups(tmp_path_factory):
    directory = tmp_path_factory.mktemp("spread")
    with GroupedCluster(directory, (1, 1), "--client-routing", "redirect", *PATIENT) as cluster:
        yield cluster


@contextmanager
def moving(cluster):
    """Slots move all the time: database 0 is spread, then whole in group 2, spread, and whole in group 1. Yields an
    iterator that counts from 1 until this has happened twice."""
    is_over, rounds = Event(), []

    def keep_moving():
        while not is_over.is_set():
            for target, first in ((2, SLOTS // 2), (2, 0), (1, SLOTS // 2), (1, 0)):
                cluster.move_slots(target, first, first + SLOTS // 2 - 1)
            rounds.append(None)

    def numbers():
        for number in count(1):
            yield number
            if len(rounds) >= 2 or moves.done():
                return

    with ThreadPoolExecutor(1) as pool:
        moves = pool.submit(keep_moving)
        try:
            yield numbers()
        finally:
            is_over.set()
    moves.result()


def run(*argv, text=""):
    done = subprocess.run(
        list(map(str, argv)), input=text, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.long
def test_redis_py(groups):
    keys = [f"redis-py:{number}" for number in range(20)]
    with RedisCluster("127.0.0.1", groups.members[2].port) as client, moving(groups) as numbers:
        for number in numbers:
            assert [client.incr(key) for key in keys] == [number] * len(keys)
            assert client.mget_nonatomic(keys) == [b"%d" % number] * len(keys)
            assert client.pipeline(transaction=True).rpush("{a}", number).incr("{a}n").execute() == [1, number]
            assert client.blpop(["{a}"]) == (b"{a}", b"%d" % number)


@pytest.mark.long
def test_redis_cli(groups):
    lines = "".join(f"INCR redis-cli:{number}\n" for number in range(20))
    with moving(groups) as numbers:
        for number in numbers:
            output = run("redis-cli", "-c", "-p", groups.members[1].port, text=lines).splitlines()
            assert [line for line in output if not line.startswith("-> Redirected")] == [str(number)] * 20
    groups.move_slots(2, 0, 99)
    assert "All 16384 slots covered" in run("redis-cli", "--cluster", "check", f"127.0.0.1:{groups.members[2].port}")


@pytest.mark.long
@pytest.mark.deep
def test_redis_benchmark(groups):
    groups.move_slots(2, SLOTS // 2, SLOTS - 1)
    port = groups.members[1].port
    command = [
        "redis-benchmark",
        "--cluster",
        "-p",
        port,
        "-c",
        8,
        "-n",
        2000,
        "-r",
        1000,
        "-t",
        "set,get,incr",
        "-q",
    ]
    with moving(groups) as numbers:
        for _ in numbers:
            assert run(*command).count("requests per second") == 3


@pytest.mark.long
@pytest.mark.deep
def test_ioredis_and_node_redis(groups, tmp_path):
    command, scripts = ["node", "moves.mjs", str(groups.members[1].port)], install(SCRIPTS, tmp_path / "node")
    with (
        subprocess.Popen(command, cwd=scripts, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as node,
    ):
        assert node.stdout.readline()
        with moving(groups) as numbers:
            for _ in numbers:
                assert node.stdout.readline()
        node.communicate()
    assert node.returncode == 0
