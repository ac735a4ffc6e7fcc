"""The schemas in the machine record. All names are stored names (`declarations.py`)."""

from __future__ import annotations

import zlib

import msgspec


class TypeShape(msgspec.Struct, frozen=True, omit_defaults=True):
    """A type, as far as it determines the stored data.

    kind: such as "int", "list", "union" or "class".
    parts: the types of items, of keys and values, or of alternatives.
    values: the encoded choices of an Enum or Literal, or the tag of a Struct.
    removed: fields that older data may still have.
    """

    kind: str
    parts: tuple[TypeShape, ...] = ()
    values: tuple[bytes, ...] = ()
    fields: tuple[FieldShape, ...] = ()
    removed: tuple[str, ...] = ()


class FieldShape(msgspec.Struct, frozen=True, omit_defaults=True):
    """default: encoded. Empty if a function computes it, and None if the field is required."""

    name: str
    shape: TypeShape
    default: bytes | None = None


class CommandShape(msgspec.Struct, frozen=True, array_like=True):
    """See `DeclaredCommand`."""

    name: str
    arity: int
    routing: tuple[int, ...]
    categories: tuple[str, ...] = ()


class CodeSchema(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the machine or one version of an extension declares.

    extension: empty for the machine.
    version: 0 for a low-level machine, which has only options.
    state: the plain fields of a `Machine`.
    types: the value types of an extension, or the Maps of a `Machine` and the arguments of its durable effects.
    settings: (name, default, maximum)
    is_removed: no member loads the extension any more.
    """

    extension: str = ""
    version: int = 0
    state: TypeShape | None = None
    types: tuple[FieldShape, ...] = ()
    options: tuple[str, ...] = ()
    effects: tuple[str, ...] = ()
    commands: tuple[CommandShape, ...] = ()
    settings: tuple[tuple[str, int, int], ...] = ()
    is_removed: bool = False

    @property
    def key(self) -> tuple[str, int]:
        """Each version of an extension keeps its schema, because its values stay as they were written."""
        return self.extension, self.version if self.extension else 0

    def checksum(self) -> int:
        return zlib.crc32(msgspec.msgpack.encode(self))


class Schemas(msgspec.Struct, frozen=True, array_like=True):
    """revision: counts the changes, so that a shard never goes back to an earlier copy."""

    revision: int
    items: tuple[CodeSchema, ...]


def later_of(first: Schemas | None, second: Schemas | None) -> Schemas | None:
    return max(first, second, key=lambda each: each.revision if each else 0)
