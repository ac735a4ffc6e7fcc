"""The users of the cluster, as a part of the replicated state. `acl/rules.py` has the meaning of their texts.

The member that a client asks for a change (`frontend/handlers/acl.py`) reads the rules, hashes the passwords, and
puts the whole new text of the user into the log::

    RAFT.USERS <index> CHANGE <name> <text> ...     an empty text deletes the user
    RAFT.USERS <index> REPLACE <name> <text> ...    all other users are deleted

`index` is the entry that had changed the users last when the member computed the new texts. If another change came in
between, this one has no effect: it could bring back a rule that the other one has removed. The member then computes the
texts again.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import msgspec

from raftkv.acl.old_categories import with_grants
from raftkv.acl.rules import (
    BYTES_MAX,
    DEFAULT_USER,
    NAME_BYTES_MAX,
    TEXT_BYTES_MAX,
    USERS_MAX,
    BadRule,
    Unclosed,
    default_user,
    user_of,
)
from raftkv.commands.failures import CHANGED_MEANWHILE
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import Error, Reply

MALFORMED: Final = Error("ERR malformed change of users; nothing was changed")
TOO_MANY: Final = Error(
    f"ERR the cluster can have {USERS_MAX} users with {BYTES_MAX >> 20} MiB of names and rules together; nothing was"
    " changed"
)


class UserTable:
    """The ACL rules of all users.

    index: the entry that has changed the users last.
    texts: name -> text, in the order of the names. Each change makes a new mapping.
    """

    def __init__(self) -> None:
        self.index = 0
        self.texts: Mapping[bytes, bytes] = {}

    def change(self, index: int, argv: list[bytes]) -> Reply:
        """Execute RAFT.USERS, which stands in the entry `index`. Return this index."""
        if not _is_well_formed(argv):
            return MALFORMED
        if parse_integer(argv[1]) != self.index:
            return CHANGED_MEANWHILE
        changes = dict(zip(argv[3::2], argv[4::2], strict=True))
        texts = changes if argv[2] == b"REPLACE" else {**self.texts, **changes}
        texts = {name: texts[name] for name in sorted(texts) if texts[name]}
        if len(texts) > USERS_MAX or sum(map(len, texts)) + sum(map(len, texts.values())) > BYTES_MAX:
            return TOO_MANY
        self.index, self.texts = index, texts
        return index

    def set_password(self, index: int, password: bytes) -> None:
        """Make `password` the only password of the user `default`, because `client.requirepass` was changed. If it is
        empty, the user needs none. As long as nobody has changed this user by ACL, it has no text here, and follows the
        setting by itself."""
        text = self.texts.get(DEFAULT_USER)
        if self.index:
            self.index = index  # somebody may be computing a new text from the old password
        if text is not None:
            new = default_user(password)
            user = msgspec.structs.replace(
                user_of(text), needs_no_password=new.needs_no_password, passwords=new.passwords
            )
            self.texts = {**self.texts, DEFAULT_USER: user.text()}

    def keep_commands_of_0_5(self, index: int) -> None:
        """The entry `index` finalizes an upgrade from 0.5.0 (`acl/old_categories.py`)."""
        changes = {}
        for name, text in self.texts.items():
            with suppress(BadRule, Unclosed):  # such a user may do nothing
                user = user_of(text)
                if (granted := with_grants(user)) != user:
                    changes[name] = granted.text()
        if changes:
            self.index, self.texts = index, {**self.texts, **changes}


def _is_well_formed(argv: list[bytes]) -> bool:
    return (
        len(argv) > 2
        and len(argv) % 2 == 1
        and argv[2] in (b"CHANGE", b"REPLACE")
        and all(len(name) <= NAME_BYTES_MAX for name in argv[3::2])
        and all(len(text) <= TEXT_BYTES_MAX for text in argv[4::2])
    )


def users_refusal(argv: list[bytes]) -> Error | None:
    """Why this RAFT.USERS may not enter the log. None: it may. Only the leader reads the rules here: for ten thousand
    users this takes half a second."""
    if not _is_well_formed(argv):
        return MALFORMED
    try:
        for text in argv[4::2]:
            user_of(text)
    except BadRule, Unclosed:
        return MALFORMED
    return None
