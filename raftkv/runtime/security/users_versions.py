"""What a cluster remembers of its users files (`runtime/given_settings.py`), as the text of shared settings.

The history has an entry for each of the last versions. For the newest version, the cluster also has a digest of each
line, so that a restored member can tell which lines have changed or gone since the backup.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from raftkv.runtime import clock

LINES: Final = "past.users_lines."
"""The prefix of the numbered settings that hold the digests of the newest version's lines, as one JSON text."""

PART_BYTES: Final = 60_000
"""The digests of 10,000 users do not fit into one RAFT.SETTINGS (`SETTINGS_BYTES_MAX`)."""

Users = Mapping[bytes, bytes]
Digests = dict[bytes, str]


class UsersFile:
    """The content of a users file. `before`: the digests of the member's previous file.

    `version` is the file's entry in the history: its digest, that of the previous file, and a salt, which tells a
    rollback from the first use.
    """

    def __init__(self, users: Users, before: Digests | None = None) -> None:
        self.users = users
        self.digests = digests_of(users)
        self._digest, self._previous = _digest_of_file(self.digests), _digest_of_file(before or {})
        self.version = f"{self._digest}:{self._previous}:{clock.new_salt(4).hex()}"

    def has_version(self, version: str) -> bool:
        return version.startswith(self._digest)

    def previous_was_replaced(self, history: Sequence[str]) -> bool:
        """Whether a member that also had the previous file has since put its changes into the log."""
        mentions = [version for version in history if self._previous in version]
        return bool(mentions) and not mentions[-1].startswith(self._previous)

    def missing_lines(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Return the shared settings that must change, so that `lines_of` finds the digests of this file."""
        text = msgspec.json.encode(dict(sorted(self.digests.items()))).decode()
        starts = range(0, len(text), PART_BYTES)
        wanted = {name: "" for name in settings if name.startswith(LINES)}
        wanted |= {f"{LINES}{number:03}": text[start : start + PART_BYTES] for number, start in enumerate(starts)}
        return {name: part for name, part in wanted.items() if settings.get(name) != part}


def lines_of(version: str, settings: Mapping[str, str], users: Users) -> Digests | None:
    """Return the digests of a version's lines, or None if the cluster does not have them.

    Release 0.17.0 stores no digests. Its users are the lines, unless a command has changed them."""
    text = "".join(settings[name] for name in sorted(settings) if name.startswith(LINES))
    try:
        stored = msgspec.json.decode(text, type=Digests)
    except msgspec.DecodeError:  # there are none, or two members have stored parts at the same time
        stored = {}
    return next((each for each in (stored, digests_of(users)) if version.startswith(_digest_of_file(each))), None)


def digests_of(users: Users) -> Digests:
    return {name: digest(text) for name, text in users.items()}


def digest(text: bytes) -> str:
    return hashlib.sha256(text).hexdigest()[:32]


def _digest_of_file(digests: Digests) -> str:
    return digest(b"".join(b"%b %b\n" % (name, digests[name].encode()) for name in sorted(digests)))
