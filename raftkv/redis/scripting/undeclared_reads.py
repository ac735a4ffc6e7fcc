"""The keys that a script reads without declaring them. WITHREADS collects them for client-side caching."""

from collections.abc import Iterable
from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import Reply

SIZE_BYTES_MAX: Final = 256 * 1024
"""With more keys, the client has to drop its whole cache instead."""

_KEY_BYTES: Final = 16
"""The size of a key in the reply, without its name."""


class UndeclaredReads:
    def __init__(self, argv: list[bytes]) -> None:
        """`argv`: the command that runs the script."""
        count = parse_integer(argv[2]) if len(argv) > 2 else None
        self._seen = set(argv[3 : 3 + max(0, count or 0)])
        self._keys: list[Reply] = []
        self._size_bytes = 0

    def add(self, keys: Iterable[bytes]) -> None:
        for key in keys:
            if self._size_bytes <= SIZE_BYTES_MAX and key not in self._seen:
                self._seen.add(key)
                self._keys.append(key)
                self._size_bytes += _KEY_BYTES + len(key)

    def reply(self) -> Reply:
        """Return the keys, or null if they are too many."""
        return self._keys if self._size_bytes <= SIZE_BYTES_MAX else None
