"""A value of an extension's type, as the keyspace stores it: encoded and immutable.

So snapshots, digests, slot moves, DUMP, import and export need no code of the extension.
"""

from __future__ import annotations

import sys
from typing import Final, Self

from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.values import Collection

MODULE: Final = "module"
"""Redis's name for the group and the flag of such commands. It also stands for all their types."""


def is_module_type(name: str) -> bool:
    return name == MODULE or "." in name


class ModuleValue(Collection):
    """version: that of the extension that has encoded the chunks."""

    __slots__ = ("chunks", "type_name", "version")
    encoding = "raw"

    def __init__(self, type_name: str, version: int, chunks: tuple[bytes, ...]) -> None:
        self.type_name = type_name  # type: ignore[misc]
        self.version = version
        self.chunks = chunks

    def __len__(self) -> int:
        """The header counts, because a stored collection is never empty."""
        return 1 + len(self.chunks)

    def copy(self) -> Self:
        return self

    def pieces(self) -> list[bytes]:
        return [self.type_name.encode(), b"%d" % self.version, *self.chunks]

    digest_parts = pieces

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        """Raises ValueError."""
        name, version, *chunks = pieces
        return cls(sys.intern(name.decode()), int(version), tuple(chunks))

    def size_bytes(self, samples: int) -> int:  # noqa: ARG002
        return block_bytes(self) + block_bytes(self.chunks) + sum(map(block_bytes, self.chunks))
