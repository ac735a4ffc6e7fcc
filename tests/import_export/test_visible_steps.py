"""What clients see between the transactions that build a large key."""

from functools import partial

import pytest
import trio
from msgspec import structs

from raftkv.commands.keys import hash_slot
from raftkv.import_export import loading, values
from raftkv.import_export.applying import position_to_apply
from raftkv.import_export.carrier import Position, State
from raftkv.import_export.layout import Layout
from raftkv.import_export.own_keys import temporary_name
from tests.import_export.files import key, rdb, store
from tests.redis_machine.casework import MachineClient
from tests.support.carrier import MachineCarrier, load


class WatchedCarrier(MachineCarrier):
    """Sends a client's commands after each transaction, and keeps their replies."""

    def __init__(self, *lines):
        super().__init__()
        self.seen = {line: [] for line in lines}

    async def carry(self, steps):
        outcomes = await super().carry(steps)
        for line, replies in self.seen.items():
            replies.append(self.call(0, *line.split()))
        return outcomes


def filled(lines):
    source = MachineClient()
    for line in lines:
        source.call(*line.encode().split())
    return source


def file_of(tmp_path, source):
    return store(tmp_path, rdb(14, key(b"k", source.call(b"DUMP", b"k"))))


def watch(tmp_path, source, carrier, *, replace=False):
    assert load(carrier, file_of(tmp_path, source), replace=replace).is_complete
    assert any(step.position.half for step in carrier.steps)
    return carrier.seen.values()


@pytest.fixture(autouse=True)
def smallest_steps(monkeypatch):
    monkeypatch.setattr(values, "PART_BYTES", 2)
    monkeypatch.setattr(loading, "BATCH_COMMANDS_MAX", 1)


JOBS = [*(f"XADD k {number} job {number}" for number in range(1, 7)), "XGROUP CREATE k g 0", "XGROUP CREATE k h 0"]


@pytest.mark.parametrize(
    ("lines", "read"),
    [
        (["SET k abcdefghij"], "GET k"),
        (["RPUSH k a b c d"], "LRANGE k 0 -1"),
        (["SADD k aa bb cc dd"], "SCARD k"),
        ([f"HSET k a 1 b 2 c {'x' * 100}"], "HLEN k"),
        ([f"ZADD k 1 a 2 b 3 {'x' * 100}"], "ZRANGE k 0 -1"),
        ([*JOBS, "XREADGROUP GROUP g w STREAMS k >", "XTRIM k MINID 4"], "XRANGE k - +"),
    ],
)
def test_a_key_is_absent_or_whole(tmp_path, lines, read):
    source = filled(lines)
    counts, replies, keys = watch(tmp_path, source, WatchedCarrier("EXISTS k", read, "KEYS *"))
    assert counts == [0] * (len(counts) - 1) + [1]
    assert replies[-1] == source.call(*read.encode().split())
    assert keys[-1] == [b"k"]


def test_the_old_value_stays_until_the_new_one_is_whole(tmp_path):
    carrier = WatchedCarrier("GET k")
    carrier.call(0, "SET", "k", "old")
    [texts] = watch(tmp_path, filled(["SET k abcdefghij"]), carrier, replace=True)
    assert texts == [b"old"] * (len(texts) - 1) + [b"abcdefghij"]


def test_a_key_that_a_client_writes_meanwhile_stays(tmp_path):
    carrier = WatchedCarrier("SET k new NX")
    report = load(carrier, file_of(tmp_path, filled(["SET k abcdefghij"])))
    assert report.skipped == {loading.EXISTS: 1}
    assert (carrier.call(0, "KEYS", "*"), carrier.call(0, "GET", "k")) == ([b"k"], b"new")


def test_a_value_with_a_refused_part_replaces_nothing(tmp_path):
    carrier = WatchedCarrier(f"RPUSH {temporary_name(Layout(), 0, b'k').decode()} x")
    carrier.call(0, "SET", "k", "old")
    assert not load(carrier, file_of(tmp_path, filled(["SET k abcdefghij"])), replace=True).is_complete
    assert carrier.call(0, "GET", "k") == b"old"


def test_a_value_that_expires_meanwhile_is_no_loss(tmp_path):
    carrier = WatchedCarrier(f"DEL {temporary_name(Layout(), 0, b'k').decode()}")
    assert load(carrier, file_of(tmp_path, filled(["SET k abcdefghij"]))).skipped == {loading.EXPIRED: 1}


def test_a_consumer_gets_no_acknowledged_message(tmp_path):
    done = filled([*JOBS, "XREADGROUP GROUP g w COUNT 4 STREAMS k >", "XACK k g 1 2 4"])
    [replies] = watch(tmp_path, done, WatchedCarrier("XREADGROUP GROUP g w STREAMS k >"))
    assert not any("job" in str(reply) for reply in replies[:-1])
    assert [f"b'{number}-0'" in str(replies[-1]) for number in range(1, 7)] == [False] * 4 + [True] * 2


@pytest.mark.parametrize("prefix", [b"", b"app:", b"app:{", b"app:{tag}", b"app:{}"])
@pytest.mark.parametrize("rest", [b"", b"k", b"{other}k", b"k}", b"{}"])
def test_the_temporary_name_has_the_slot_and_the_prefix_of_its_key(prefix, rest):
    layout = Layout(prefixes=frozenset({(0, prefix[:2]), (0, prefix), (1, prefix + rest)}))
    name = temporary_name(layout, 0, prefix + rest)
    assert name.startswith(prefix + b"raftkv:import:")
    assert hash_slot(name) == hash_slot(prefix + rest)


def test_a_resumed_import_of_a_running_redis_deletes_the_temporary_key():
    position = Position(source="redis://source", history="known", offset=7, again=(b"k",))

    class Interrupted(MachineCarrier):
        async def open(self):
            return State("earlier", 1, structs.replace(position, half=(0, b"temporary")))

    carrier = Interrupted()
    carrier.call(0, "SET", "temporary", "abc")
    assert trio.run(partial(position_to_apply, carrier, position.source, replace=False)) == position
    assert carrier.call(0, "KEYS", "*") == []
