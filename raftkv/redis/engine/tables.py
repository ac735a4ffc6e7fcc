"""A `HashTable` takes the place of a dict of keys or members that has become large.

A dict stops all threads while it grows or is rebuilt: for two seconds at ten million keys. It cannot continue a scan,
draw a key, or be read while it changes. `KeyIndex`, `Order` and `Overlay` add that, but two of them are built at once.
A table does all of it in small steps, and needs less memory. It has the order of a dict, and gives the same pages and
draws as a `KeyIndex`. So the form is no part of the state.

A table keeps integers without their objects. With `copies_strings`, which the values of a database have, it does the
same for short strings. Each read then returns a new object: compare them with `is_same` (values.py), never with ``is``.

The table is compiled (`compiled/table.pyx`). Without that module, dicts stay dicts. The garbage collector does not look
into a table, so no value may refer to its table. A table that ends is freed little by little (`lazy_free.py`).
"""

import sys
from collections.abc import Iterable, Mapping, MutableMapping, Sized
from random import Random
from types import GenericAlias
from typing import TYPE_CHECKING, Any, Final

from raftkv import compiled
from raftkv.redis.engine import lazy_free
from raftkv.redis.engine.sizes import block_bytes, rounded_up, slot_bytes

_module: Final = compiled.module("table")

DICT_KEYS_MAX = 32_768 if _module else sys.maxsize
"""To make a table, an index or an order for so many keys takes 5 to 30 ms. A dict is a little faster to call."""

COPIED_BYTES_MAX: Final = 255
"""The longest string that a table copies."""

_ENTRY_BYTES: Final = 30
"""An entry in a chunk of a table, and its slot in a bucket."""

if TYPE_CHECKING:

    class HashTable[V](dict[bytes, V]):
        """A table for many keys, with those methods of a dict that raftkv uses. `keys`, `values` and `items` return
        iterators."""

        is_crowded: bool
        """Whether clients have chosen so many keys with similar hashes that the table cannot serve as an index."""

        def __init__(self, pairs: Iterable[tuple[bytes, V]] = (), *, copies_strings: bool = False) -> None: ...
        def page(self, cursor: int, count: int, /) -> tuple[int, list[bytes]]: ...
        def choose(self, generator: Random, /) -> bytes: ...
        def draw(self, generator: Random, length: int, /) -> bytes: ...

        def key_at(self, rank: int, /) -> bytes:
            """Return the key that an iteration yields after so many others."""

        def stored_key(self, key: bytes, /) -> bytes:
            """Return the equal object that the table has."""

        def bare_bytes(self, key: bytes, /) -> int | None:
            """Return the memory of the key's value outside its entry. None: the table has the object itself."""

        def frozen_view(self) -> Mapping[bytes, V]:
            """Return the present content for reading. It never changes."""

elif _module:
    HashTable = _module.HashTable
    _module.free_later_in(lazy_free.waiting)
else:
    HashTable = type("HashTable", (), {"__class_getitem__": classmethod(GenericAlias)})


def grown[V](mapping: MutableMapping[bytes, V], *, copies_strings: bool = False) -> MutableMapping[bytes, V]:
    """Return a table with the content of `mapping` if that is large, and otherwise `mapping` itself."""
    if len(mapping) > DICT_KEYS_MAX and type(mapping) is not HashTable:
        return HashTable(mapping.items(), copies_strings=copies_strings)
    return mapping


def new_table() -> MutableMapping[bytes, Any]:
    """Return an empty mapping that may become large, for an owner who cannot replace it then."""
    return HashTable() if _module else {}


def copy_of[V](mapping: Mapping[bytes, V]) -> MutableMapping[bytes, V]:
    if len(mapping) > DICT_KEYS_MAX:
        return HashTable(mapping.items())
    return dict(mapping if type(mapping) is dict else mapping.items())


def entry_bytes(mapping: Sized) -> int:
    """Return one entry's share of the memory of a dict or a table, without its key and value."""
    return _ENTRY_BYTES if type(mapping) is HashTable else slot_bytes(mapping)


def string_bytes(mapping: Mapping[bytes, object], key: bytes) -> int:
    """Return the memory of the string at `key`."""
    bare_bytes = mapping.bare_bytes(key) if type(mapping) is HashTable else None
    return block_bytes(mapping[key]) if bare_bytes is None else rounded_up(bare_bytes)


def deadline_bytes(deadlines: Mapping[bytes, int]) -> int:
    """Return the memory of each number in `deadlines`."""
    return 0 if type(deadlines) is HashTable else 32


def free_mapping_later(mapping: MutableMapping[bytes, Any]) -> None:
    """Like `lazy_free.free_later`, for a dict or a table that the caller is about to drop."""
    if type(mapping) is dict:
        lazy_free.free_later(mapping)
    elif type(mapping) is HashTable and len(mapping) > lazy_free.LARGE_MEMBERS:
        lazy_free.keep_pace(len(mapping))  # a table joins the waiting containers by itself
