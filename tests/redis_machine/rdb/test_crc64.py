"""The checksum: its standard check value, and that the fast way (folding) gives the same result as the slow one."""

from random import Random

import pytest

from raftkv.redis.rdb.crc64 import DISTANCES, crc64

_POLYNOMIAL = 0xAD93D23594C935A9
"""The polynomial of Jones, with the highest power first."""


def bit_by_bit(data: bytes) -> int:
    """Compute the checksum as textbooks do: bit by bit, the lowest bit of each byte first."""
    register = 0
    for byte in data:
        for place in range(8):
            carry = register & 1 ^ byte >> place & 1
            register = register >> 1 ^ (int(f"{_POLYNOMIAL:064b}"[::-1], 2) if carry else 0)
    return register


def test_the_check_value() -> None:
    assert crc64(b"123456789") == 0xE9C6D914C4B8D9CA
    assert crc64(b"") == 0


@pytest.mark.slow
@pytest.mark.parametrize("distance", DISTANCES)
@pytest.mark.parametrize("blocks", [1, 2, 3, 5])
@pytest.mark.parametrize("more", [-1, 0, 1, 7, 8, 9])
def test_folding_gives_the_same_checksum(distance: int, blocks: int, more: int) -> None:
    data = Random(blocks).randbytes(blocks * distance + more)
    assert crc64(data) == bit_by_bit(data)
