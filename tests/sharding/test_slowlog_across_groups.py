"""A command for another shard is in one SLOWLOG, that of its client's member, and is counted once."""

from itertools import count

import pytest

from raftkv.commands.replies import OK
from tests.support.two_groups import groups as groups

SCRIPT = "EVAL return(redis.call('incr',KEYS[1])) 1 k"


@pytest.fixture
def client(groups):
    """A client of member 2 in the database of group 2, where all commands are slow."""
    for member in (4, 5, 6):
        groups.open(member)
        groups.replicas[member].meter._clock_ns = count(0, 11_000_000).__next__
    client = groups.connect(at=2, db=1)
    assert client.ask("CLIENT SETNAME app") == OK
    return client


def logged(groups, line):
    """Return (member, name of the client) for each entry of this command."""
    groups.advance(500)
    entries = [(member, each) for member in groups.replicas for each in groups.connect(at=member).ask("SLOWLOG GET")]
    return [(member, each[5]) for member, each in entries if each[3] == line.encode().split()]


@pytest.mark.long
@pytest.mark.parametrize("line", [SCRIPT, "KEYS *", "SET k v"])
def test_a_command_is_logged_with_its_client(groups, client, line) -> None:
    client.ask(line)
    assert logged(groups, line) == [(2, b"app")]


def test_a_command_in_a_transaction_is_logged_and_counted_once(groups, client) -> None:
    assert client.pipeline("MULTI", SCRIPT, "EXEC")[-1] == [1]
    assert logged(groups, SCRIPT) == [(2, b"app")]
    assert [groups.replicas[member].meter.calls_of(["eval"]) for member in (4, 5, 6)] == [1, 0, 0]


@pytest.mark.long
def test_a_part_of_a_cross_shard_transaction_is_logged_by_its_leader(groups, client) -> None:
    assert client.ask("RAFT.GROUP MOVE 1 1 SLOTS 8192 16383") == OK
    assert client.pipeline("MULTI", SCRIPT, "INCR a", "EXEC")[-1] == [1, 1]
    assert logged(groups, SCRIPT) == [(4, b"")]
