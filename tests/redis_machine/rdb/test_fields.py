"""Lengths and strings: each encoding at its limits, and the limit for compressed strings."""

import pytest

from raftkv.redis.rdb import Malformed, fields
from raftkv.redis.rdb.fields import FieldReader, FieldWriter


def written(text: bytes) -> bytes:
    writer = FieldWriter()
    writer.put_string(text)
    return b"".join(writer.parts)


@pytest.mark.parametrize(
    ("length", "expected"),
    [
        (0, b"\x00"),
        (63, b"\x3f"),
        (64, b"\x40\x40"),
        (16383, b"\x7f\xff"),
        (16384, b"\x80\x00\x00\x40\x00"),
        (2**32 - 1, b"\x80\xff\xff\xff\xff"),
        (2**32, b"\x81\x00\x00\x00\x01\x00\x00\x00\x00"),
    ],
)
def test_lengths(length: int, expected: bytes) -> None:
    writer = FieldWriter()
    writer.put_length(length)
    assert writer.parts == [expected]
    assert FieldReader(expected).length() == length


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (b"", b"\x00"),
        (b"0", b"\xc0\x00"),
        (b"-128", b"\xc0\x80"),
        (b"128", b"\xc1\x80\x00"),
        (b"-32769", b"\xc2\xff\x7f\xff\xff"),
        (b"2147483647", b"\xc2\xff\xff\xff\x7f"),
        (b"2147483648", b"\x0a2147483648"),
        (b"007", b"\x03007"),
        (b"-0", b"\x02-0"),
        (b"a" * 20, b"\x14" + b"a" * 20),
        (b"a" * 30, b"\x1e" + b"a" * 30),
    ],
)
def test_strings(text: bytes, expected: bytes) -> None:
    assert written(text) == expected
    assert FieldReader(written(text)).string() == text


def test_a_compressed_string() -> None:
    """These are the bytes that Redis writes for 30 letters."""
    assert FieldReader(b"\xc3\x09\x1e\x01aa\xe0\x11\x00\x01aa").string() == b"a" * 30


def test_all_strings_of_a_payload_share_one_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fields, "STRING_BYTES_MAX", 250)
    reader = FieldReader(b"\xc3\x05\x40\x64\x00a\xe0\x5a\x00" * 4)
    assert [reader.string(), reader.string()] == [b"a" * 100] * 2
    with pytest.raises(Malformed, match="too large"):
        reader.string()


@pytest.mark.parametrize(
    "data", [b"", b"\x05abcd", b"\x40", b"\x80\x00\x00\x00", b"\x81" + b"\xff" * 8, b"\xc1\x00", b"\xc4"]
)
def test_incomplete_and_unknown_strings_are_refused(data: bytes) -> None:
    with pytest.raises(Malformed):
        FieldReader(data).string()


def test_faults_that_redis_ignores_are_ignored_too() -> None:
    assert FieldReader(b"\xc3\x03\x00xyz").string() == b""  # compressed bytes of an empty string
    assert FieldReader(b"\xc5").length() == 5  # the code of a string where a length must be
