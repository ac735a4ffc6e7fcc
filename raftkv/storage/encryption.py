"""Encrypts backups and the archive in the format of age (https://age-encryption.org), with the library pyrage.

Writers need only public keys. The format hides the data and reveals damage, but does not prove who wrote a file.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from raftkv.errors import InvalidRequest, StorageCorrupt
from raftkv.storage import text_files
from raftkv.storage.files import Append, Files
from raftkv.storage.panics import LibraryPanic, panics_contained

MAGIC: Final = b"age-encryption.org/"
"""An encrypted file begins with this."""

_OTHER_PUBLIC_KEY: Final = re.compile(r"age1[a-z0-9-]{1,20}1|ssh-(?:rsa|ed25519)")
_OTHER_SECRET_KEY: Final = re.compile(rb"AGE-SECRET-KEY-PQ-1|AGE-PLUGIN-|BEGIN OPENSSH PRIVATE KEY")
_UNSUPPORTED: Final = "a post-quantum, plugin or SSH key, and raftkv supports only the X25519 keys of age"

Key = Any
"""A public or a secret key of the library."""


def _library() -> Any:
    try:
        import pyrage
    except ImportError:
        raise InvalidRequest("encryption needs a library. Install it: pip install 'raftkv[age]'") from None
    return pyrage


def public_keys(text: str) -> list[Key]:
    """Return the keys in a text that has spaces or commas between them. Raises InvalidRequest, and never repeats the
    text: somebody may have given a secret key."""
    keys = []
    for word in re.findall(r"[^\s,]+", text):
        library = _library()
        try:
            with panics_contained("pyrage"):
                keys.append(library.x25519.Recipient.from_str(word))
        except library.RecipientError, LibraryPanic, UnicodeError:
            if _OTHER_PUBLIC_KEY.match(word):
                raise InvalidRequest(
                    f"key {len(keys) + 1} is {_UNSUPPORTED}. Make a key with plain `age-keygen`"
                ) from None
            raise InvalidRequest(
                f"key {len(keys) + 1} is no public key of age. Such a key begins with age1, and `age-keygen -y FILE`"
                " prints it"
            ) from None
    return keys


def secret_keys(path: str) -> list[Key]:
    """Return the keys in a file as age-keygen writes it. Raises InvalidRequest and OSError."""
    text = text_files.plain(Files().read_stream(path), path)
    library, words = _library(), re.findall(rb"(?m)^[ \t]*(AGE-SECRET-KEY-1\w+)", text)
    try:
        if words:
            with panics_contained("pyrage"):
                return [library.x25519.Identity.from_str(word.decode()) for word in words]
    except library.IdentityError, LibraryPanic:
        raise InvalidRequest(f"a key in {path} is damaged. Take another copy of this file") from None
    if _OTHER_SECRET_KEY.search(text):
        raise InvalidRequest(f"{path} has {_UNSUPPORTED}. Decrypt the backup with `age -d` first")
    raise InvalidRequest(f"{path} has no secret key of age. Name the file that age-keygen has written")


def encrypt(pieces: Iterable[bytes], keys: Sequence[Key], append: Append) -> None:
    """Pass the pieces on to `append`. They are encrypted if there are keys."""
    if keys:
        _Pipe(pieces, append).run(_library().encrypt_io, keys)
        return
    for piece in pieces:
        append(piece)


def decrypt(path: str, pieces: Iterable[bytes], keys: Sequence[Key], append: Append) -> None:
    """Pass the content of the file at `path` on to `append`. Raises InvalidRequest without its key, and
    StorageCorrupt."""
    if not keys:
        raise InvalidRequest(f"{path} is encrypted. Name the file with its secret key: --key-file FILE")
    library, pipe = _library(), _Pipe(pieces, append)
    try:
        pipe.run(library.decrypt_io, keys)
    except (library.DecryptError, OSError) as error:
        if error is pipe.error or isinstance(error, LibraryPanic):
            raise
        if "No matching keys" in str(error):
            raise InvalidRequest(
                f"{path} is encrypted for another key. Add that one to the file of --key-file"
            ) from None
        raise StorageCorrupt(f"{path} is damaged ({error})") from error


class _Pipe:
    """Both files of the library. It holds the interpreter lock, so other threads run only while these methods do. It
    also changes or drops their exceptions, so `error` keeps the first one."""

    def __init__(self, pieces: Iterable[bytes], append: Append) -> None:
        self._pieces, self._append, self._rest = filter(None, pieces), append, memoryview(b"")
        self.error: BaseException | None = None

    def run(self, function: Callable[[Any, Any, Sequence[Key]], object], keys: Sequence[Key]) -> None:
        try:
            with panics_contained("pyrage"):
                function(self, self, keys)
        finally:
            if self.error is not None:
                raise self.error

    def read(self, length: int) -> bytes:
        try:
            if not self._rest and self.error is None:
                self._rest = memoryview(next(self._pieces, b""))
        except BaseException as error:
            self.error = error
        data, self._rest = self._rest[:length], self._rest[length:]
        return b"" if self.error else bytes(data)

    def write(self, data: bytes) -> int:
        try:
            if self.error is None:
                self._append(data)
        except BaseException as error:
            self.error = error
        return len(data)

    def flush(self) -> None:
        pass
