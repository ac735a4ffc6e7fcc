"""Which keys the machine chooses to delete when memory is full."""

import sys
from collections import OrderedDict
from itertools import accumulate
from random import Random
from zlib import crc32

import pytest

from raftkv.commands.replies import Error
from raftkv.machine.eviction import EvictionSettings
from raftkv.machine.internal_commands import EVICT, MALFORMED, evict_command, exec_command
from raftkv.redis import eviction
from raftkv.redis.engine.key_use import KeyUse, LastUses, UseCounts
from raftkv.redis.eviction import KeyEvictor
from raftkv.redis.machine import RedisMachine
from raftkv.settings import BY_NAME
from tests.redis_machine.casework import MachineClient
from tests.support.limits import use_tables_above


def client_with(policy: str, samples: int = 5) -> MachineClient:
    client = MachineClient()
    client.machine.evictor.follow_settings(EvictionSettings(policy, samples))
    return client


def make_room(client: MachineClient, wanted_bytes: int = 1) -> int:
    """Delete some keys, as the leader does. Return how many."""
    deletion = client.machine.evictor.choose(wanted_bytes)
    return 0 if deletion is None else client.call(*deletion.argv)


def names(client: MachineClient) -> list[bytes]:
    return sorted(client.call(b"KEYS", b"*"))


def fill(client: MachineClient) -> None:
    """Write 10 keys. Keys 0 to 4 expire: first 4, last 0. Key 3 is used least often. Key 7 has not been used for the
    longest time."""
    for number in range(10):
        client.call(b"SET", b"%d" % number, b"x" * 100)
        if number < 5:
            client.call(b"EXPIRE", b"%d" % number, b"%d" % (1000 - number))
    for number in (7, 3, 0, 1, 2, 4, 5, 6, 8, 9):
        client.advance(1000)
        for _ in range(1 if number == 3 else 100):
            client.call(b"GET", b"%d" % number)


@pytest.mark.parametrize(
    ("policy", "first"),
    [
        ("allkeys-lru", b"7"),
        ("volatile-lru", b"3"),
        ("allkeys-lfu", b"3"),
        ("volatile-lfu", b"3"),
        ("volatile-ttl", b"4"),
    ],
)
def test_the_policy_decides_which_key_is_deleted_first(policy: str, first: bytes) -> None:
    client = client_with(policy, samples=10)
    fill(client)
    before = names(client)
    assert make_room(client) == 1
    assert set(before) - set(names(client)) == {first}
    assert client.machine.info()["Stats"]["evicted_keys"] == "1"


@pytest.mark.parametrize(("policy", "first"), [("allkeys-lrm", b"a"), ("volatile-lrm", b"b")])
def test_lrm_deletes_what_was_written_longest_ago(policy: str, first: bytes) -> None:
    client = client_with(policy)
    for words in ([b"c", b"1"], [b"a", b"1"], [b"b", b"1", b"EX", b"99"], [b"c", b"2", b"EX", b"99"]):
        client.advance(1000)
        client.call(b"SET", *words)
    client.advance(1000)
    client.call(b"GET", first)
    client.call(*exec_command([[b"GET", first], [b"DEL", b"other"]], {}, []))
    client.machine.evictor.on_reads_elsewhere([crc32(first)])
    assert make_room(client) == 1
    assert first not in names(client)


def test_random_policies_delete_any_key() -> None:
    client = client_with("allkeys-random")
    fill(client)
    while names(client):
        assert make_room(client) == 1
    client = client_with("volatile-random")
    fill(client)
    while make_room(client):
        pass
    assert names(client) == [b"5", b"6", b"7", b"8", b"9"]


def test_the_number_of_deleted_keys_has_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    client = client_with("allkeys-lru", samples=1)
    fill(client)
    database = client.machine.keyspace.databases[0]
    assert make_room(client, sum(database.size_bytes(name, 0) for name in (b"7", b"3", b"0"))) == 3
    monkeypatch.setattr(eviction, "KEYS_MAX", 2)
    assert make_room(client, 10_000) == 2


@pytest.mark.long
@pytest.mark.parametrize("samples", [1, 5, 2**31 - 1])
@pytest.mark.parametrize("policy", [policy for policy in BY_NAME["redis.eviction_policy"].choices if "-" in policy])
def test_the_work_for_one_choice_has_a_limit(policy: str, samples: int, monkeypatch: pytest.MonkeyPatch) -> None:
    client = client_with(policy, samples)
    for number in range(5000):
        client.call(b"SET", b"%d" % number, b"x", b"EX", b"1000")
    rank, ranked = KeyEvictor._rank, []
    monkeypatch.setattr(KeyEvictor, "_rank", lambda *what: ranked.append(what) or rank(*what))
    choices = 0
    while make_room(client, 1 << 40):
        assert len(ranked) < 50_000
        ranked.clear()
        choices += 1
    assert names(client) == []
    assert choices < 200, "deleting must be faster than writing"


def test_keys_of_all_databases_are_candidates() -> None:
    client = client_with("allkeys-lru", samples=1)
    for client.database in (0, 3, 15):
        client.call(b"SET", b"key", b"x" * 500)
    assert make_room(client, 10_000) == 3


def test_a_chosen_key_stays_if_it_no_longer_expires() -> None:
    client = client_with("volatile-ttl")
    client.call(b"SET", b"a", b"x" * 1000, b"EX", b"100")
    deletion = client.machine.evictor.choose(1)
    assert deletion is not None
    client.call(b"PERSIST", b"a")
    assert client.call(*deletion.argv) == 0
    assert names(client) == [b"a"]


@pytest.mark.parametrize("table_keys", [100, 10_000])
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-random", "volatile-ttl"])
def test_all_keys_but_the_protected_ones_are_deleted(policy, table_keys, monkeypatch):
    use_tables_above(monkeypatch, table_keys)
    client, keys = client_with(policy), [b"%03d" % number for number in range(300)]
    for key in keys:
        client.call(b"SET", key, b"x", b"EX", b"100")
    for key in keys[:280]:
        client.call(b"BLESS", b"SET", key, b"NO-EVICT")
    deletion = client.machine.evictor.choose(1 << 20)
    for key in keys[280:290]:  # after the leader has chosen
        client.call(b"BLESS", b"SET", key, b"NO-EVICT")
    client.call(*deletion.argv)
    for _ in range(30):
        make_room(client, 1 << 20)
    assert names(client) == keys[:290]
    assert client.machine.evictor.choose(1) is None


def test_a_chosen_key_stays_if_it_has_been_used_since() -> None:
    client = client_with("allkeys-lru", samples=2)
    for number in range(4):
        client.call(b"SET", b"%d" % number, b"x" * 1000)
        client.advance(1000)
    assert make_room(client) == 1  # key 0; key 1 was also chosen, for later
    client.call(b"GET", b"1")
    assert make_room(client) == 1
    assert names(client) == [b"1", b"3"]


def test_the_memory_of_all_data_is_estimated_from_some_keys() -> None:
    client = client_with("allkeys-lru")
    assert client.machine.evictor.data_bytes() == 0
    fill(client)
    database = client.machine.keyspace.databases[0]
    assert client.machine.evictor.data_bytes() == sum(database.size_bytes(name, 0) for name in names(client))


def test_small_objects_that_are_no_data_are_counted() -> None:
    client = client_with("allkeys-lru")
    fill(client)
    stale = client.machine.evictor.idle_blocks()
    client.machine.evictor.on_reads([[b"GET", b"%d" % number] for number in range(100)], client.time_ms)
    assert client.machine.evictor.idle_blocks() == stale + 90, "the ten keys of `fill` were noted before"


def test_names_of_deleted_keys_are_freed() -> None:
    """The keys that may be deleted are listed once, and the list keeps their names. After FLUSHALL, the names of
    thirty thousand keys counted like values."""
    client = client_with("allkeys-lru")
    name = b"a name of its own"
    before = sys.getrefcount(name)
    for number in range(3000):
        client.call(b"SET", b"%d" % number, b"x")
    client.call(b"SET", name, b"x")
    make_room(client)  # its sample has every 13th key, and not the last one
    client.call(b"FLUSHALL")
    client.machine = client.machine  # the client forgets its commands
    while client.machine.free_memory():
        pass
    assert sys.getrefcount(name) == before


def test_a_snapshot_keeps_the_use_of_keys() -> None:
    client = client_with("allkeys-lru", samples=10)
    fill(client)
    client.machine.restore(client.machine.snapshot())
    make_room(client)
    assert b"7" not in names(client)


@pytest.mark.parametrize(
    "argument", [b"", b"x", b"\x92\x81\x00\x91\xa1a", evict_command({99: [b"a"]}, only_expiring=False)[1]]
)
def test_a_malformed_command_does_nothing(argument: bytes) -> None:
    client = MachineClient()
    client.call(b"SET", b"a", b"1")
    assert client.call(EVICT, argument) in (0, MALFORMED)
    assert names(client) == [b"a"]


def test_object_idletime_and_freq_answer_what_the_policy_knows() -> None:
    client = client_with("allkeys-lru")
    client.call(b"MSET", b"a", b"x", b"b", b"x")
    client.advance(10_000)
    client.call(b"MGET", b"b", b"missing")
    client.advance(2_000)
    for question in (b"TTL", b"EXISTS", b"TYPE"):  # these commands do not count as a use
        client.call(question, b"a")
    assert client.call(b"OBJECT", b"IDLETIME", b"a") == 12
    assert client.call(b"OBJECT", b"IDLETIME", b"b") == 2
    assert isinstance(client.call(b"OBJECT", b"FREQ", b"a"), Error)
    client.machine.evictor.follow_settings(EvictionSettings("volatile-lfu"))
    client.call(b"SET", b"a", b"x")
    assert client.call(b"OBJECT", b"FREQ", b"a") == 5
    client.call(b"GET", b"a")
    assert client.call(b"OBJECT", b"FREQ", b"a") == 6
    client.advance(120_000)
    client.call(b"GET", b"b")
    assert client.call(b"OBJECT", b"FREQ", b"a") == 4
    assert isinstance(client.call(b"OBJECT", b"IDLETIME", b"a"), Error)


@pytest.mark.parametrize("table", [LastUses(0), UseCounts(0, Random(1), log_factor=0, decay_minutes=1)])
def test_a_key_keeps_its_number_when_the_table_grows(table: KeyUse, monkeypatch: pytest.MonkeyPatch) -> None:
    """With log_factor 0, each use of a key counts."""
    monkeypatch.setattr("raftkv.redis.engine.key_use.PIECE_PLACES", 100_000)
    hashes = [crc32(b"%d" % number) for number in range(100)]
    for now_ms in range(0, 1000, 100):
        table.on_used(hashes, now_ms)
    table.on_used(hashes[:50], 1000)
    before = [table.rank(b"%d" % number) for number in range(100)]
    assert min(before[:50]) > max(before[50:])
    for _ in range(25):
        length = len(table._table)
        table.on_tick(1_000_000)
        assert len(table._table) == min(length + 100_000, 1 << 21)
        assert [table.rank(b"%d" % number) for number in range(100)] == before


def test_counts_are_decreased_piece_by_piece(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftkv.redis.engine.key_use.PIECE_PLACES", 1 << 14)
    table, keys = UseCounts(0, Random(1), log_factor=0, decay_minutes=1), [b"%d" % number for number in range(100)]
    table.on_used(map(crc32, keys), 0, is_write=True)
    table.on_used([], 120_000)
    assert set(map(table.rank, keys)) == {3, 5}
    for _ in range(5):
        table.on_tick(len(keys))
    assert set(map(table.rank, keys)) == {3}


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu"])
@pytest.mark.parametrize("question", [b"IDLETIME", b"FREQ"])
def test_scripts_do_not_see_the_use_of_keys(policy: str, question: bytes) -> None:
    """Each member knows something else about it, and a script may store the answer."""
    asking = b"EVAL", b"return redis.pcall('OBJECT', ARGV[1], 'a')", b"0", question
    clients = client_with(policy), client_with("noeviction")
    for client in clients:
        client.call(b"SET", b"a", b"x")
        client.advance(10_000)
    assert clients[0].call(*asking) == clients[1].call(*asking)


def zipf(keys: int, length: int) -> list[bytes]:
    """Names of `keys` keys, some of which are far more frequent than others."""
    weights = list(accumulate(1 / (rank + 1) for rank in range(keys)))
    return Random(1).choices([b"key:%d" % number for number in range(keys)], cum_weights=weights, k=length)


@pytest.mark.long
@pytest.mark.parametrize(
    ("policy", "least_share"), [("allkeys-lru", 0.97), ("allkeys-lfu", 0.97), ("allkeys-random", 0.9)]
)
def test_the_hit_rate_is_near_that_of_an_exact_lru(policy: str, least_share: float) -> None:
    capacity, exact, hits, exact_hits = 1000, OrderedDict[bytes, None](), 0, 0
    client = client_with(policy)
    values = client.machine.keyspace.databases[0].values
    for position, name in enumerate(zipf(2 * capacity, 15_000)):
        client.time_ms += 100
        is_counted = position > 5000
        exact_hits += is_counted and name in exact
        exact[name] = None
        exact.move_to_end(name)
        if len(exact) > capacity:
            exact.popitem(last=False)
        if client.call(b"GET", name) is not None:
            hits += is_counted
            continue
        client.call(b"SET", name, b"x" * 100)
        while len(values) > capacity:
            make_room(client)
    assert hits > least_share * exact_hits


def test_the_use_of_keys_is_noted_only_if_the_policy_needs_it() -> None:
    client = client_with("noeviction")
    fill(client)
    assert client.machine.keyspace.use is None
    assert client.machine.evictor.take_reads() == []
    assert isinstance(client.machine, RedisMachine)


def test_long_names_of_keys_do_not_make_a_huge_entry() -> None:
    """The longest possible name once came after others, and the entry was too large to be sent to other members."""
    client = client_with("allkeys-lru")
    long_name = b"x" * eviction.NAMES_BYTES_MAX
    for name in (b"a", long_name, b"b"):
        client.call(b"SET", name, b"x")
        client.advance(1000)
    assert [make_room(client, 1 << 30) for _ in range(3)] == [1, 1, 1]


@pytest.mark.parametrize("policy", ["allkeys-lru", "volatile-lru"])
def test_a_large_table_is_not_listed(policy: str, monkeypatch: pytest.MonkeyPatch) -> None:
    is_compiled = use_tables_above(monkeypatch, 100)
    client = client_with(policy)
    for number in range(4000):
        client.time_ms += 1
        client.call(b"SET", b"%d" % number, b"x" * 100, b"EX", b"1000")
    evictor = client.machine.evictor
    assert 4000 * 100 < evictor.data_bytes() < 4000 * 500
    assert make_room(client, 50_000) > 100
    assert bool(evictor._listing._keys) != is_compiled
    assert client.call(b"EXISTS", *(b"%d" % number for number in range(2000, 4000))) == 2000
    client.call(b"FLUSHALL")
    assert make_room(client) == 0
