"""The memory limit without maxmemory. tests/integration/test_memory_limit.py has real members."""

import pytest

from raftkv import config
from raftkv.commands.failures import AUTOMATIC_MEMORY_FULL as OOM
from raftkv.commands.replies import OK
from raftkv.replica.parts.eviction import Eviction
from raftkv.runtime import memory, memory_limit
from raftkv.settings import DEFAULTS

MB = 1024 * 1024
SHARE = "redis.memory_percent_max"


@pytest.fixture(autouse=True)
def served_in_1000_mb(monkeypatch) -> None:
    monkeypatch.setattr(memory.PROGRAM, "is_member", True)
    monkeypatch.setattr(memory.PROGRAM, "size_bytes", 70 * MB)
    monkeypatch.setattr(memory_limit, "available_bytes", lambda: 1000 * MB)


@pytest.fixture(params=[1, 2], ids=["leader", "follower"])
def client_at(request, make_cluster, monkeypatch):
    """Returns a function that sets the memory of all members, and returns a client."""
    cluster = make_cluster(voters=3)
    cluster.open(2)
    client = cluster.connect(at=request.param)

    def at(used_mb: int, resident_mb: int = 0):
        monkeypatch.setattr(memory, "resident_bytes", lambda: (resident_mb or used_mb) * MB)
        monkeypatch.setattr(memory.MemoryGauge, "used_bytes", lambda _: used_mb * MB)
        monkeypatch.setattr(memory, "release_free_pages", lambda: None)
        cluster.advance(300)
        return client

    assert at(100).pipeline("CONFIG SET redis-memory-percent-max 50", "RPUSH jobs a b", "SET k 1") == [OK, 2, OK]
    return at


def test_it_refuses_growth_and_never_evicts(client_at) -> None:
    assert client_at(490).pipeline("CONFIG SET maxmemory-policy allkeys-lru", "SET k 2") == [OK, OK]
    assert client_at(510).pipeline("SET k 3", "DBSIZE") == [OOM, 2]
    assert client_at(490).ask("SET k 3") == OK


def test_transactions_run_unless_they_grow(client_at) -> None:
    client = client_at(510)
    assert client.pipeline("MULTI", "LPOP jobs", "SET k 2", "EXEC")[-1].text.endswith(OOM.text)
    assert client.pipeline("MULTI", "GET k", "EXEC")[-1] == [b"1"]
    assert client.pipeline("WATCH k", "MULTI", "LPOP jobs", "DEL k", "EXEC")[-1] == [b"a", 1]
    assert client.ask("BLPOP jobs 0") == [b"jobs", b"b"]


@pytest.mark.parametrize("change", ["redis-memory-percent-max 60", "redis-memory-percent-max 0", "maxmemory 600mb"])
def test_it_can_be_raised_switched_off_or_replaced(client_at, change) -> None:
    assert client_at(510).pipeline("SET k 2", f"CONFIG SET {change}") == [OOM, OK]
    assert client_at(510).ask("SET k 2") == OK


def test_snapshots_and_fragmentation_may_take_a_part_of_the_rest(client_at, monkeypatch) -> None:
    assert client_at(490, resident_mb=650).ask("SET k 2") == OK
    assert client_at(490, resident_mb=700).ask("SET k 2") == OOM
    monkeypatch.setattr(Eviction, "held_bytes", 300 * MB)
    assert client_at(650).ask("SET k 2") == OK
    assert client_at(700).ask("SET k 2") == OOM


@pytest.mark.parametrize(
    ("given", "logged"),
    [({}, "50"), ({SHARE: "0"}, "0"), ({SHARE: "70"}, "70"), ({"machine.class": "shop:Shop"}, None)],
)
def test_what_a_new_cluster_logs(given, logged) -> None:
    assert memory_limit.founding_settings(config.overridden(DEFAULTS, given)).get(SHARE) == logged


def test_embedded_members_have_none(monkeypatch) -> None:
    monkeypatch.setattr(memory.PROGRAM, "is_member", False)
    assert not memory_limit.founding_settings(DEFAULTS)
    assert not memory_limit.automatic_limit_bytes(config.overridden(DEFAULTS, {SHARE: "50"}))


def test_a_tiny_share_leaves_room_for_data() -> None:
    assert memory_limit.automatic_limit_bytes(config.overridden(DEFAULTS, {SHARE: "1"})) == (70 + 16 + 16) * MB
