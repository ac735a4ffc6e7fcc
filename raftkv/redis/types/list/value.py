"""The list type."""

from collections.abc import Iterator
from typing import Self

from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.values import Splittable
from raftkv.redis.types.list.chunked_list import ChunkedList


class List(Splittable):
    """Handlers that got the list from `fetch_as` may change `elements`."""

    __slots__ = ("elements",)
    type_name = "list"
    encoding = "quicklist"

    def __init__(self, elements: ChunkedList | None = None) -> None:
        self.elements = ChunkedList() if elements is None else elements

    def __len__(self) -> int:
        return len(self.elements)

    def copy(self) -> Self:
        return type(self)(self.elements.copy())

    def digest_parts(self) -> Iterator[bytes]:
        return iter(self.elements)

    def pieces(self) -> Iterator[bytes]:
        return iter(self.elements)

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        return cls(ChunkedList(pieces))

    def add_chunk(self, chunk: Self) -> None:
        self.elements.extend_right(list(chunk.elements))

    def size_bytes(self, samples: int) -> int:
        return block_bytes(self) + self.elements.size_bytes(samples)
