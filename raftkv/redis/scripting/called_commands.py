"""Finds the commands that a script or a function library can call, by reading its text."""

import re
from typing import Final

_ALIAS: Final = re.compile(rb"\blocal\s+(\w+)\s*=\s*(?:redis|server)\.p?call\b(?=\s*(?:;|\w|$))")
"""``local call = redis.call``. From there on, `call` is another name for `redis.call`."""
_ALIASES_MAX: Final = 8
_CALL: Final = re.compile(rb"\b(?:redis|server)\.p?call\s*\(\s*(['\"])([A-Za-z_]+)\1\s*[,)]")
"""A call that shows the name of its command, such as ``redis.call('get', KEYS[1])``."""
_HIDDEN: Final = re.compile(
    rb"\b(?:(?:redis|server)\b(?!\.(?!p?call\b)\w)|_G\b|getfenv\b|setfenv\b|loadstring\b|load\b)"
)
"""Any other way to `redis.call`."""


def called_commands(text: bytes) -> set[bytes] | None:
    """Return the names of the commands in lower case. None: the script may compute a name, and call any command."""
    aliases = {found[1] for found in _ALIAS.finditer(text)}
    if len(aliases) > _ALIASES_MAX:
        return None
    if aliases:
        text = re.sub(rb"(?<!\.)\b(?:%b)\b" % b"|".join(aliases), b"redis.call", _ALIAS.sub(b"", text))
    if _HIDDEN.search(_CALL.sub(b"", text)):
        return None
    return {found[2].lower() for found in _CALL.finditer(text)}
