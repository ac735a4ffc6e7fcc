"""Reads backups and archived files for the command line, wherever they are, and whether they are encrypted or not."""

from collections.abc import Iterator, Sequence
from itertools import chain

from raftkv.storage.encryption import MAGIC, Key, decrypt
from raftkv.storage.files import Append, Files
from raftkv.storage.stores import Store, WaitToRetry, is_url, store_of


class Fetcher(Files):
    """A path may also be an address in a bucket. The methods also raise InvalidRequest and StorageCorrupt."""

    def __init__(self, secret_keys: Sequence[Key] = (), wait: WaitToRetry | None = None) -> None:
        self._keys, self._wait = secret_keys, wait
        self._copy: tuple[str, int] | None = None
        """(path, descriptor) of the last temporary copy. A restore opens the same backup several times."""

    def store(self, path: str) -> Store:
        return store_of(path, Files(), self._wait)

    def read_whole(self, path: str) -> bytes:
        pieces: list[bytes] = []
        self._fetch(path, pieces.append)
        return b"".join(pieces)

    def open_read(self, path: str) -> int:
        """Open the file itself if that is possible, and otherwise a temporary copy that has no name."""
        if not is_url(path):
            with self.closing(super().open_read(path)) as fd:
                if self.pread(fd, len(MAGIC), 0) != MAGIC:
                    return self.duplicate(fd)
        if self._copy is None or self._copy[0] != path:
            self.drop_copy()
            with self.closing(self.create_nameless()) as fd:
                self._fetch(path, lambda data: self.pwritev(fd, [data], self.size(fd)))
                self._copy = path, self.duplicate(fd)
        return self.duplicate(self._copy[1])

    def drop_copy(self) -> None:
        if self._copy is not None:
            self.close(self._copy[1])
            self._copy = None

    def _fetch(self, path: str, append: Append) -> None:
        pieces: Iterator[bytes] = self.store(path).get(path)
        first = next(pieces, b"")
        if first.startswith(MAGIC):
            decrypt(path, chain([first], pieces), self._keys, append)
            return
        for piece in chain([first], pieces):
            append(piece)
