"""Where the nodes of a stream end, beside a redis-server. ``XTRIM MAXLEN ~`` removes whole nodes, so clients see it.

Random streams have numbers, long texts, changing fields, and IDs far apart, because all of them change the size of a
node in Redis. Reads, deletions and a restart in between must not matter.
"""

from collections.abc import Iterator
from random import Random
from typing import Any

import pytest

from raftkv.machine.internal_commands import configure_command
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.casework import MachineClient
from tests.support.redis_server import RespConnection, start_redis_server

pytestmark = pytest.mark.redis

TOLD = ("length", "radix-tree-keys", "last-generated-id", "max-deleted-entry-id", "entries-added", "first-entry")
NUMBERS = (0, 5, 127, 128, 4095, -4096, -1, 40_000, 2**31, 2**40, -(2**62))
TEXTS = (b"", b"-", b"17.25", b"007", b"-0", b"x" * 63, b"y" * 64, b"z" * 125, b"5" * 30)


class Drawn:
    """Commands for one stream."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self._time_ms = self.random.choice((0, 5, 1_700_000_000_000))
        self._sequence = self.random.choice((0, 0, 3, 200, 2**40))
        self._step_ms = self.random.choice((0, 1, 100, 5000, 10**7))
        self._longest = self.random.choice((5, 30, 300, 3000))
        self._ids: list[bytes] = []

    def command(self) -> list[bytes]:
        kind = self.random.random()
        if kind < 0.93 or not self._ids:
            return self._xadd()
        if kind < 0.96:
            return [b"XDEL", b"s", *self.random.sample(self._ids, min(len(self._ids), self.random.choice((1, 5, 50))))]
        return [b"XRANGE", b"s", b"-", b"+", b"COUNT", b"3"]

    def _xadd(self) -> list[bytes]:
        random = self.random
        self._time_ms += random.randint(0, self._step_ms)
        self._sequence += 1 if random.random() < 0.9 else random.randint(1, 300)
        self._ids.append(b"%d-%d" % (self._time_ms, self._sequence))
        fields = [b"f"] if random.random() < 0.8 else random.choices((b"f", b"g", b"12"), k=random.randint(1, 4))
        length = b"%d" % random.randint(1, 400)
        options: list[list[bytes]] = [[]] * 20
        options += [[b"MAXLEN", b"~", length], [b"MAXLEN", length], [b"MINID", b"~", random.choice(self._ids)]]
        args = [arg for field in fields for arg in (field, self._value())]
        return [b"XADD", b"s", *random.choice(options), self._ids[-1], *args]

    def _value(self) -> bytes:
        kind = self.random.random()
        if kind < 0.3:
            return b"%d" % self.random.choice(NUMBERS)
        return self.random.choice(TEXTS) if kind < 0.4 else b"v" * self.random.randint(1, self._longest)


@pytest.fixture(scope="module")
def redis() -> Iterator[RespConnection]:
    with start_redis_server() as port, RespConnection(port, protocol=3) as connection:
        yield connection


def told(client: Any) -> dict[str, object]:
    found = client.call(b"XINFO", b"STREAM", b"s")
    return {name: found[name.encode()] for name in TOLD}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_nodes_end_where_they_end_in_redis(redis: RespConnection, seed: int) -> None:
    drawn, one, other = Drawn(seed), MachineClient(), MachineClient()
    redis.call(b"FLUSHALL")
    entries_max = drawn.random.choice((0, 5, 100, 100, 300))
    redis.call(b"CONFIG", b"SET", b"stream-node-max-entries", b"%d" % entries_max)
    for client in (one, other):
        client.call(*configure_command({"stream_node_max_entries": entries_max}))
    for number in range(300):
        command = drawn.command()
        assert one.call(*command) == redis.call(*command), command[:4]
        if command[0] != b"XRANGE":
            other.call(*command)
        if number % 50 == 49:
            assert told(one) == told(redis)
        if number == 150:  # the other member starts again
            machine = RedisMachine()
            machine.restore(other.machine.snapshot())
            other.machine = machine
    assert one.machine.state_hash() == other.machine.state_hash()
