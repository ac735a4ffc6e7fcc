"""Read text files as people save them: settings, users, secrets, certificates.

An editor may put a byte order mark before the text, write UTF-16, or end lines in its own way. Nobody sees that, so the
text must mean the same.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from raftkv.storage.files import Files

_MARKS: Final = {b"\xef\xbb\xbf": "utf-8-sig", b"\xff\xfe": "utf-16", b"\xfe\xff": "utf-16"}
"""Byte order mark -> encoding."""


def read(path: str, files: Files | None = None) -> bytes:
    """Return a text in UTF-8, with ordinary line ends. Raises OSError."""
    return plain((files or _files()).read_whole(path))


@contextmanager
def plain_path(path: str) -> Iterator[str]:
    """Yield the path of a file with the same text, as `read` returns it. For libraries that open a file themselves.
    Raises OSError."""
    files = _files()
    data = files.read_whole(path)
    text = plain(data)
    if text == data:
        yield path
        return
    with files.private_copy(text) as copy:
        yield copy


def plain(data: bytes) -> bytes:
    """Return the same text without what an editor has added."""
    for mark, encoding in _MARKS.items():
        if data.startswith(mark):
            with suppress(UnicodeError):  # it is no text
                data = data.decode(encoding).encode()
            break
    return data.replace(b"\r\n", b"\n").replace(b"\r", b"\n")


def _files() -> Files:
    from raftkv.storage.files import Files  # Windows cannot import it, and the client library imports this file

    return Files()
