"""A move checks the memory of its target, and reports its start and end. Group 2 (members 4 to 6) has database 1."""

import pytest

from raftkv.commands.replies import OK
from raftkv.replica.events import MoveChanged
from raftkv.replica.parts.eviction import Eviction
from raftkv.runtime.memory import PROGRAM, MemoryGauge
from raftkv.sharding.moves import room
from tests.support.replies import says
from tests.support.two_groups import groups as groups

MB = 1 << 20
KEYS = 60
"""Of 100 KB each, in databases 1 and 2. The target has room for about half of database 2."""


class DataGauge(MemoryGauge):
    """Shows the memory of the data. peak_bytes: the most that it has shown."""

    def __init__(self, replica) -> None:
        super().__init__()
        self._keyspace = replica.machine.keyspace
        self.peak_bytes = 0

    def used_bytes(self) -> int:
        databases = (*self._keyspace.databases, self._keyspace.hidden)
        return PROGRAM.size_bytes + sum(each.size_bytes(key, 0) for each in databases for key in each.values)

    def look(self, limit_bytes: int, now_ms: int) -> bool:
        self.peak_bytes = max(self.peak_bytes, self.used_bytes())
        self.excess_bytes = self.used_bytes() - limit_bytes if limit_bytes else 0
        return True


@pytest.fixture
def target(groups, monkeypatch):
    monkeypatch.setattr(Eviction, "uncounted_bytes", 0)
    for db in (1, 2):
        client = groups.connect(at=1, db=db)
        for number in range(KEYS):
            assert client.call(b"SET", b"k%d" % number, b"v" * 100_000) == OK
    frontend = groups.open(4)._frontend
    frontend.memory = DataGauge(frontend.replica)
    frontend.shared.change_here({"redis.memory_bytes_max": str(PROGRAM.size_bytes + 10 * MB)})
    assert client.ask("CONFIG SET maxmemory-policy allkeys-lru") == OK
    return frontend


def test_a_move_that_does_not_fit_copies_nothing(groups, target) -> None:
    used_bytes = target.memory.used_bytes()
    assert says(groups.connect().ask("RAFT.GROUP MOVE 2 2"), "MOVESTOPPED", "group 2 is full", "5 MB", "FORCE")
    assert target.memory.peak_bytes == used_bytes
    assert "group 2 is full" in groups.events[6][-1].reason
    assert groups.connect().ask("RAFT.GROUP MOVE 2 2 SLOTS 0 3000") == OK
    assert len(groups.keys_at(4, 1)) == KEYS


@pytest.mark.long
@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
def test_an_underestimated_move_stops_before_the_target_is_full(groups, target, monkeypatch, policy) -> None:
    monkeypatch.setattr(room, "SAMPLES", 1)
    assert groups.connect().ask(f"CONFIG SET maxmemory-policy {policy}") == OK
    assert says(groups.connect().ask("RAFT.GROUP MOVE 2 2"), "group 2 is full")
    assert target.memory.used_bytes() < target.memory.peak_bytes < target.settings.redis.memory_bytes_max
    assert len(groups.keys_at(4, 1)) == len(groups.keys_at(1, 2)) == KEYS


@pytest.mark.long
def test_a_forced_move_may_evict(groups, target) -> None:
    assert groups.connect().ask("RAFT.GROUP MOVE 2 2 FORCE") == OK
    groups.advance(1000)
    assert target.meter.evicted_keys


def test_each_member_reports_a_move_once(groups) -> None:
    groups.revive(3, 6)
    expected = [MoveChanged(1, 1, 2, 16384), MoveChanged(1, 1, 2, 16384, has_ended=True)]
    assert [groups.events[member] for member in groups.replicas] == [expected] * 6
