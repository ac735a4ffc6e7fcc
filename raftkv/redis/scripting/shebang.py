"""The first line of a script or library, such as ``#!lua name=mylib`` or ``#!lua flags=no-writes,allow-oom``.

All errors have the texts of redis-server. They are raised as Refused.
"""

from collections.abc import Container
from typing import Final, NamedTuple

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error, printable
from raftkv.wire.inline import split_arguments

NO_WRITES: Final = "no-writes"
ALLOW_OOM: Final = "allow-oom"
FLAGS: Final = (NO_WRITES, ALLOW_OOM, "allow-stale", "no-cluster", "allow-cross-slot-keys")
"""The flags of scripts and functions. Only the first two have a meaning here: there are neither stale members nor
slots."""

_MARK: Final = b"#!"
BAD_NAME: Final = (
    "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"
)


class Shebang(NamedTuple):
    """A script or library, split at its `#!` line.

    flags: those of the line, or None if a script has no such line. code: the script without the line. The line end
    stays, so that the lines of the code keep their numbers.
    """

    flags: frozenset[str] | None
    code: bytes


def needs_memory(flags: Container[str] | None) -> bool:
    """Whether these flags forbid a script or function to start while memory is full. None: it declares no flags."""
    return flags is not None and NO_WRITES not in flags and ALLOW_OOM not in flags


def script_shebang(text: bytes) -> Shebang:
    """Read the first line of a script for EVAL. Raises Refused."""
    if not text.startswith(_MARK):
        return Shebang(None, text)
    words, code = _split(text, "Invalid script shebang")
    if words[0] != b"#!lua":
        raise _refused("Unexpected engine in script shebang: ", words[0])
    flags: set[str] = set()
    for word in words[1:]:
        if not word.startswith(b"flags="):
            raise _refused("Unknown lua shebang option: ", word)
        for name in word[6:].split(b",") if word[6:] else ():
            if name.decode(errors="replace") not in FLAGS:
                raise _refused("Unexpected flag in script shebang: ", name)
            flags.add(name.decode())
    return Shebang(frozenset(flags), code)


def library_shebang(text: bytes) -> tuple[bytes, bytes]:
    """Read the first line of a function library. Return (name, code). Raises Refused."""
    if not text.startswith(_MARK):
        raise _refused("Missing library metadata")
    words, code = _split(text, "Invalid library metadata")
    name = None
    for word in words[1:]:
        if word[:5].lower() != b"name=":
            raise _refused("Invalid metadata value given: ", word)
        if name is not None:
            raise _refused("Invalid metadata value, name argument was given multiple times")
        name = word[5:]
    if name is None:
        raise _refused("Library name was not given")
    if not is_name(name):
        raise _refused(BAD_NAME)
    if words[0][2:].lower() != b"lua":
        raise Refused(Error(f"ERR Engine '{printable(words[0][2:])}' not found"))
    return name, code


def is_name(name: bytes) -> bool:
    """Whether a library or a function may have this name."""
    return name.replace(b"_", b"a").isalnum()


def _split(text: bytes, message: str) -> tuple[list[bytes], bytes]:
    """Return the words of the first line, and the rest with its line end."""
    end = text.find(b"\n")
    words = split_arguments(text[:end]) if end >= 0 else None
    if not words:
        raise _refused(message)
    return words, text[end:]


def _refused(message: str, word: bytes = b"") -> Refused:
    return Refused(Error(f"ERR {message}{printable(word)}"))
