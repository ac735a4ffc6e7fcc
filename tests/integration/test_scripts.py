"""Scripts on real members: random programs are compared with redis-server, and a lock survives its leader."""

from contextlib import ExitStack

import pytest
import redis

from raftkv.commands.replies import Error
from tests.integration.cluster import Cluster, Member, ReplyError, wait_until
from tests.lua.programs import comparable, generate
from tests.support.redis_server import RespConnection, start_redis_server
from tests.support.verdicts import verify

pytestmark = [pytest.mark.processes, pytest.mark.redis]

PROGRAMS = 100
STORE = b"""
redis.call('RPUSH', 'results', result)
redis.call('HINCRBY', 'counts', #result % 7, 1)
return result
"""


@pytest.mark.long
def test_random_programs_have_the_same_results_as_on_redis(cluster: Cluster, leader: Member) -> None:
    """The programs are sent to all members in turn, and store their results."""
    with ExitStack() as stack:
        clients = [stack.enter_context(member.client(timeout_s=30)) for member in cluster]
        theirs = stack.enter_context(RespConnection(stack.enter_context(start_redis_server()), protocol=2))
        for seed in range(PROGRAMS):
            program = b"local function program()\n%b\nend\nlocal result = program()" % generate(seed) + STORE
            try:
                ours = clients[seed % len(clients)]("EVAL", program, 0)
            except ReplyError as error:
                ours = Error(str(error))
            assert comparable(ours) == comparable(theirs.call(b"EVAL", program, b"0")), f"program {seed}"
        for command in (["LRANGE", "results", "0", "-1"], ["HGETALL", "counts"]):
            expected = theirs.call(*[arg.encode() for arg in command])
            found = clients[0](*command)
            assert [comparable(item) for item in found] == [comparable(item) for item in expected]
    assert verify(leader)["equal"] == 1


def test_a_lock_stays_with_its_owner_while_the_leader_is_killed(cluster: Cluster, leader: Member) -> None:
    """redis-py releases and extends its locks with EVALSHA."""
    follower = next(member for member in cluster if member is not leader)
    with redis.Redis(port=follower.port, socket_timeout=15) as connection:
        lock = connection.lock("job", timeout=60)
        assert lock.acquire(blocking=False)
        leader.kill()
        wait_until("the lock can be extended", lambda: _extends(lock))
        assert not connection.lock("job", timeout=60).acquire(blocking=False)
        lock.release()
        assert connection.lock("job", timeout=60).acquire(blocking=False)
    leader.start()


def _extends(lock: redis.lock.Lock) -> bool:
    try:
        return bool(lock.extend(60, replace_ttl=True))
    except redis.ResponseError as error:
        if not str(error).startswith(("CLUSTERDOWN", "TRYAGAIN", "UNKNOWN")):
            raise
        return False
