"""The file GIVEN: what a member's own settings and its users file said when the member last dealt with them.

`runtime/given_settings.py` compares it with what they say at present. The file has only hashes of passwords and rules.
"""

from typing import Final

import msgspec

from raftkv.storage.files import Files

FILE: Final = "GIVEN"


class GivenRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """The content of GIVEN. None means that the member has no record of a value.

    settings: name -> text of the cluster-wide settings that differ from their defaults, without the password.
    passwords: hashes of the password, or "" for none.
    users: the name and a digest of each user in `client.users_file`.
    users_versions: the file's entry in the cluster's history, if it has been the newest one.
    is_restored: the data comes from a backup, and no member has started with it yet.

    A member may stop before it learns the outcome of a change. So until then, the lists have both the old and the new
    value, and the changed users have an empty digest.
    """

    settings: dict[str, str] | None = None
    passwords: list[str] | None = None
    users: dict[bytes, str] | None = None
    users_versions: list[str] = []
    is_restored: bool = False


def load(files: Files, data_dir: str) -> GivenRecord:
    """Read the file, or return an empty record if it is missing.

    Raises OSError, and ValueError if the file is damaged.
    """
    return files.read_json(data_dir, FILE, GivenRecord) or GivenRecord()


def store(files: Files, data_dir: str, given: GivenRecord) -> None:
    """The file is durable on return. Raises OSError."""
    files.replace_whole(data_dir, FILE, msgspec.json.encode(given) + b"\n")
