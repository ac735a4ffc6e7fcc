"""Transactions on custom machines with real members: from redis-py and ioredis, and during an upgrade."""

import subprocess
from pathlib import Path

import pytest
import redis

from tests.integration.cluster import Cluster
from tests.support.journals import JOURNALS
from tests.support.node import install

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture(scope="module")
def scripts(tmp_path_factory):
    return install(Path(__file__).parent / "node", tmp_path_factory.mktemp("node") / "node")


def transaction(member, *lines):
    with redis.Redis(port=member.port) as client:
        pipeline = client.pipeline()
        for line in lines:
            pipeline.execute_command(*line.split())
        return pipeline.execute(raise_on_error=False)


@pytest.mark.parametrize("machine", JOURNALS, ids=["Machine", "low-level"])
def test_clients_of_a_follower_notice_no_failover(tmp_path, scripts, machine):
    places = {}

    def note(word, first, second):
        assert int(second) == int(first) + 1
        places[int(first)] = places[int(second)] = word.encode()

    with Cluster(tmp_path, 3, "--machine", machine) as cluster:
        leader = cluster.wait_leader()
        cluster.wait_linked()
        follower = next(member for member in cluster if member is not leader)
        with pytest.raises(redis.ResponseError, match="wrong number of arguments"):
            transaction(follower, "ADD lost", "ADD")
        command = ["node", "transactions.mjs", str(follower.port)]
        with subprocess.Popen(command, cwd=scripts, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as node:
            for number in range(40):
                note(*node.stdout.readline().split())
                if number == 20:
                    leader.kill()
                word = f"python{number}"
                first, refused, second = transaction(follower, f"ADD {word}", "REFUSE lost", f"ADD {word}")
                assert isinstance(refused, redis.ResponseError)
                note(word, first, second)
            node.stdin.close()
            for line in node.stdout:
                note(*line.split())
        assert node.returncode == 0
        assert transaction(follower, "SIZE", "WORDS") == [len(places), [places[place] for place in sorted(places)]]
