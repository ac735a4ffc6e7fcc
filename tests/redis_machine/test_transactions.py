"""Transactions inside the machine: what EXEC executes, and which changes of watched keys make it fail.

Watches are part of the state: snapshots contain them, a replay restores them, their number is limited, and they end by
log time.
"""

from typing import Any

import pytest

from raftkv.commands.replies import NULL_ARRAY, OK, Error
from raftkv.machine.envelope import commands_in
from raftkv.machine.interface import ReadContext
from raftkv.machine.internal_commands import MALFORMED, WatchStamp, exec_command
from raftkv.redis import snapshot
from raftkv.redis.engine import watches
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.casework import NOT_INTEGER, START_MS, MachineClient, context, words


class Client(MachineClient):
    """Sends the two internal commands, as a connection does for its client."""

    def watch(self, *keys: bytes) -> list[WatchStamp]:
        stamp = self.call(b"WATCH", *keys)
        return [(self.database, key, stamp) for key in keys]

    def exec(
        self, *lines: str, watched: list[WatchStamp] | None = None, databases: dict[int, int] | None = None
    ) -> Any:
        return self.call(*exec_command([words(line) for line in lines], databases or {}, watched or []))

    def fails(self, watched: list[WatchStamp]) -> bool:
        """Return whether a transaction with these watched keys is refused."""
        reply = self.exec("PERSIST nothing", watched=watched)
        assert reply in (NULL_ARRAY, [0])
        return bool(reply == NULL_ARRAY)


@pytest.fixture
def client() -> Client:
    return Client()


# How EXEC executes commands


def test_commands_run_in_order_and_errors_are_elements(client: Client) -> None:
    replies = client.exec("SET a x", "INCR a", "NOSUCH", "GET", "APPEND a y", "GET a")
    assert replies[:2] == [OK, NOT_INTEGER]
    assert all(isinstance(reply, Error) for reply in replies[2:4])
    assert replies[4:] == [2, b"xy"]


def test_each_command_has_its_database(client: Client) -> None:
    assert client.exec("SET a zero", "SET a three", "GET a", "GET a", databases={1: 3, 2: 3}) == [
        OK,
        OK,
        b"three",
        b"zero",
    ]


def test_a_transaction_that_only_reads_needs_no_log(client: Client) -> None:
    client.call(b"SET", b"a", b"1")
    watched = client.watch(b"a")
    before = client.machine.state_hash()
    asked = exec_command([[b"GET", b"a"], [b"SET", b"a", b"2"]], {}, watched)
    [reply] = client.machine.handle_read(ReadContext(START_MS, {}), [asked])
    assert reply == [b"1", Error("ERR 'set' writes and must go through the log")]
    assert client.machine.state_hash() == before
    client.call(b"SET", b"a", b"1")
    assert client.machine.handle_read(ReadContext(START_MS, {}), [asked]) == [NULL_ARRAY]


def test_malformed_transactions_get_an_error(client: Client) -> None:
    assert client.call(b"EXEC", b"\xff\xff") == MALFORMED
    assert client.call(b"EXEC", b"") == MALFORMED
    assert client.exec("SET a 1", watched=[(99, b"a", 1)]) == NULL_ARRAY
    nested = exec_command([exec_command([[b"SET", b"a", b"1"]], {}, [])], {}, [])
    assert isinstance(client.call(*nested)[0], Error)
    assert client.call(b"GET", b"a") is None


def test_the_commands_of_a_transaction_can_be_listed() -> None:
    lines = [[b"GET", b"a"], [b"SET", b"a", b"1"]]
    assert commands_in(exec_command(lines, {}, [])) == lines
    assert commands_in([b"SET", b"a", b"1"]) == [[b"SET", b"a", b"1"]]
    assert commands_in([b"EXEC", b"?"]) == []
    assert commands_in([]) == [[]]


# Changes that the tables in test_watched_changes.py do not cover


def test_a_change_from_another_database(client: Client) -> None:
    client.call(*words("SET a 1"))
    client.database = 1
    watched = client.watch(b"a")
    client.database = 0
    client.call(*words("SET a 2"))
    assert not client.fails(watched)
    watched = client.watch(b"a")
    client.database = 1
    watched += client.watch(b"a")
    client.call(*words("SET a 3"))
    assert client.fails(watched)
    for line in ("MOVE a 1", "COPY a a DB 1", "FLUSHALL"):
        client.call(b"FLUSHALL")
        client.database = 0
        client.call(*words("SET a 1"))
        client.database = 1
        if line == "FLUSHALL":
            client.call(*words("SET a 1"))
        watched = client.watch(b"a")
        client.database = 0
        client.call(*words(line))
        assert client.fails(watched), line


def test_swapdb_changes_keys_that_exist_in_one_of_the_databases(client: Client) -> None:
    client.database = 1
    client.call(*words("SET there 1"))
    client.database = 0
    here, there, neither = client.watch(b"here"), client.watch(b"there"), client.watch(b"neither")
    client.call(*words("SWAPDB 0 1"))
    assert client.fails(there)
    assert not client.fails(here)
    assert not client.fails(neither)
    client.database = 1
    assert not client.machine.keyspace.databases[0].has_observers
    client.call(b"SET", b"x", b"1")
    assert not client.machine.keyspace.databases[1].has_observers


@pytest.mark.parametrize("before", ["FLUSHALL", "FLUSHDB", "SWAPDB 0 1", "SWAPDB 0 0"])
def test_a_missing_key_is_still_watched_after_flush_and_swapdb(client: Client, before: str) -> None:
    watched = client.watch(b"missing")
    client.call(*words(before))
    client.call(*words("SET missing 1"))
    assert client.fails(watched)


def test_swapdb_moves_the_key_index_with_the_keys(client: Client) -> None:
    """Writes on the fast way must know that they now have to update the index of the other database."""
    client.call(*words("SET a 1"))
    client.call(*words("SCAN 0"))
    client.call(*words("SWAPDB 0 1"))
    client.call(*words("SET here 1"))
    client.database = 1
    client.call(*words("SET b 1"))
    assert sorted(client.call(*words("SCAN 0"))[1]) == [b"a", b"b"]


def test_a_key_that_expired_before_watch_may_be_removed(client: Client) -> None:
    client.call(*words("SET a 1 PX 5"))
    client.time_ms += 5
    watched = client.watch(b"a")
    client.advance(1000)
    assert not client.fails(watched)


def test_an_expired_key_counts_as_deleted_before_it_is_removed(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """WATCH itself removes an expired key."""
    monkeypatch.setattr("raftkv.redis.engine.database.SWEEP_KEYS_MAX", 0)
    client.call(*words("SET a 1 PX 5"))
    watched = client.watch(b"a")
    client.advance(5)
    asked = exec_command([[b"GET", b"a"]], {}, watched)
    assert client.machine.handle_read(ReadContext(client.time_ms, {}), [asked]) == [NULL_ARRAY]
    late = client.watch(b"a")
    assert client.fails(watched)
    assert not client.fails(late)
    client.call(*words("SET b 1 PX 5"))
    client.advance(5)
    client.database = 1
    other = client.watch(b"b")
    client.call(*words("SWAPDB 0 1"))
    assert not client.fails(other)


def test_a_transaction_fails_only_through_changes_of_others(client: Client) -> None:
    first, second = client.watch(b"a"), client.watch(b"a")
    assert client.exec("SET a 1", "SET a 2", watched=first) == [OK, OK]
    assert client.exec("SET a 3", watched=second) == NULL_ARRAY
    assert client.call(b"GET", b"a") == b"2"


def test_watch_change_and_exec_in_one_entry(client: Client) -> None:
    """The order within the batch decides."""
    stamp = client.call(b"WATCH", b"a")
    batch = [[b"SET", b"b", b"1"], exec_command([[b"SET", b"a", b"1"]], {}, [(0, b"a", stamp)]), [b"WATCH", b"a"]]
    batch += [[b"SET", b"a", b"2"], exec_command([[b"SET", b"a", b"3"]], {}, [(0, b"a", stamp + 9)])]
    replies = client.machine.handle_write(context(9), batch)
    assert replies[1] == [OK]
    assert client.call(b"GET", b"a") == b"3"  # no client can know a future stamp, so the machine does not check for one


# How long a key is watched


def test_exec_ends_its_watches(client: Client) -> None:
    database = client.machine.keyspace.databases[0]
    first, second = client.watch(b"a", b"b"), client.watch(b"b")
    assert not database.has_observers, "writes to other keys stay on their fast paths"
    client.exec("SET x 1", watched=first)
    assert list(database.watched) == [b"b"]
    assert not client.fails(second)
    assert client.machine.keyspace.watches.count == client.machine.keyspace.watches.size_bytes == 0


def test_a_watch_has_a_time_limit(client: Client) -> None:
    watched = client.watch(b"a")
    client.advance(watches.WATCH_MS - 1)
    renewed = client.watch(b"b")
    client.advance(1)
    assert client.fails(watched)
    assert not client.fails(renewed)
    client.watch(b"c")
    client.advance(watches.WATCH_MS)
    assert not client.machine.keyspace.databases[0].watched


def test_a_new_watch_does_not_renew_an_ended_one(client: Client) -> None:
    """The key changed while nobody watched it. So the old watch must fail although the key is watched again, and its
    end must not end the new watch."""
    old = client.watch(b"a")
    client.advance(watches.WATCH_MS)
    client.call(*words("SET a changed"))
    new = client.watch(b"a")
    assert client.fails(old)
    assert not client.fails(new)


def test_the_oldest_watches_end_when_there_are_too_many(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "WATCHED_KEYS_MAX", 3)
    watched = {key: client.watch(key) for key in (b"a", b"b", b"c")}
    client.watch(b"a")
    client.database = 1
    client.watch(b"d")
    assert client.fails(watched[b"b"])
    assert not client.fails(watched[b"a"])
    assert not client.fails(watched[b"c"])
    monkeypatch.setattr(watches, "WATCHED_BYTES_MAX", 10)
    client.watch(b"12345")
    long = client.watch(b"123456789")
    assert not client.fails(long)
    assert client.fails(client.watch(b"12345678901"))


def test_each_entry_ends_only_some_watches(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "ENDED_MAX", 2)
    client.watch(b"a", b"b", b"c")
    client.advance(watches.WATCH_MS)
    assert client.machine.keyspace.watches.count == 1
    client.advance(0)
    assert client.machine.keyspace.watches.count == 0


# Watches are state


def restored(machine: RedisMachine) -> RedisMachine:
    again = RedisMachine()
    again.restore(iter(list(machine.snapshot())))
    return again


def test_a_restored_member_knows_the_watches(client: Client) -> None:
    client.call(*words("MSET a 1 b 1"))
    changed, same, missing = client.watch(b"a"), client.watch(b"b"), client.watch(b"missing")
    client.call(*words("SET a 2"))
    before = client.machine.state_hash()
    held = client.machine.keyspace.watches
    client.machine = restored(client.machine)
    assert client.machine.state_hash() == before
    again = client.machine.keyspace.watches
    assert (again.count, again.size_bytes) == (held.count, held.size_bytes) == (3, 9)
    assert client.fails(changed)
    assert not client.fails(same)
    client.call(*words("SET missing 1"))
    assert client.fails(missing)


def test_a_snapshot_has_the_watches_at_its_beginning(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "SLICE_KEYS_MAX", 2)
    watched = client.watch(b"a", b"b", b"c")
    before = client.machine.state_hash()
    slices = client.machine.snapshot()
    head = next(slices)
    client.call(*words("MSET a 1 b 1"))
    client.exec("GET a", watched=watched)
    client.watch(b"new")
    again = RedisMachine()
    again.restore(iter([head, *slices]))
    assert again.state_hash() == before


def test_the_hash_includes_the_watches(client: Client) -> None:
    other = Client()
    assert client.machine.state_hash() == other.machine.state_hash()
    client.call(b"WATCH", b"a")
    other.call(b"WATCH", b"b")
    assert client.machine.state_hash() != other.machine.state_hash()
    assert sum(client.machine.digests()) != sum(other.machine.digests())
    again = restored(client.machine)
    assert sum(client.machine.digests()) == sum(again.digests())
