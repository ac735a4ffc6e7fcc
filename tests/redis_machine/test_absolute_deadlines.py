"""An absolute deadline follows the date, and a relative one the running time."""

from random import Random

import pytest

from raftkv.commands.replies import Error
from raftkv.redis.engine import database
from raftkv.redis.engine.deadlines import Dates
from raftkv.redis.engine.locks import KeySet, Locks
from raftkv.redis.engine.versions import ABSOLUTE_DEADLINES_SINCE
from raftkv.redis.machine import RedisMachine
from raftkv.redis.snapshot import records_in
from tests.redis_machine.casework import START_MS, MachineClient, context

HOUR_MS = 3_600_000
AT_MS = START_MS + HOUR_MS
AT_S = AT_MS // 1000


def ask(client, line):
    reply = client.call(*line.encode().split())
    assert not isinstance(reply, Error), (line, reply)
    return reply


def set_date(client, ahead_ms):
    client.date_ahead_ms = ahead_ms
    client.advance(0)


def restart(client):
    restored = RedisMachine()
    restored.restore(iter(list(client.machine.snapshot())))
    assert sum(restored.digests()) == sum(client.machine.digests())
    assert restored.deadline_ms() == client.machine.deadline_ms()
    client.machine = restored


ABSOLUTE = [
    f"SET a 1 EXAT {AT_S}",
    f"SET a 1 NX PXAT {AT_MS}",
    f"MSETEX 1 a 1 PXAT {AT_MS}",
    f"INCREX a PXAT {AT_MS}",
    f"SET a 1|EXPIREAT a {AT_S}",
    f"SET a 1 EX 5|PEXPIREAT a {AT_MS} GT",
    f"SET a 1|GETEX a PXAT {AT_MS}",
    f"SET a 1 PXAT {AT_MS}|SET a 2 KEEPTTL|INCR a",
    f"SET b 1 PXAT {AT_MS}|RENAME b a",
    f"SET b 1 PXAT {AT_MS}|COPY b a",
    f"HSET a f 1|HEXPIREAT a {AT_S} FIELDS 1 f",
    f"HSET a f 1|HGETEX a PXAT {AT_MS} FIELDS 1 f",
    f"HSETEX a EX 5 FIELDS 1 f 1|HSETEX a PXAT {AT_MS} FIELDS 1 f 1",
    f"HSETEX b PXAT {AT_MS} FIELDS 1 f 1|COPY b a",
]


@pytest.mark.parametrize("lines", ABSOLUTE)
def test_an_absolute_deadline_follows_the_date(lines):
    client = MachineClient()
    for line in lines.split("|"):
        ask(client, line)
    for ahead_ms in (-8 * HOUR_MS, HOUR_MS - 1):
        set_date(client, ahead_ms)
        restart(client)
        assert client.machine.deadline_ms() == AT_MS - ahead_ms
        if lines.startswith("H"):
            shown = [*ask(client, "HPEXPIRETIME a FIELDS 1 f"), *ask(client, "HPTTL a FIELDS 1 f")]
        else:
            shown = [ask(client, "PEXPIRETIME a"), ask(client, "PTTL a")]
        assert shown == [AT_MS, HOUR_MS - ahead_ms]
    set_date(client, HOUR_MS)
    assert ask(client, "EXISTS a") == 0


@pytest.mark.parametrize(
    "lines", ["SET a 1 EX 3600", f"SET a 1 PXAT {AT_MS}|EXPIRE a 3600", "HSETEX a EX 3600 FIELDS 1 f 1"]
)
def test_a_relative_deadline_ignores_the_date(lines):
    client = MachineClient()
    for line in lines.split("|"):
        ask(client, line)
    set_date(client, 8 * HOUR_MS)
    client.advance(HOUR_MS - 1)
    assert ask(client, "EXISTS a") == 1
    client.advance(1)
    assert ask(client, "EXISTS a") == 0


def test_restore_takes_dates_for_absolute_deadlines():
    client = MachineClient()
    set_date(client, 5000)
    ask(client, "SET string 1")
    ask(client, f"HSETEX hash PXAT {AT_MS} FIELDS 1 f 1")
    string, with_field = ask(client, "DUMP string"), ask(client, "DUMP hash")
    client.call(b"RESTORE", b"absolute", b"%d" % AT_MS, string, b"ABSTTL")
    client.call(b"RESTORE", b"relative", b"%d" % HOUR_MS, string)
    client.call(b"RESTORE", b"field", b"0", with_field)
    assert ask(client, "HPEXPIRETIME field FIELDS 1 f") == [AT_MS]
    set_date(client, 8 * HOUR_MS)
    assert [ask(client, f"EXISTS {key}") for key in ("absolute", "relative", "field")] == [0, 1, 0]


def test_conditions_and_the_mean_compare_both_kinds():
    client = MachineClient()
    ask(client, f"SET a 1 PXAT {AT_MS}")
    ask(client, "SET b 1 PX 1000")
    set_date(client, HOUR_MS - 3000)
    assert "avg_ttl=2000," in str(client.machine.info())
    assert [ask(client, f"PEXPIRE a 3000 {condition}") for condition in ("GT", "LT")] == [0, 0]
    assert [ask(client, f"PEXPIREAT b {AT_MS} {condition}") for condition in ("LT", "GT")] == [0, 1]


@pytest.mark.parametrize("command", ["PEXPIRE", "PEXPIREAT"])
def test_a_time_long_ago_is_not_taken_for_a_date(command):
    client = MachineClient()
    ask(client, "SET a 1")
    assert ask(client, f"{command} a {-3 * 2**50}") == 1
    assert ask(client, "EXISTS a") == 0


@pytest.mark.parametrize("line", [f"SET a 1 PXAT {AT_MS}", f"HSETEX a PXAT {AT_MS} FIELDS 1 f 1"])
def test_the_date_stands_still_for_a_locked_key(line):
    client = MachineClient()
    ask(client, line)
    ask(client, line.replace(" a ", " b "))
    clocks = {1: (Locks([KeySet(0, [b"a"])]), client.time_ms)}
    client.machine.keyspace.stopped_clocks = clocks
    client.advance(1)
    set_date(client, 8 * HOUR_MS)
    set_date(client, 9 * HOUR_MS)
    assert (ask(client, "KEYS *"), client.machine.deadline_ms()) == ([b"a"], None)
    clocks.clear()
    client.advance(0)
    assert ask(client, "DBSIZE") == 0


def test_older_entries_store_a_running_time_and_no_date():
    machine = RedisMachine()
    for ahead_ms, command in ((5, [b"SET", b"a", b"1", b"PXAT", b"%d" % AT_MS]), (8 * HOUR_MS, [b"INCR", b"a"])):
        entry = context(ahead_ms, date_ahead_ms=ahead_ms)
        entry.version = ABSOLUTE_DEADLINES_SINCE - 1
        machine.handle_write(entry, [command])
    assert machine.keyspace.databases[0].expires == {b"a": AT_MS - 5}
    assert Dates not in {type(record) for each in machine.snapshot() for record in records_in(each)}


@pytest.mark.parametrize("seed", range(4))
def test_mixed_deadlines_agree_with_a_model(seed, monkeypatch):
    """An entry removes few keys and fields, so reads meet overdue ones. The large hash has an order of its own."""
    monkeypatch.setattr(database, "SWEEP_KEYS_MAX", 2)
    monkeypatch.setattr(database, "SWEEP_FIELDS_MAX", 2)
    chance, client, model = Random(seed), MachineClient(), {}
    places = [(f"k{n}", None) for n in range(40)] + [("large", n) for n in range(90)] + [("small", n) for n in range(9)]

    def left_ms(place):
        is_absolute, end_ms = model[place]
        return end_ms - client.time_ms - is_absolute * client.date_ahead_ms

    for step in range(40):
        for key, field in chance.sample(places, 50):
            is_absolute, after_ms = chance.random() < 0.5, chance.randint(1, 100)
            end_ms = client.time_ms + after_ms + is_absolute * client.date_ahead_ms
            model[key, field] = is_absolute, end_ms
            option = f"PXAT {end_ms}" if is_absolute else f"PX {after_ms}"
            ask(client, f"SET {key} 1 {option}" if field is None else f"HSETEX {key} {option} FIELDS 1 {field} 1")
        assert client.machine.deadline_ms() <= client.time_ms + min(map(left_ms, model))
        client.date_ahead_ms += chance.randrange(40)
        client.advance(chance.randrange(40))
        if step % 5 == 0:
            restart(client)
        model = {place: end for place, end in model.items() if left_ms(place) > 0}
        assert sorted(ask(client, "KEYS *")) == sorted({key.encode() for key, _ in model})
        assert ask(client, "HLEN large") == sum(key == "large" for key, _ in model)
        for key, field in places:
            [ttl_ms] = [ask(client, f"PTTL {key}")] if field is None else ask(client, f"HPTTL {key} FIELDS 1 {field}")
            assert ttl_ms == (left_ms((key, field)) if (key, field) in model else -2)
    while client.machine.deadline_ms() <= client.time_ms:
        client.advance(0)
    assert client.machine.deadline_ms() == client.time_ms + min(map(left_ms, model))
