"""Files that Redis 8.12.2 and Valkey 9.2.2 have written after the commands of `content`, with these settings:

redis-8.12.*       hash-min-template-entries 2, bitmap-default-roaring yes. The append-only file has no preamble
valkey-9.2-*.rdb   rdbcompression lz4 or zstd. Both also have the path hash "paths"
"""

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from pyroaring import BitMap64

from tests.redis_machine.rdb.made import payload, string

DATA = Path(__file__).with_name("data")
LATE_MS = 9_999_999_999_999


def bitmap_payload(length_bytes: int, offsets: Iterable[int]) -> bytes:
    return payload(33, b"\x81" + length_bytes.to_bytes(8), string(BitMap64(offsets).serialize()))


def content() -> Iterator[list[bytes]]:
    lines = [
        "SET word hello",
        "RPUSH list a b 3",
        *(f"HSET user:{number} age {number} name n{number}" for number in range(3)),
        f"HSET long-value age 1 name {'v' * 100}",
        f"HSET long-name {'f' * 100} 1 name 2",
        f"HSET both-long {'f' * 100} 1 name {'v' * 100}",
        "SETBIT bits 7 1",
        "SETBIT bits 70000 1",
        "SETBIT bits 80000 0",
        "SETBIT zeros 100 0",
        "SETBIT sparse 9 1",
        "SETBIT sparse 3000000 1",
        f"SET pattern {'U' * 8192}{'A' * 8192}{'w' * 8192}",
        "SETBIT pattern 0 1",
        "BITOP NOT runs bits",
        *(f"PEXPIREAT {name} {LATE_MS}" for name in ("word", "user:1", "long-value", "bits", "sparse")),
    ]
    return (line.encode().split() for line in lines)


def described(call: Callable[..., object]) -> dict[bytes, object]:
    """Return key -> its value and deadline."""
    found = {}
    for name in call(b"KEYS", b"*"):
        fields = call(b"HGETALL", name) if name.startswith((b"user", b"long", b"both")) else None
        if isinstance(fields, list):
            fields = dict(zip(fields[::2], fields[1::2], strict=True))
        value = fields or (call(b"LRANGE", name, b"0", b"-1") if name == b"list" else call(b"GET", name)[:])
        found[name] = value, call(b"PEXPIRETIME", name)
    return found
