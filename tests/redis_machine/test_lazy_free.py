"""Discarded values are freed as fast as commands make them, and deleting alone frees little at a time."""

import pytest

from raftkv.commands.replies import Error
from raftkv.machine.internal_commands import exec_command
from raftkv.redis.engine import lazy_free
from tests.redis_machine.casework import MachineClient
from tests.support.limits import use_tables_above

MEMBERS, ROUNDS = 10_000, 20
NAMES = [b"%d:" % number for number in range(MEMBERS)]
PAIRS = [word for name in NAMES for word in (b"1", name)]
LOOPS = {
    "set": ([b"SADD", b"a", *NAMES], b"SUNIONSTORE b a"),
    "hash": ([b"HSET", b"a", *reversed(PAIRS)], b"COPY a b REPLACE"),
    "sorted set": ([b"ZADD", b"a", *PAIRS], b"COPY a b REPLACE"),
    "list": ([b"RPUSH", b"a", *NAMES], b"SORT a BY nosort STORE b"),
}


@pytest.fixture(autouse=True)
def little_growth(monkeypatch) -> None:
    monkeypatch.setattr(lazy_free, "GROWTH_BYTES_MIN", 100_000)
    monkeypatch.setattr(lazy_free, "GROWTH_SHARE", 1 << 40)


@pytest.fixture(params=["measured", "counted"])
def both_paces(request, monkeypatch) -> None:
    """The real measure is a sample of all memory of pytest. tests/integration/test_memory_limit.py covers it."""
    live_bytes = (lambda: 80 * lazy_free.members_waiting()) if request.param == "measured" else None
    monkeypatch.setattr(lazy_free.pace, "live_bytes", live_bytes)


def repeat(client: MachineClient, argv: list[bytes], way: str) -> None:
    commands = {
        "entries": [argv] * ROUNDS,
        "transaction": [exec_command([argv] * ROUNDS, {}, [])],
        "script": [[b"EVAL", b"for i = 1, %d do redis.call(unpack(ARGV)) end" % ROUNDS, b"0", *argv]],
    }
    for command in commands[way]:
        assert not isinstance(client.call(*command), Error)


@pytest.mark.long
@pytest.mark.usefixtures("both_paces")
@pytest.mark.parametrize("way", ["entries", "transaction", "script"])
@pytest.mark.parametrize("kind", LOOPS)
def test_replaced_values_do_not_pile_up(kind, way, monkeypatch) -> None:
    if kind == "hash":
        use_tables_above(monkeypatch, MEMBERS // 2)
    client, (fill, replace) = MachineClient(), LOOPS[kind]
    client.call(*fill)
    repeat(client, replace.split(), way)
    assert 0 < lazy_free.members_waiting() < 5 * MEMBERS


def test_only_growth_hurries_the_freeing(monkeypatch) -> None:
    client, keys = MachineClient(), [b"%d" % number for number in range(10)]
    for key in keys:
        client.call(b"SADD", key, *NAMES)
    monkeypatch.setattr(lazy_free.pace, "live_bytes", lambda: 80 * 10 * MEMBERS)
    client.call(b"DEL", *keys)
    assert lazy_free.members_waiting() == 10 * MEMBERS
    monkeypatch.setattr(lazy_free.pace, "live_bytes", lambda: 80 * (5 * MEMBERS + lazy_free.members_waiting()))
    client.advance(0)
    assert 4 * MEMBERS < lazy_free.members_waiting() < 5 * MEMBERS


def test_values_that_were_read_do_not_wait_for_the_next_entry() -> None:
    client = MachineClient()
    client.call(b"SADD", b"a", *NAMES[:2000])
    script = b"for i = 1, 20 do redis.call('sunionstore', 'b', 'a') redis.call('smembers', 'b') end"
    assert client.call(b"EVAL", script, b"0") is None
    assert 0 < len(client.machine.keyspace._frozen) <= 2
    client.machine.free_memory()
    assert not client.machine.keyspace._frozen


def test_a_snapshot_counts_what_it_holds_until_it_has_written_it() -> None:
    client = MachineClient()
    evictor = client.machine.evictor
    client.call(b"MSET", *(word for name in NAMES[:2000] for word in (name, b"x" * 100)))
    data_bytes, slices = evictor.data_bytes(), client.machine.snapshot()
    next(slices)
    client.call(b"DEL", *NAMES[:2000])
    assert evictor.held_bytes() == pytest.approx(data_bytes, rel=0.2)
    assert min(filter(None, (evictor.held_bytes() for _ in slices))) < data_bytes / 2
