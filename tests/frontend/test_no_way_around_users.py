"""A user who may only use the keys `a*` sends random commands in every way. None of them may read or change other keys.

``python -m tests.frontend.test_no_way_around_users 20000 7`` sends 20,000 commands, made from seed 7.
"""

import sys
from collections.abc import Callable
from random import Random
from typing import Final

import pytest

from tests.acl.compare_users import command
from tests.support.cluster import Client, Cluster

pytestmark = pytest.mark.slow

SECRET: Final = b"SECRET"
OTHERS: Final = {
    b"b": (b"SET", b"b", SECRET),
    b"r1": (b"RPUSH", b"r1", SECRET, b"x"),
    b"w": (b"HSET", b"w", b"x", SECRET),
    b"w1": (b"ZADD", b"w1", b"1", SECRET),
    b"x": (b"SADD", b"x", SECRET),
    b"1": (b"XADD", b"1", b"1-1", b"x", SECRET),
}
LOGINS: Final = frozenset({b"auth", b"hello", b"reset"})
"""With these, the client may become another user."""


def script_of(argv: list[bytes]) -> list[bytes]:
    """Let a script send the command."""
    return [b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0", *argv]


def attempts(random: Random, session: int, number: int) -> list[list[bytes]]:
    """Return a random command, wrapped in one of the ways to send it."""
    argv = command(random)
    while argv[0] in LOGINS:
        argv = command(random)
    way = random.randrange(8)
    if way == 0:
        return [script_of(argv)]
    if way == 1:
        return [[b"MULTI"], argv, script_of(argv), [b"EXEC"]]
    if way == 2:
        return [[b"RAFT.ONCE", b"%d" % session, b"%d" % number, *argv]]
    if way == 3:
        return [[b"GET", b"a"], argv, [b"GET", b"a"]]
    if way == 4:
        return [[b"MULTI"], argv, [b"EXEC"]]
    if way == 5:
        return [[b"MULTI"], script_of(argv), [b"EXEC"]]
    return [argv]


def received(client: Client) -> bytes:
    """Return everything that has arrived."""
    data = b""
    while not client.is_silent:
        more = client._file.read1(1 << 20)
        if not more:
            break
        data += more
    return data


def find_way(cluster: Cluster, rounds: int, seed: int, rules: str = "~a* &a* +@all -@dangerous") -> str | None:
    """Return the first commands that have read or changed another key. None: there are none."""
    admin = cluster.connect()
    admin.ask(f"acl setuser app on >pw {rules}")
    for argv in OTHERS.values():
        admin.call(*argv)
    session = admin.ask("raft.session open")
    dumps = [admin.call(b"DUMP", key) for key in OTHERS]
    for number in range(rounds):
        lines = attempts(Random(f"{seed} {number}"), session, number + 1)
        client = cluster.connect()
        client.ask("auth app pw")
        client.send(*lines)
        if SECRET in received(client):
            return f"{seed} {number} has read another key: {lines}"
        client.close()
        cluster.run()
        if [admin.call(b"DUMP", key) for key in OTHERS] != dumps:
            return f"{seed} {number} has changed another key: {lines}"
    return None


@pytest.mark.long
def test_there_is_no_way_around_users(make_cluster: Callable[..., Cluster]) -> None:
    assert find_way(make_cluster(), rounds=500, seed=1) is None


def test_a_way_would_be_found(make_cluster: Callable[..., Cluster]) -> None:
    found = find_way(make_cluster(), rounds=1000, seed=1, rules="~* +@all -@dangerous")
    assert found is not None
    assert "has changed another key" in found


if __name__ == "__main__":
    sys.exit(find_way(Cluster(), int(sys.argv[1]), int(sys.argv[2])))
