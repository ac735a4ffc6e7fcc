"""The schemas in the machine record. All names are stored names (`declarations.py`)."""

from __future__ import annotations

import zlib

import msgspec
from msgspec.structs import replace


class TypeShape(msgspec.Struct, frozen=True, omit_defaults=True):
    """A type, as far as it determines the stored data.

    kind: such as "int", "list", "union" or "class".
    parts: the types of items, of keys and values, or of alternatives.
    values: the encoded choices of an Enum or Literal, or the tag of a Struct.
    removed: fields that older data may still have.
    names: those of an Enum's `values`.
    unused: fields that were dropped without a declaration. Older values of an extension may still hold their defaults.
    """

    kind: str
    parts: tuple[TypeShape, ...] = ()
    values: tuple[bytes, ...] = ()
    fields: tuple[FieldShape, ...] = ()
    removed: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    unused: tuple[FieldShape, ...] = ()


class FieldShape(msgspec.Struct, frozen=True, omit_defaults=True):
    """default: the encoded value of data that lacks the field. It stays when the class gets another default. Empty if
    it is not a constant, and None if the field has always been required."""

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

    def checksum_without_defaults(self) -> int:
        """Equal for equal code, even with a default such as `time.time()`."""
        state = self.state and _without_defaults(self.state)
        return replace(self, state=state, types=tuple(map(_without_default, self.types))).checksum()


def _without_defaults(shape: TypeShape) -> TypeShape:
    parts = list(map(_without_defaults, shape.parts))
    if shape.kind == "union":
        parts.sort(key=msgspec.msgpack.encode)
    return replace(shape, parts=tuple(parts), fields=tuple(map(_without_default, shape.fields)))


def _without_default(field: FieldShape) -> FieldShape:
    return FieldShape(field.name, _without_defaults(field.shape), None if field.default is None else b"")


class Schemas(msgspec.Struct, frozen=True, array_like=True):
    """revision: counts the changes, so that a shard never goes back to an earlier copy."""

    revision: int
    items: tuple[CodeSchema, ...]


def later_of(first: Schemas | None, second: Schemas | None) -> Schemas | None:
    return max(first, second, key=lambda each: each.revision if each else 0)
