"""The values in the rows of an aggregation, and the limit on their memory."""

from collections.abc import Iterable
from typing import Final

import msgspec

from raftkv.extensions.search.commands.arguments import error, parse_number, shown
from raftkv.extensions.search.commands.replies import number_text

MEMORY_BYTES_MAX: Final = 128 << 20
LIST_ITEMS_MAX: Final = 100_000
VALUE_OVERHEAD_BYTES: Final = 80

type Scalar = float | bytes | None
type Value = Scalar | list[Scalar]
type Row = dict[bytes, Value]

_decode_matches: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode


class _LoadedNumber(float):
    """Keeps its text, because a computed number is rounded to 12 digits in replies."""

    __slots__ = ("text",)
    text: bytes


def loaded_number(text: bytes) -> Scalar:
    parsed = parse_number(text)
    if parsed is None:
        return text
    number = _LoadedNumber(parsed)
    number.text = text
    return number


def first_match(matches: bytes) -> Scalar:
    """Return the first item of a JSON array. Booleans become numbers, and containers stay JSON text."""
    text = bytes(_decode_matches(matches)[0])
    if text.startswith(b'"'):
        return msgspec.json.decode(text, type=str).encode()
    if text in (b"true", b"false"):
        return float(text == b"true")
    return None if text == b"null" else loaded_number(text)


def scalar(value: Value) -> Scalar:
    if isinstance(value, list):
        raise error("A list can only be returned or be a key of GROUPBY")
    return value


def number_or_none(value: Scalar) -> float | None:
    return parse_number(value) if isinstance(value, bytes) else value


def as_number(value: float | bytes) -> float:
    number = number_or_none(value)
    if number is None:
        raise error(f"Could not convert `{shown(as_text(value))}` to a number")
    return number


def as_text(value: float | bytes) -> bytes:
    if isinstance(value, bytes):
        return value
    return value.text if isinstance(value, _LoadedNumber) else number_text(value)


def as_reply(value: Value) -> object:
    if isinstance(value, list):
        return [as_reply(item) for item in value]
    return None if value is None else as_text(value)


def size_of(values: Iterable[Value]) -> int:
    size = 0
    for value in values:
        size += VALUE_OVERHEAD_BYTES
        if isinstance(value, bytes):
            size += len(value)
        elif isinstance(value, list):
            size += size_of(value)
    return size


class Memory:
    """An estimate of what one aggregation holds in groups, sorted rows and results."""

    def __init__(self) -> None:
        self._used_bytes = 0

    def check(self, size: int) -> None:
        if self._used_bytes + size > MEMORY_BYTES_MAX:
            raise error(
                f"An aggregation can use at most {MEMORY_BYTES_MAX >> 20} MiB."
                " Narrow the query, load fewer fields, or give SORTBY a MAX"
            )

    def reserve(self, size: int) -> None:
        self.check(size)
        self._used_bytes += size

    def release(self, size: int) -> None:
        self._used_bytes -= size
