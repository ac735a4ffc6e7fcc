"""A value of an extension's type, as the keyspace stores it: encoded and immutable.

So snapshots, digests and slot moves need no code of the extension.
"""

import re
import sys
from collections.abc import Mapping
from typing import Final, Self

from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.values import Collection, Stored

MODULE: Final = "module"
"""Redis's name for the group and the flag of such commands. It also stands for all their types."""

is_redis_name: Final = re.compile(r"(?![a-z]{9})[A-Za-z0-9_-]{9}").fullmatch
"""Whether this can be the type of a Redis module. Lowercase words are kept for built-in types."""


def is_module_type(name: str) -> bool:
    return name == MODULE or "." in name or bool(is_redis_name(name))


class ModuleValue(Collection):
    """A stored value of an extension's type. version: that of the extension that has encoded the chunks."""

    __slots__ = ("_content", "type_name", "version")
    encoding = "raw"

    def __init__(self, type_name: str, version: int, chunks: tuple[bytes, ...]) -> None:
        self.type_name = type_name  # type: ignore[misc]
        self.version = version
        self._content = chunks[0] if len(chunks) == 1 else chunks  # saves a tuple for most values

    @property
    def chunks(self) -> tuple[bytes, ...]:
        content = self._content
        return (content,) if isinstance(content, bytes) else content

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
        """Decode the type's name, the version and the chunks. Raises ValueError."""
        name, version, *chunks = pieces
        return cls(sys.intern(name.decode()), int(version), tuple(chunks))

    def size_bytes(self, samples: int) -> int:  # noqa: ARG002
        tuple_bytes = 0 if isinstance(self._content, bytes) else block_bytes(self._content)
        return block_bytes(self) + tuple_bytes + sum(map(block_bytes, self.chunks))


def processed_bytes(values: Mapping[bytes, Stored], keys: list[bytes]) -> int:
    """Return how much of these keys a command of an extension is assumed to process: the last chunk of each."""
    size_bytes = 0
    for key in keys:
        if type(stored := values.get(key)) is ModuleValue and (chunks := stored.chunks):
            size_bytes += len(chunks[-1])
    return size_bytes
