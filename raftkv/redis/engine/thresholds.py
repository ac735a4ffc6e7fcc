"""The sizes up to which a collection has its compact encoding, with Redis's names and defaults.

In raftkv an encoding is only a word that OBJECT ENCODING and DUMP show. The memory is the same. But clients can see the
word, so all members must agree on it. For this reason the thresholds are part of the replicated state. CONFIG SET
changes them with the internal command CONFIGURE, which no client can send.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from raftkv.commands.numbers import parse_integer


class Thresholds(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """`entries` is a number of members (for hashes: fields). `value` is a length in bytes."""

    hash_max_listpack_entries: int = 512
    hash_max_listpack_value: int = 64
    set_max_intset_entries: int = 512
    zset_max_listpack_entries: int = 128
    zset_max_listpack_value: int = 64
    hll_sparse_max_bytes: int = 3000
    stream_node_max_entries: int = 100
    stream_node_max_bytes: int = 4096


def changed(thresholds: Thresholds, args: Sequence[bytes]) -> Thresholds | None:
    """Return the thresholds with the changes of a CONFIGURE command. `args`: its arguments, name and value in turn.
    Return None if they make no sense."""
    names = [name.decode(errors="replace") for name in args[::2]]
    values = [parse_integer(value) for value in args[1::2]]
    known = all(name in Thresholds.__struct_fields__ for name in names)
    if len(args) % 2 or not known or any(value is None or value < 0 for value in values):
        return None
    return msgspec.structs.replace(thresholds, **dict(zip(names, values, strict=True)))
