"""HyperLogLogs: estimate how many different elements were added. The bytes are the same as in a string of Redis.

A HyperLogLog has 16,384 registers after a header of 16 bytes::

    "HYLL" | encoding: 0 dense, 1 sparse | 3 unused bytes | cached estimate, 8 bytes; its highest bit: out of date

The dense form has six bits for each register, the lowest bits first. The sparse form has runs of one or two bytes::

    00llllll              `l`+1 registers are 0
    01llllll llllllll     the same, for up to 16,384 registers
    1vvvvvll              `l`+1 registers are `v`+1

A HyperLogLog is a bytes object here, so each change creates a new one. For speed, C code handles all 16,384 registers
at once: numpy, if it is imported. Otherwise BASE64 does, whose six-bit groups are exactly the registers of the dense
form, and large integers compare all registers together.

The estimate is that of O. Ertl ("New cardinality estimation algorithms for HyperLogLog sketches", 2017), as in Redis.
"""

import re
from binascii import a2b_base64, b2a_base64
from functools import lru_cache
from itertools import compress
from math import floor, inf, sqrt
from typing import Final

from raftkv.compiled import has_compiled
from raftkv.portable.numpy_import import OPTIONAL_NUMPY

HEADER_BYTES: Final = 16
REGISTERS: Final = 16_384
_INDEX_BITS: Final = 14
_RANK_MAX: Final = 64 - _INDEX_BITS
_DENSE, _SPARSE = 0, 1
_DENSE_BYTES: Final = HEADER_BYTES + REGISTERS * 6 // 8
_ALPHA: Final = 0.721347520444481703680
_MASK64: Final = 2**64 - 1
_SEED: Final = 0xADC83B19
_MULTIPLIER: Final = 0xC6A4A7935BD1E995
_SHIFT: Final = 47
_ZERO_MAX, _VALUE_MAX, _VALUE_RUN_MAX, _LOOK_AHEAD = 64, 32, 4, 5

_ONE_BYTE_LENGTHS: Final = bytes(
    (byte & 3) + 1 if byte & 0x80 else 0 if byte & 0x40 else (byte & 63) + 1 for byte in range(256)
)
"""First byte of a run -> how many registers it has. 0 means that the next byte is needed, too."""

_ONE_BYTE_RUNS: Final = [
    (bytes((((byte >> 2) & 31) + 1,)) if byte & 0x80 else b"\0") * _ONE_BYTE_LENGTHS[byte] for byte in range(256)
]
"""First byte of a run -> its registers, one byte each."""

_MAY_BE_JOINED: Final = re.compile(rb"[\x80-\xff]{2}")
_TWO_BYTE_RUN: Final = re.compile(rb"[\x40-\x7f].?", re.DOTALL)
BYTES_MAX: Final = HEADER_BYTES + 2 * REGISTERS
"""No HyperLogLog is longer: each run takes at most two bytes and has at least one register."""

_DIGITS: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_DIGIT_VALUES: Final = bytes.maketrans(_DIGITS, bytes(range(64)))
_DIGIT_OF_VALUE: Final = bytes.maketrans(bytes(range(64)), _DIGITS)


class Corrupt(Exception):
    """The runs do not have exactly 16,384 registers."""


def is_valid(data: bytes) -> bool:
    """Whether the header is that of a HyperLogLog. The runs may still be wrong."""
    if len(data) < HEADER_BYTES or data[:4] != b"HYLL" or data[4] not in (_DENSE, _SPARSE):
        return False
    return data[4] == _SPARSE or len(data) == _DENSE_BYTES


def is_dense(data: bytes) -> bool:
    return data[4] == _DENSE


def invalidated(data: bytes) -> bytes:
    """Return the same data with the mark that its cached estimate is out of date."""
    return b"".join((data[:15], bytes((data[15] | 0x80,)), data[HEADER_BYTES:]))


@has_compiled
def place_of(element: bytes) -> tuple[int, int]:
    """Return (register, value) for an element. The register must have at least this value."""
    hashed = murmur64a(element)
    rest = hashed >> _INDEX_BITS | 1 << _RANK_MAX
    return hashed & (REGISTERS - 1), (rest & -rest).bit_length()


def murmur64a(data: bytes) -> int:
    """MurmurHash64A, little-endian, with Redis's seed."""
    length = len(data)
    hashed = _SEED ^ (length * _MULTIPLIER & _MASK64)
    whole = length & ~7
    for at in range(0, whole, 8):
        word = int.from_bytes(data[at : at + 8], "little") * _MULTIPLIER & _MASK64
        word = (word ^ word >> _SHIFT) * _MULTIPLIER & _MASK64
        hashed = (hashed ^ word) * _MULTIPLIER & _MASK64
    if length & 7:
        hashed = (hashed ^ int.from_bytes(data[whole:], "little")) * _MULTIPLIER & _MASK64
    hashed = (hashed ^ hashed >> _SHIFT) * _MULTIPLIER & _MASK64
    return hashed ^ hashed >> _SHIFT


EMPTY: Final = b"HYLL" + bytes((_SPARSE,)) + bytes(11) + b"\x7f\xff"
"""A HyperLogLog without elements: one run of 16,384 zeros."""


# Registers


_Start = tuple[int, int]
"""The beginning of a search in the sparse form: (position of a run, first register of this run)."""

_BEGINNING: Final[_Start] = (HEADER_BYTES, 0)
_BLOCK_BYTES: Final = 128


def raised(data: bytes, index: int, value: int, sparse_bytes_max: int) -> bytes:
    """Return `data` with this register raised to at least `value`. If it is high enough already, return the same
    object. The sparse form becomes dense if it grows beyond `sparse_bytes_max`. Raises Corrupt."""
    if is_dense(data):
        return _raised_dense(data, index, value)
    return _raised_sparse(data, index, value, sparse_bytes_max, None)[0]


def _raised_dense(data: bytes, index: int, value: int) -> bytes:
    at, shift = HEADER_BYTES + index * 6 // 8, index * 6 & 7
    two = int.from_bytes(data[at : at + 2], "little")
    if two >> shift & 63 >= value:
        return data
    two = two & ~(63 << shift) | value << shift
    return b"".join((data[:at], two.to_bytes(2, "little")[: len(data) - at], data[at + 2 :]))


def _raised_sparse(
    data: bytes, index: int, value: int, sparse_bytes_max: int, start: _Start | None
) -> tuple[bytes, _Start | None]:
    """Like `raised`. Also return where to begin the search for a later register, unless `start` is None."""
    if value > _VALUE_MAX:
        return _raised_dense(dense(data), index, value), start
    at, first, before, start = _find_run(data, index, start)
    size, held, length = _opcode(data, at)
    if held >= value:
        return data, start
    pieces = _run_bytes(held, index - first) + _run_bytes(value, 1) + _run_bytes(held, first + length - 1 - index)
    if len(pieces) > size and len(data) + len(pieces) - size > sparse_bytes_max:
        return _raised_dense(dense(data), index, value), start
    changed = b"".join((data[:at], pieces, data[at + size :]))
    return _with_joined_runs(changed, HEADER_BYTES if before is None else before), start


@has_compiled
def _find_run(data: bytes, index: int, start: _Start | None) -> tuple[int, int, int | None, _Start | None]:
    """Find the run with this register. Return (its position, its first register, position of the run before, start for
    a later search).

    The caller is about to change the run, which may then become one with the run before. So a later search has to start
    at the run before. That start is None if `start` is None. Raises Corrupt.
    """
    at, first = begin = start or _block_of(data, index)
    two_bytes_at = []
    # Hot: PFADD spends most of its time here.
    lengths = enumerate(data[at:].translate(_ONE_BYTE_LENGTHS), at)
    for at, length in lengths:
        if not length:
            length = _opcode(data, at)[2]
            two_bytes_at.append(at)
            next(lengths)
        first += length
        if first > index:
            break
    else:
        raise Corrupt
    first -= length
    before = at - 2 if at - 2 in two_bytes_at else at - 1
    if before < begin[0]:
        return (at, first, None, start) if begin == _BEGINNING else _find_run(data, index, _BEGINNING)
    if start is not None:
        earlier = before - 2 if before - 2 in two_bytes_at else before - 1
        if earlier >= begin[0]:
            start = earlier, first - _opcode(data, before)[2] - _opcode(data, earlier)[2]
    return at, first, before, start


def _block_of(data: bytes, index: int) -> _Start:
    """Return a start shortly before the register, with one run in between if possible. It is found block by block, with
    a few calls for each block. Raises Corrupt."""
    before = at, first = _BEGINNING
    while at < len(data):
        lengths = data[at : at + _BLOCK_BYTES].translate(_ONE_BYTE_LENGTHS)
        two_bytes_at = lengths.find(0)
        if two_bytes_at < 0:
            size, length = len(lengths), sum(lengths)
        else:
            size, length = two_bytes_at + 2, sum(lengths[:two_bytes_at])
            if first + length <= index:
                length += _opcode(data, at + two_bytes_at)[2]
        if first + length > index:
            break
        before = at, first
        at += size
        first += length
    return before


def _opcode(data: bytes, at: int) -> tuple[int, int, int]:
    """Return (bytes, value, registers) of the run at `at`. Raises Corrupt."""
    byte = data[at]
    if byte & 0x80:
        return 1, (byte >> 2 & 31) + 1, (byte & 3) + 1
    if not byte & 0x40:
        return 1, 0, (byte & 63) + 1
    if at + 1 >= len(data):
        raise Corrupt
    return 2, 0, ((byte & 63) << 8 | data[at + 1]) + 1


@lru_cache(maxsize=1024)
def _run_bytes(value: int, count: int) -> bytes:
    """Return the run of `count` registers with this value, or nothing for no registers."""
    if not count:
        return b""
    if value:
        return bytes([(value - 1) << 2 | count - 1 | 0x80])
    if count > _ZERO_MAX:
        return bytes([count - 1 >> 8 | 0x40, count - 1 & 0xFF])
    return bytes([count - 1])


def _with_joined_runs(data: bytes, at: int) -> bytes:
    """Join neighbouring runs of the same value, among the next few runs."""
    if not _MAY_BE_JOINED.search(data, at, at + 2 * _LOOK_AHEAD):
        return data
    for _ in range(_LOOK_AHEAD):
        if at >= len(data):
            break
        byte = data[at]
        if byte & 0x80 and at + 1 < len(data) and data[at + 1] & 0x80 and byte >> 2 == data[at + 1] >> 2:
            count = (byte & 3) + (data[at + 1] & 3) + 2
            if count <= _VALUE_RUN_MAX:
                data = b"".join((data[:at], _run_bytes((byte >> 2 & 31) + 1, count), data[at + 2 :]))
                continue
        at += 2 if byte & 0xC0 == 0x40 else 1
    return data


@has_compiled
def registers_of(data: bytes) -> bytes:
    """Return all registers, one byte each. Raises Corrupt."""
    if is_dense(data):
        return _dense_registers(data)
    pieces, left, at = [], REGISTERS, HEADER_BYTES
    for start in [*(run.start() for run in _TWO_BYTE_RUN.finditer(data, at)), len(data)]:
        piece = b"".join(map(_ONE_BYTE_RUNS.__getitem__, data[at:start]))
        if start < len(data):
            piece += bytes(_opcode(data, start)[2])
        pieces.append(piece)
        left -= len(piece)
        if left < 0:  # checked each time, because a few bytes could otherwise ask for a gigabyte
            break
        at = start + 2
    if left:
        raise Corrupt
    return b"".join(pieces)


def _dense_registers(data: bytes) -> bytes:
    if (np := OPTIONAL_NUMPY.get()) is None:
        return b2a_base64(data[: HEADER_BYTES - 1 : -1], newline=False).translate(_DIGIT_VALUES)[::-1]
    # Three bytes hold four registers. They are read as one word, together with the byte before them.
    words = np.ndarray(REGISTERS // 4, "<u4", data, offset=HEADER_BYTES - 1, strides=(3,)).copy()
    words >>= 8
    words += (words & 0x00FFF000) * 15  # moves these bits up by four, so each half of the word has two registers
    words += (words & 0x0FC00FC0) * 3  # moves these up by two, so each byte has one
    return bytes(words.tobytes())


def dense(data: bytes) -> bytes:
    """Return the same data in the dense form. Raises Corrupt."""
    return data if is_dense(data) else _dense_with(data, registers_of(data))


def _dense_with(data: bytes, registers: bytes) -> bytes:
    """Return the dense form with these registers and the rest of the header of `data`."""
    if (np := OPTIONAL_NUMPY.get()) is None:
        packed = a2b_base64(registers[::-1].translate(_DIGIT_OF_VALUE))[::-1]
    else:
        words = np.frombuffer(registers, "<u4")  # the steps of `_dense_registers` in reverse
        words = words & 0x003F003F | words >> 2 & 0x0FC00FC0
        words = words & 0x00000FFF | words >> 4 & 0x00FFF000
        triples = np.empty(len(words), [("low", "<u2"), ("high", "u1")])
        triples["low"], triples["high"] = words, words >> 16
        packed = triples.tobytes()
    return b"".join((data[:4], bytes((_DENSE,)), data[5:HEADER_BYTES], packed))


_HIGH_BITS: Final = int.from_bytes(b"\x80" * REGISTERS, "little")


def merged(left: bytes, right: bytes) -> bytes:
    """Return the higher value of each register."""
    if (np := OPTIONAL_NUMPY.get()) is not None:
        return bytes(np.maximum(np.frombuffer(left, "u1"), np.frombuffer(right, "u1")).tobytes())
    one, other = int.from_bytes(left, "little"), int.from_bytes(right, "little")
    # A register takes six bits of its byte. With the highest bit set, the subtraction borrows nothing from the next
    # byte. This bit stays set where `one` is not below `other`.
    not_below = ((one | _HIGH_BITS) - other) & _HIGH_BITS
    mask = not_below - (not_below >> 7)
    return (other ^ (one ^ other) & mask).to_bytes(REGISTERS, "little")


def with_merged(data: bytes, registers: bytes, sparse_bytes_max: int) -> bytes:
    """Return `data` with `registers`, which already include its own registers. In the sparse form the registers are
    raised one by one, as in Redis, because the order influences the runs. Raises Corrupt."""
    start: _Start | None = _BEGINNING
    for index in compress(range(REGISTERS), registers):
        if is_dense(data):
            return _dense_with(data, registers)
        data, start = _raised_sparse(data, index, registers[index], sparse_bytes_max, start)
    return data


# The estimate


def cached(data: bytes) -> int | None:
    """The estimate as it was cached; None: it is out of date."""
    return None if data[15] & 0x80 else int.from_bytes(data[8:16], "little")


@lru_cache(maxsize=256)
def count(data: bytes) -> int:
    """Return the estimate for one HyperLogLog. Redis caches it in the header. Here a read must not change the state, so
    each member caches the last results in memory. Raises Corrupt."""
    return estimate(registers_of(data))


def estimate(registers: bytes) -> int:
    """Return the estimate for these registers, one byte each."""
    total = float(REGISTERS)
    having = _histogram(registers)
    z = total * _tau((total - having[_RANK_MAX + 1]) / total)
    for value in range(_RANK_MAX, 0, -1):
        z = (z + having[value]) * 0.5
    z += total * _sigma(having[0] / total)
    return floor(_ALPHA * total * total / z + 0.5)


def _histogram(registers: bytes) -> list[int]:
    """Return how many registers have each value."""
    if (np := OPTIONAL_NUMPY.get()) is not None:
        return list(np.bincount(np.frombuffer(registers, "u1"), minlength=64).tolist())
    having, left = [0] * 64, REGISTERS
    for value in range(64):  # usually all values are low
        having[value] = registers.count(value)
        left -= having[value]
        if not left:
            break
    return having


def _tau(x: float) -> float:
    if x in (0.0, 1.0):
        return 0.0
    y, z, before = 1.0, 1 - x, -1.0
    while before != z:
        x = sqrt(x)
        before, y = z, y * 0.5
        z -= (1 - x) ** 2 * y
    return z / 3


def _sigma(x: float) -> float:
    if x == 1.0:
        return inf
    y, z, before = 1.0, x, -1.0
    while before != z:
        x *= x
        before = z
        z += x * y
        y += y
    return z
