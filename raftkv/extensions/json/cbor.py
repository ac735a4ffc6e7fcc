"""Reads the CBOR in which Redis 8.8 saves documents. Only `raftkv import` does, so it need not be deterministic."""

import struct
from collections.abc import Mapping
from math import isfinite
from typing import Any, Final

import cbor2

from raftkv import Refused
from raftkv.extensions.json.limits import Allowance
from raftkv.extensions.json.text import to_text

_TYPED_ARRAYS: Final = {
    first_tag + little_endian + width: order + letter
    for first_tag, letters in ((64, "BHIQ"), (72, "bhiq"), (80, "efd"))
    for little_endian, order in ((0, ">"), (4, "<"))
    for width, letter in enumerate(letters)
}
"""Tag of RFC 8746 -> the `struct` format of an element."""

_BFLOAT16_ARRAY: Final = 0x10000


def cbor_to_text(data: bytes) -> bytes:
    """Convert a document from CBOR to JSON text. Raises Refused."""
    converter = _Converter()
    converter.allowance.check_size(len(data))
    try:
        return to_text(converter.plain(cbor2.loads(data)))
    except (cbor2.CBORError, struct.error, ValueError, RecursionError) as error:
        raise Refused(f"ERR invalid CBOR in a JSON document: {error}") from error


class _Converter:
    """It counts as it goes, because CBOR can refer to one value many times."""

    def __init__(self) -> None:
        self.allowance = Allowance()
        self._bytes = self._values = 0

    def plain(self, value: Any) -> Any:
        self._values += 1
        self._bytes += len(value) if isinstance(value, str) else 1
        self.allowance.check_size(self._bytes, self._values)
        match value:
            case None | int() | str():
                return value
            case float() if isfinite(value):
                return value
            case list():
                return [self.plain(item) for item in value]
            case Mapping() if all(isinstance(name, str) for name in value):
                self._bytes += sum(map(len, value))
                return {name: self.plain(item) for name, item in value.items()}
            case cbor2.CBORTag(tag=tag, value=bytes(data)) if tag == _BFLOAT16_ARRAY:
                singles = (b"\0\0" + half for (half,) in struct.iter_unpack("2s", data))
                return [self.plain(struct.unpack("<f", single)[0]) for single in singles]
            case cbor2.CBORTag(tag=tag, value=bytes(data)) if tag in _TYPED_ARRAYS:
                return [self.plain(number) for (number,) in struct.iter_unpack(_TYPED_ARRAYS[tag], data)]
        raise ValueError(f"JSON cannot represent this {type(value).__name__}")
