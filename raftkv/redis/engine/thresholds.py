"""The sizes up to which a collection has its compact encoding, with Redis's names and defaults.

Clients can see the encoding, as in OBJECT ENCODING and DUMP, so all members must agree on it. For this reason the
thresholds are part of the replicated state. CONFIG SET changes them with the internal command CONFIGURE, which no
client can send.

A command on a compact collection or a stream node takes time in proportion to its size, and cost functions do not count
that. So any threshold can be configured, but it takes effect only up to a cap (`capped`).
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from raftkv.commands.numbers import parse_integer

COMPACT_ENTRIES_MAX: Final = 1024
STREAM_NODE_BYTES_MAX: Final = 16 * 1024
"""Like a cost function, these caps must not change within a version of the machine."""


class Thresholds(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The limits of the compact encodings.

    `entries` is a number of members (for hashes: fields). `value` is a length in bytes.
    """

    hash_max_listpack_entries: int = 512
    hash_max_listpack_value: int = 64
    set_max_intset_entries: int = 512
    zset_max_listpack_entries: int = 128
    zset_max_listpack_value: int = 64
    hll_sparse_max_bytes: int = 3000
    stream_node_max_entries: int = 100
    stream_node_max_bytes: int = 4096


def capped(thresholds: Thresholds) -> Thresholds:
    """Return the thresholds that take effect. The others need no cap: the bytes of a stream node limit its entries, a
    sparse HyperLogLog has at most a byte per register, and long values cost the same in both encodings."""
    node_bytes = thresholds.stream_node_max_bytes or STREAM_NODE_BYTES_MAX  # 0 means no limit
    return msgspec.structs.replace(
        thresholds,
        hash_max_listpack_entries=min(thresholds.hash_max_listpack_entries, COMPACT_ENTRIES_MAX),
        set_max_intset_entries=min(thresholds.set_max_intset_entries, COMPACT_ENTRIES_MAX),
        zset_max_listpack_entries=min(thresholds.zset_max_listpack_entries, COMPACT_ENTRIES_MAX),
        stream_node_max_bytes=min(node_bytes, STREAM_NODE_BYTES_MAX),
    )


def changed(thresholds: Thresholds, args: Sequence[bytes]) -> Thresholds | None:
    """Return the thresholds with the changes of a CONFIGURE command. `args`: its arguments, name and value in turn.
    Return None if they make no sense."""
    names = [name.decode(errors="replace") for name in args[::2]]
    values = [parse_integer(value) for value in args[1::2]]
    known = all(name in Thresholds.__struct_fields__ for name in names)
    if len(args) % 2 or not known or any(value is None or value < 0 for value in values):
        return None
    return msgspec.structs.replace(thresholds, **dict(zip(names, values, strict=True)))
