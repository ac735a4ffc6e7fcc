"""The file of ACL LOAD and ACL SAVE (`client.users_file`): one user in each line, in the format of redis-server::

    user app on #9f86d0... ~app:* resetchannels -@all +@read +@write

Empty lines and lines that begin with # are ignored. A member also reads this file at each start and reload, so that
nobody can use a new cluster before its users exist, and so that edited lines take effect (`given_settings.py`).
"""

import re
from pathlib import Path
from typing import Final

from raftkv.acl.rules import (
    BYTES_MAX,
    NAME_BYTES_MAX,
    USERS_MAX,
    BadRule,
    Find,
    Unclosed,
    User,
    has_spaces,
    with_all_channels,
)
from raftkv.commands.replies import printable
from raftkv.errors import InvalidRequest
from raftkv.storage import text_files
from raftkv.storage.files import Files

_NO_BREAK_SPACE: Final = re.compile(
    "(?<!\\S)\u00a0+|(?<=^user)\u00a0|\u00a0(?=[~%&+>#<(\u00a0-]|db=|(on|off|nopass|all[a-z]+|reset[a-z]*)(\\s|\u00a0|$))".encode()
)
"""A no-break space that may be meant as a separator. Elsewhere it belongs to a name, as ACL SAVE writes it."""


class BadUsersFile(InvalidRequest):
    """The file cannot be read, or some lines are wrong. The text names them."""


def read(path: str, find: Find, *, all_channels: bool = False) -> dict[bytes, bytes]:
    """Return the users in a file: name -> text. Raises BadUsersFile. `all_channels`: see `with_all_channels`."""
    try:
        lines = text_files.read(path).splitlines()
    except OSError as error:
        raise BadUsersFile(f"Error loading ACLs, opening file '{path}': {error.strerror}") from error
    users: dict[bytes, bytes] = {}
    wrong = []
    for number, line in enumerate(lines, start=1):
        words = line.split()
        if not words or words[0].startswith(b"#"):
            continue
        if _NO_BREAK_SPACE.search(line):
            wrong.append(f"{path}:{number} has a no-break space (U+00A0). Replace it with an ordinary one.")
        elif words[0] != b"user" or len(words) < 2:
            wrong.append(f"{path}:{number} should start with user keyword followed by the username.")
        elif has_spaces(words[1]):
            wrong.append(f"{path}:{number}: username '{printable(words[1])}' contains invalid characters.")
        elif len(words[1]) > NAME_BYTES_MAX:
            wrong.append(f"{path}:{number}: the name of a user can have at most {NAME_BYTES_MAX} bytes.")
        elif words[1] in users:
            wrong.append(f"WARNING: Duplicate user '{printable(words[1])}' found on line {number}.")
        else:
            try:
                rules = with_all_channels(words[2:], is_new=True) if all_channels else words[2:]
                users[words[1]] = User().changed(rules, find).text()
            except BadRule as error:
                wrong.append(f"{path}:{number}: {_explained(error)}.")
            except Unclosed:
                wrong.append(f"{path}:{number}: Unmatched parenthesis in selector definition.")
    if len(users) > USERS_MAX or sum(len(name) + len(text) for name, text in users.items()) > BYTES_MAX:
        wrong.append(f"{path}: a cluster can have {USERS_MAX} users with {BYTES_MAX >> 20} MiB of names and rules.")
    if wrong:
        raise BadUsersFile(" ".join(wrong))
    return users


def _explained(error: BadRule) -> str:
    """Name the wrong rule if it is about rights. Any other word may be a password, and this text goes into the log."""
    if not error.rule.startswith((b"+", b"-", b"~", b"%", b"&", b"(")):
        return error.reason
    return f"Error in applying operation '{printable(error.rule)}': {error.reason}"


def write(path: str, users: dict[bytes, bytes]) -> None:
    """Replace the file. After a crash it has either the old or the new content. Raises OSError."""
    lines = [b"user %b %b\n" % user for user in users.items()]
    file = Path(path)
    Files().replace_whole(str(file.parent), file.name, b"".join(lines))
