"""Parses, measures and writes JSON text. A decoded value consists of dict, list, str, int, float, bool and None."""

from dataclasses import dataclass
from itertools import accumulate
from math import isfinite
from typing import Any, Final

import msgspec

from raftkv import Refused
from raftkv.extensions.json import syntax_errors
from raftkv.extensions.json.limits import BYTES_PER_UNIT, CONTAINERS_PER_UNIT, DEPTH_MAX, Allowance

INTEGERS: Final = range(-(2**63), 2**64)
"""Other integers become doubles."""

to_text: Final = msgspec.json.Encoder().encode
_encode: Final = msgspec.msgpack.Encoder().encode
unpack: Final = msgspec.msgpack.Decoder().decode
_decode: Final = msgspec.json.Decoder().decode

_INVALID: Final = "ERR invalid JSON: expected one value in UTF-8, with finite numbers and no lone surrogates"
_DEPTH_CHANGES: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
_NOT_BRACKETS: Final = bytes(byte for byte in range(256) if byte not in b"[{]}")
_SPLIT_BYTES: Final = 1 << 16
_NUMBER_SHAPES: Final = bytes.maketrans(b"123456789+-E", b"00000000000e")
_BYTES_PER_LONG_EXPONENT: Final = 256


def pack(value: Any) -> bytes:
    return bytes(memoryview(_encode(value)))  # msgspec's result keeps up to 50% of spare memory


def _finite(text: str) -> float:
    if not isfinite(number := float(text)):
        raise OverflowError
    return number


_decode_long_exponents: Final = msgspec.json.Decoder(float_hook=_finite).decode
"""msgspec takes 10 µs for a number such as 1e300. Python takes far less for these, but more for all others."""


def parse(text: bytes, allowance: Allowance) -> Any:
    """Decode JSON text within the limits. Raises Refused."""
    return unpack(text_to_packed(text, allowance))


def text_to_packed(text: bytes, allowance: Allowance) -> bytes:
    """Return the value as MessagePack. Raises Refused."""
    check_limits(text, allowance)
    decode, long_exponents = _decode, text.translate(_NUMBER_SHAPES).count(b"0e000")
    if long_exponents > len(text) // _BYTES_PER_LONG_EXPONENT:
        allowance.spend(long_exponents)
        decode = _decode_long_exponents
    try:
        value = decode(text)
        try:
            return pack(value)
        except OverflowError:
            allowance.spend(count_values(text))
            return pack(_with_doubles(value))
    except msgspec.DecodeError, ValueError, OverflowError:
        raise _invalid(text, allowance) from None


def _invalid(text: bytes, allowance: Allowance) -> Refused:
    if allowance.locates_errors and len(text) <= syntax_errors.BYTES_MAX:
        allowance.spend(len(text) // 2)
        if error := syntax_errors.first_error(text):
            return Refused(f"ERR invalid JSON: {error}")
    return Refused(_INVALID)


def _with_doubles(value: Any) -> Any:
    holder = [value]
    containers: list[Any] = [holder]
    for container in containers:
        for key, item in container.items() if type(container) is dict else enumerate(container):
            if type(item) is int and item not in INTEGERS:
                container[key] = float(item)
            elif type(item) in (dict, list):
                containers.append(item)
    return holder[0]


def check_limits(text: bytes, allowance: Allowance) -> None:
    """Check size and depth without parsing, which could take 25 times the memory of the text. Raises Refused."""
    allowance.check_size(len(text))
    containers = text.count(b"[") + text.count(b"{")  # an upper bound, because strings are included
    if containers <= DEPTH_MAX and len(text) <= 2 * allowance.values_max:
        allowance.spend(len(text) // BYTES_PER_UNIT + containers // CONTAINERS_PER_UNIT)
        return
    allowance.spend(len(text) // BYTES_PER_UNIT)
    structure = _structure(text)
    values = _values_in(structure)
    allowance.check_size(len(text), values)
    depth_changes = structure.translate(_DEPTH_CHANGES, _NOT_BRACKETS)
    if len(depth_changes) > 2 * values:
        raise _invalid(text, allowance)
    allowance.spend(len(depth_changes) // CONTAINERS_PER_UNIT)
    if max(accumulate(memoryview(depth_changes).cast("b"), initial=0)) > DEPTH_MAX:
        raise Refused(f"ERR a JSON document can have at most {DEPTH_MAX} levels")


def count_values(text: bytes) -> int:
    return _values_in(_structure(text))


def _structure(text: bytes) -> bytes:
    """Return the text without whitespace, and with letters in place of its strings."""
    unescaped = text.replace(b"\\\\", b"").replace(b'\\"', b"") if b"\\" in text else text
    pieces, in_string = [], 0
    for start in range(0, len(unescaped), _SPLIT_BYTES):
        parts = unescaped[start : start + _SPLIT_BYTES].split(b'"')
        pieces.append(b"s" * in_string + b"s".join(parts[in_string::2]))
        in_string = (in_string + len(parts) - 1) % 2
    return b"".join(pieces).translate(None, b" \t\r\n")


def _values_in(structure: bytes) -> int:
    """Each value but the root follows a comma, or is the first in its container."""
    containers = structure.count(b"[") + structure.count(b"{")
    empty = structure.count(b"[]") + structure.count(b"{}")
    return 1 + structure.count(b",") + containers - empty


@dataclass(frozen=True, slots=True)
class Formatter:
    """Writes values with the options INDENT, NEWLINE and SPACE of JSON.GET."""

    allowance: Allowance
    indent: bytes = b""
    newline: bytes = b""
    space: bytes = b""

    def text(self, value: Any) -> bytes:
        output = bytearray()
        self._write(output, value, 0)
        self.allowance.spend(len(output) // BYTES_PER_UNIT)
        return bytes(output)

    def _write(self, output: bytearray, value: Any, depth: int) -> None:
        if type(value) not in (dict, list) or not value:
            output += to_text(value)
            return
        is_object = type(value) is dict
        line_bytes = len(self.newline) + len(self.indent) * (depth + 1) + len(self.space)
        self.allowance.add_to_reply(line_bytes * (len(value) + 1))
        self.allowance.spend(len(value) + 2)
        line = self.newline + self.indent * (depth + 1)
        separator = b"{" if is_object else b"["
        for item in value:
            output += separator + line
            if is_object:
                output += to_text(item) + b":" + self.space
            self._write(output, value[item] if is_object else item, depth + 1)
            separator = b","
        output += self.newline + self.indent * depth + (b"}" if is_object else b"]")


_SAMPLES: Final = {
    b"[1e16,1e15,1e-7,1e-5,-0.0,-0,2.50]": b"[1e16,1000000000000000.0,1e-7,0.00001,-0.0,0,2.5]",
    b"[18446744073709551615,18446744073709551616]": b"[18446744073709551615,1.8446744073709552e19]",
    b'{"b":1,"a":2,"b":3}': b'{"b":3,"a":2}',
    rb'"\u001F\u0008\/\u007f\u2028\ud83d\ude00"': '"\\u001f\\b/\x7f\u2028\U0001f600"'.encode(),
}


def check_library() -> None:
    """Raise ImportError if this version of msgspec would make the member differ from others."""
    for given, expected in _SAMPLES.items():
        if (written := to_text(parse(given, Allowance()))) != expected:
            raise ImportError(
                f"msgspec {msgspec.__version__} writes {written!r} instead of {expected!r}: install msgspec 0.23"
            )
