"""Finds files of a member that every user of the machine can read or change. The member warns of them, and starts."""

import contextlib
import re
from collections.abc import Iterator
from typing import Final

from raftkv.settings import Settings
from raftkv.storage import text_files
from raftkv.storage.files import Files

_OTHERS_READ, _OTHERS_WRITE = 0o004, 0o002
_SETS_PASSWORD: Final = re.compile(
    rb"""^[^#\n]*requirepass["']?(\s*=\s*|[ \t]+(?!=))(?!(""|'')\s*(#|$))\S""", re.MULTILINE | re.IGNORECASE
)
"""In TOML, or in the syntax of redis.conf."""


def exposed_files(settings: Settings) -> Iterator[str]:
    """Yield a warning for each exposed file that the settings name."""
    key_file = settings.tls.key_file or settings.tls.cert_file
    secret_files = settings.peer.secret_file, settings.peer.accepted_secret_file
    for path in (settings.client.users_file, key_file, settings.audit.file, *secret_files):
        yield from _exposed(path, is_secret=True)
    yield from _exposed(settings.node.data_dir, is_secret=False)  # the files in it have modes of their own


def exposed_settings_file(path: str) -> Iterator[str]:
    """Yield a warning if others can change the settings file, or read a password in it."""
    with contextlib.suppress(OSError):
        yield from _exposed(path, is_secret=_SETS_PASSWORD.search(text_files.read(path)) is not None)


def _exposed(path: str, *, is_secret: bool) -> Iterator[str]:
    try:
        mode, is_mounted = Files().permissions(path), Files().is_read_only(path)
    except OSError:
        return  # whoever needs the file says that it is missing
    if mode & _OTHERS_WRITE or (is_secret and mode & _OTHERS_READ):
        verb = "change" if mode & _OTHERS_WRITE else "read"
        to_do = "mount it with the mode 0440 (defaultMode)" if is_mounted else f"chmod o= {path}"
        yield f"all users of this machine can {verb} {path} (mode {mode:o}). What to do: {to_do}"
