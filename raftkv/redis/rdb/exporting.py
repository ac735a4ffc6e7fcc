"""How `raftkv export` encodes a value chunk by chunk, without building it in memory."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from typing import IO, Final, Literal, NamedTuple

from raftkv.redis.engine.values import Splittable
from raftkv.redis.rdb.fields import FieldWriter, encoded_string

TargetServer = Literal["redis", "valkey", "older"]
"""Who loads the file: Redis 7.4 or newer, Valkey 9 or newer, or a server without times to live for fields."""

_COPIED_BYTES: Final = 1 << 20


class ExportTarget(NamedTuple):
    """The server that an export is for, and what encoding its values needs.

    time_ms: the running time of the backup. date_ahead_ms: see `FieldWriter`. temporary_file: opens one.
    is_redis_8_12: whether the file has the RDB version of that server.
    """

    server: TargetServer
    time_ms: int
    date_ahead_ms: int
    temporary_file: Callable[[], IO[bytes]]
    is_redis_8_12: bool = False


class ChunkEncoder(ABC):
    """Encodes one value. All that `encode` yields is collected in a temporary file, from which `write` makes the RDB
    form. A value with the count 0 is left out, unless its type may be empty."""

    type_number: int
    prefix = b""
    count = 0

    dated_fields = 0
    """How many members had a deadline."""

    @abstractmethod
    def encode(self, pieces: list[bytes]) -> Iterator[bytes]:
        """Yield the bytes for the next pieces of a snapshot."""

    def write(self, writer: FieldWriter, body: IO[bytes]) -> None:
        """Write the value. By default, it is `prefix`, `count` as a length, and the temporary file `body`."""
        writer.parts.append(self.prefix)
        writer.put_length(self.count)
        while data := body.read(_COPIED_BYTES):
            writer.parts.append(data)
            writer.flush()


class MemberEncoder(ChunkEncoder):
    """Encodes a collection whose members are written one by one."""

    def __init__(self, type_number: int, kind: type[Splittable]) -> None:
        self.type_number = type_number
        self._header_pieces, self._pieces_per_member = kind.header_pieces, kind.pieces_per_member
        self._rest: list[bytes] = []
        """The pieces of a member that the next chunk completes."""

    def encode(self, pieces: list[bytes]) -> Iterator[bytes]:
        skipped = min(self._header_pieces, len(pieces))
        self._header_pieces -= skipped
        pieces = self._rest + pieces[skipped:]
        members = len(pieces) // self._pieces_per_member
        end = members * self._pieces_per_member
        self._rest = pieces[end:]
        self.count += members
        return self.encode_members(pieces[:end])

    def encode_members(self, pieces: list[bytes]) -> Iterator[bytes]:
        """Encode the pieces of whole members. By default, each piece is a string."""
        return map(encoded_string, pieces)
