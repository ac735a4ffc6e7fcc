"""Results that members must agree on, with and without numpy."""

import struct
from math import nextafter
from random import Random

from raftkv.commands.numbers import shortest_text
from raftkv.redis.math import hll
from raftkv.redis.types.string.bitmaps import count_ones


def doubles(chance):
    """Binary fractions may lie exactly between two shortest texts."""
    for exponent in range(-10, 20):
        scale = chance.choice([1, -1]) * 10.0**exponent
        yield from (scale, nextafter(scale, 0), nextafter(scale, 2 * scale), scale * chance.random())
        yield round(scale * chance.random(), chance.randrange(12))
        yield chance.getrandbits(chance.randint(40, 53)) / 2 ** chance.randrange(16)
        yield struct.unpack("<d", chance.randbytes(8))[0]


def dense_hyperloglog(chance):
    mask = chance.choice([0x00, 0x41, 0xFF])
    return hll.dense(hll.EMPTY)[: hll.HEADER_BYTES - 1] + bytes(byte & mask for byte in chance.randbytes(1 + 12_288))


def results(seed):
    chance = Random(seed)
    one, other = (hll.registers_of(dense_hyperloglog(chance)) for _ in range(2))
    both = hll.merged(one, other)
    ones = count_ones(chance.randbytes(chance.randrange(100_000)))
    stored = hll.with_merged(hll.dense(hll.EMPTY), both, 0)
    return one, stored, hll.estimate(one), hll.estimate(both), ones, [*map(shortest_text, doubles(chance))]
