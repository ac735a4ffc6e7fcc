"""Old entries and snapshots, written by release 0.1.0, lead to the same state as they did then.

`tests/data/18050e3/redis_machine.bin` has some hundred entries with absurd writes (tests/hostile/extremes.py), and two
snapshots of the old code: one from the middle of this log, and one from its end. Members had machine version 1 at that
time.
"""

import zlib

import msgspec

from raftkv.redis.machine import RedisMachine
from tests.redis_machine.casework import START_MS, context
from tests.support.releases import data_of

DATA = data_of("0.1.0") / "redis_machine.bin"


def replay(machine: RedisMachine, log: list[list[list[bytes]]], first: int) -> None:
    for index, commands in enumerate(log[first:], first + 1):
        entry = context(index, START_MS + index)
        entry.version = 1
        machine.handle_write(entry, commands)


def restored(slices: list[bytes]) -> RedisMachine:
    machine = RedisMachine()
    machine.restore(iter(slices))
    return machine


def test_old_log_and_old_snapshots_lead_to_one_state() -> None:
    log, index, on_the_way, at_the_end = msgspec.msgpack.decode(
        zlib.decompress(DATA.read_bytes()), type=tuple[list[list[list[bytes]]], int, list[bytes], list[bytes]]
    )
    replayed, went_on = RedisMachine(), restored(on_the_way)
    replay(replayed, log, 0)
    replay(went_on, log, index)
    hashes = {machine.state_hash() for machine in (replayed, went_on, restored(at_the_end))}
    assert len(hashes) == 1
    assert len(replayed.keyspace.databases[0].values) > 5
