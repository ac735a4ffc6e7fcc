"""Hash a state whose parts have no fixed order: hash each part, and add up the hashes (`StateMachine.digests`).

The sum detects divergence from bugs and faulty RAM. It is not meant to resist deliberate collisions.
"""

import hashlib
from typing import Final, Protocol

HASH_MODULUS: Final = 1 << 256

EFFECTS_OF: Final = "the effects of "
"""Precedes a command's name in the change digest of its durable effects (`Context.record_change`)."""


class Hasher(Protocol):
    """A hash object of hashlib."""

    def update(self, data: bytes, /) -> None: ...

    def digest(self) -> bytes: ...


def new_hash(data: bytes = b"") -> Hasher:
    """Start an incremental hash of one part. Pass the result to `hash_number`."""
    return hashlib.blake2b(data, digest_size=32)


def hash_number(finished: Hasher) -> int:
    """Return a finished hash as a number for the sum."""
    return int.from_bytes(finished.digest(), "big")


def part_hash(data: bytes) -> int:
    """Return the number that one part adds to the sum."""
    return hash_number(new_hash(data))


def sum_bytes(total: int) -> bytes:
    """Return the sum as 32 bytes."""
    return (total % HASH_MODULUS).to_bytes(32, "big")
