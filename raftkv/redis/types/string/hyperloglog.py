"""PFADD, PFCOUNT and PFMERGE: estimate how many different elements were added, in 12 kB at most.

A HyperLogLog is stored as a string. It has 16,384 registers, in one of two forms: the *sparse* form is short while most
registers are 0, and the *dense* form has all of them (raftkv/redis/math/hll.py).
"""

from collections.abc import Iterable
from functools import reduce
from typing import Final

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import OK, Error, Reply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.handlers import costs
from raftkv.redis.math import hll
from raftkv.redis.types.string.rope import String
from raftkv.redis.types.string.value import string_at, string_for_write

command: Final = Specs("hyperloglog", acl="hyperloglog")

_NOT_A_HYPERLOGLOG: Final = Error("WRONGTYPE Key is not a valid HyperLogLog string value.")
_CORRUPT: Final = Error("INVALIDOBJ Corrupted HLL object detected")

_FEW_ARGS: Final = 10
"""For a PFADD with more arguments, it is faster to read all registers first. This also finds damage that version 1 did
not notice. So its entries are executed in the old way, to get the same results."""

_SPARSE_WORK_MAX: Final = 1 << 25
"""How many bytes one PFADD may read in the sparse form: half a second of work. A change in the sparse form reads all of
it. After this limit, PFADD converts the value to the dense form, where a change is quick. With Redis's default for
`hll-sparse-max-bytes`, a PFADD reaches a sixth of this limit at most."""


_HASHING_TIMES: Final = 8
"""How many times longer it takes to hash a byte than to copy it."""


def _check(db: Database, found: String | None) -> bytes | None:
    """Return the string if it is a HyperLogLog; None for a missing key. Raises Refused."""
    if found is None:
        return None
    is_limited = db.keyspace.budget.refuses_repeated
    data = found[: hll.BYTES_MAX + 1] if is_limited else found[:]
    if not hll.is_valid(data):
        raise Refused(_NOT_A_HYPERLOGLOG)
    if len(data) > hll.BYTES_MAX and is_limited:
        raise Refused(_CORRUPT)
    return data


@command("pfadd", -2, "write denyoom fast", keys="RW insert", script_steps=30)
def pfadd(db: Database, argv: list[bytes]) -> Reply:
    costs.add_bytes(db, argv[2:], _HASHING_TIMES)
    before = _check(db, string_for_write(db, argv[1]))
    data = hll.EMPTY if before is None else before
    sparse_bytes_max = db.keyspace.thresholds.hll_sparse_max_bytes
    try:
        if len(argv) > _FEW_ARGS and db.keyspace.budget.refuses_repeated:
            data = _with_many(data, argv[2:], sparse_bytes_max)
        else:
            for element in argv[2:]:
                data = hll.raised(data, *hll.place_of(element), sparse_bytes_max)
    except hll.Corrupt:
        return _CORRUPT
    if data is before:
        return 0
    db.put(argv[1], hll.invalidated(data))
    return 1


def _with_many(data: bytes, elements: list[bytes], sparse_bytes_max: int) -> bytes:
    """Add many elements. Most of them change nothing, so all registers are read first. Raises Corrupt."""
    known = bytearray(hll.registers_of(data))
    bytes_read = 0
    for index, value in map(hll.place_of, elements):
        if known[index] >= value:
            continue
        known[index] = value
        bytes_read += len(data)
        if bytes_read > _SPARSE_WORK_MAX:
            data = hll.dense(data)
        data = hll.raised(data, index, value, sparse_bytes_max)
    return data


@command("pfcount", -2, "readonly", keys="RW access at 1 to -1", cost=costs.hyperloglogs)
def pfcount(db: Database, argv: list[bytes]) -> Reply:
    """Redis writes the estimate into the value, to reuse it. Here a read must not change the state, so each member
    remembers its last estimates (`hll.count`)."""
    try:
        if len(argv) == 2:
            found = _check(db, string_at(db, argv[1]))
            known = 0 if found is None else hll.cached(found)
            return hll.count(found) if known is None else known
        return hll.estimate(_merge_all(_check(db, string_at(db, name)) for name in argv[1:]))
    except hll.Corrupt:
        return _CORRUPT


@command(
    "pfmerge",
    -2,
    "write denyoom",
    keys="RW access insert; RO access at 2 to -1",
    cost=costs.hyperloglogs,
    event="pfadd",
)
def pfmerge(db: Database, argv: list[bytes]) -> Reply:
    names = dict.fromkeys(argv[1:])  # a repeated key changes nothing
    try:
        registers = _merge_all(_check(db, string_for_write(db, name)) for name in names)
        data = _check(db, string_for_write(db, argv[1])) or hll.EMPTY
        if any(hll.is_dense(_check(db, string_for_write(db, name)) or hll.EMPTY) for name in names):
            data = hll.dense(data)
        data = hll.with_merged(data, registers, db.keyspace.thresholds.hll_sparse_max_bytes)
    except hll.Corrupt:
        return _CORRUPT
    db.put(argv[1], hll.invalidated(data))
    return OK


def _merge_all(found: Iterable[bytes | None]) -> bytes:
    """Merge the registers of all values that exist. As in Redis, each value is merged before the next one is
    checked."""
    present = (hll.registers_of(each) for each in found if each is not None)
    return reduce(hll.merged, present, next(present, bytes(hll.REGISTERS)))
