"""Members whose sessions keep different replies, because a class has gained a field, have the same state."""

from dataclasses import dataclass

import pytest

import raftkv
from raftkv.replica.events import ConsistencyVerdict, StateDifference

pytestmark = pytest.mark.usefixtures("format_12")
"""Later formats keep the leader's reply."""


@dataclass
class Row:
    cents: int = 5


@dataclass
class RowWithNote:
    cents: int = 5
    note: str = ""


class Till(raftkv.Machine):
    rows: raftkv.Map[str, Row]

    @raftkv.write
    def pay(self) -> Row:
        return self.rows.setdefault("a", Row())


class TillWithNote(raftkv.Machine):
    name = "till"
    rows: raftkv.Map[str, RowWithNote]

    @raftkv.write
    def pay(self) -> RowWithNote:
        return self.rows.setdefault("a", RowWithNote())


@pytest.fixture
def cluster(make_cluster):
    """Member 3 has the new field."""
    cluster = make_cluster(voters=3, machine=f"{__name__}:Till")
    cluster._flags["machine"] = f"{__name__}:TillWithNote"
    cluster.restart(3)
    cluster.advance(500)
    client = cluster.connect()
    client.ask(f"RAFT.ONCE {client.ask('RAFT.SESSION OPEN')} 1 PAY")
    cluster.advance(200)
    return cluster


def session_at(cluster, member):
    [session] = cluster.replicas[member].system_machine.sessions.table.values()
    return session


def differing_members(cluster):
    cluster.connect().send([b"RAFT.VERIFY"])
    cluster.advance(500)
    [verdict] = [each for each in cluster.events[1] if isinstance(each, ConsistencyVerdict)]
    assert all(verdict.digests.values())
    return verdict.differing


def test_the_members_count_as_equal(cluster):
    assert session_at(cluster, 1).replies != session_at(cluster, 3).replies
    assert not differing_members(cluster)
    assert not any(isinstance(each, StateDifference) for each in cluster.events[3])


def test_the_applied_numbers_still_count(cluster):
    session_at(cluster, 3).applied.append(2)
    assert differing_members(cluster) == [3]
