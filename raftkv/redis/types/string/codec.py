"""The chunks of a long string. A piece of zeros is written as an empty one, so that a sparse bitmap stays small."""

from collections.abc import Iterator
from typing import Final

from raftkv.redis.types.codec import ChunkCodec, ChunkSize, ValueChunk
from raftkv.redis.types.string.rope import Rope, String, overwritten

PIECE_BYTES: Final = 256 * 1024
"""A long string is cut into pieces of this size."""

ZERO_PIECE: Final = bytes(PIECE_BYTES)
"""Is written as an empty piece."""


def pieces_of_string(string: String) -> Iterator[bytes]:
    """Yield the pieces of a long string. A piece of zeros becomes an empty one."""
    for at in range(0, len(string), PIECE_BYTES):
        piece = string[at : at + PIECE_BYTES]
        yield b"" if piece == ZERO_PIECE else piece


class StringCodec(ChunkCodec):
    type_name = Rope.type_name

    def decode(self, pieces: list[bytes]) -> String:
        pieces = [piece or ZERO_PIECE for piece in pieces]
        return pieces[0] if len(pieces) == 1 else Rope.from_pieces(pieces)

    def split(self, value: String, size: ChunkSize, freeze: object) -> Iterator[ValueChunk]:  # noqa: ARG002
        if len(value) <= size.size_bytes:
            yield ValueChunk([value[:]], 0, is_last=True)
            return
        string = value.frozen_copy() if isinstance(value, Rope) else value
        zeros = bytes(size.size_bytes)
        for at in range(0, len(string), size.size_bytes):
            end = at + size.size_bytes
            piece, is_last = string[at:end], end >= len(string)
            is_needed = is_last or not at or piece != zeros
            yield ValueChunk([piece if is_needed else b""], at, is_last)

    def join(self, partial: String | None, chunk: ValueChunk, shift_ms: int) -> String:  # noqa: ARG002
        [piece] = chunk.pieces
        if partial is None:
            return piece
        return overwritten(partial, chunk.at, piece) if piece else partial
