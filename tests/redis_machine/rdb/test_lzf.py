"""The LZF compression. test_with_redis.py unpacks strings that Redis has compressed."""

from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftkv.redis.rdb import Malformed
from raftkv.redis.rdb.lzf import decompress


def test_known_bytes() -> None:
    assert decompress(b"\x01aa\xe0\x57\x00\x01aa", 100) == b"a" * 100
    assert decompress(b"\x00a\xe0\x5a\x00", 100) == b"a" * 100
    assert decompress(b"\x02abc\x40\x02\x00!", 8) == b"abcabca!"


@pytest.mark.slow
@settings(max_examples=500)
@given(packed=st.binary(max_size=40), length=st.integers(1, 400))
def test_random_bytes_are_unpacked_or_refused(packed: bytes, length: int) -> None:
    with suppress(Malformed):
        assert len(decompress(packed, length)) == length


def test_unpacking_stops_soon_after_the_announced_length() -> None:
    bomb = b"\x00a" + b"\xe0\xff\x00" * 1_000_000
    with pytest.raises(Malformed, match="265 bytes or more"):
        decompress(bomb, 100)
