"""What a data type provides for DUMP, RESTORE, import and export."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sized
from typing import Any, ClassVar

import msgspec

from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Value
from raftkv.redis.rdb import Malformed
from raftkv.redis.rdb.exporting import ChunkEncoder, ExportTarget
from raftkv.redis.rdb.fields import FieldReader, FieldWriter
from raftkv.redis.rdb.importing import DeadlineOf, ImportCommands
from raftkv.redis.rdb.walk import ValueWalk


class RdbForm(msgspec.Struct, frozen=True):
    """How to read the values with one type number. The functions raise Malformed."""

    read: Callable[[FieldReader, Thresholds], Value]
    skip: Callable[[ValueWalk], None]

    import_commands: ImportCommands | None = None
    """Creates a large value in parts. None: Redis uses this form for small values only, so one RESTORE is enough."""

    convert: Callable[[Any, DeadlineOf], Value | None] | None = None
    """Changes a decoded value before an import encodes it again, or returns None to leave it out. This is for deadlines
    inside the value, and for forms that older versions of raftkv cannot read. None: RESTORE gets the file's bytes."""


class RdbCodec(ABC):
    may_be_empty: ClassVar[bool] = False

    @abstractmethod
    def forms(self) -> Mapping[int, RdbForm]:
        """Return each type number of this data type -> how to read it."""

    @abstractmethod
    def write(self, writer: FieldWriter, value: Any) -> int:
        """Write the value as Redis does for its encoding. Return the type number."""

    def export(self, writer: FieldWriter, value: Any) -> int:
        """Like `write`, for a file that Redis 7.0 must be able to load. This may change the value."""
        return self.write(writer, value)

    def export_pieces(self, writer: FieldWriter, pieces: list[bytes], decode: Callable[[list[bytes]], Value]) -> int:
        """Like `export`, from the pieces of a snapshot. Override it to spare common values the decoding."""
        return self.export(writer, decode(pieces))

    def encoder(self, first_pieces: list[bytes], target: ExportTarget, *, is_large: bool) -> ChunkEncoder | None:
        """Return what exports a value chunk by chunk. None: all its pieces go to `export_pieces`. `is_large`:
        whether it has more pieces."""
        return None


def names_of_pairs(elements: list[bytes]) -> list[bytes]:
    """Return the first element of each pair."""
    if len(elements) % 2:
        raise Malformed("the last pair is incomplete")
    return elements[::2]


def check_count(members: Sized, count: int) -> None:
    if len(members) != count:
        raise Malformed("a member comes twice")
