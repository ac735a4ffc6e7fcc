"""``raftkv password``: set a new password for clients, without the old one.

Whoever may write to a member's data directory is trusted. The command puts a hash of the new password there. The member
finds this file within a second, and puts the hash into the log, for all members (`runtime/shared_settings.py`).
"""

import sys
import time
from pathlib import Path

import typer

from raftkv.datadir.data_directory import has_data
from raftkv.errors import InvalidRequest
from raftkv.runtime.security.passwords import hashed
from raftkv.runtime.shared_settings import NEW_PASSWORD_FILE, NO_PASSWORD
from raftkv.storage.files import Files

WAIT_S = 15.0
LOOK_INTERVAL_S = 0.1


def change_password(directory: Path, remove: bool) -> bool:
    """Change or remove the cluster's password. `directory`: the data directory of a member.

    Returns False if the member has not taken the new password within `WAIT_S`.
    """
    if not has_data(Files(), str(directory)):
        raise InvalidRequest(f"{directory} is not the data directory of a member. Nothing was changed")
    file = directory / NEW_PASSWORD_FILE
    text = NO_PASSWORD if remove else hashed(_ask().encode("utf-8", "surrogateescape"))
    Files().replace_whole(str(directory), file.name, text.encode() + b"\n")
    Files().give_to_owner(str(directory))
    if not _is_taken(file):
        typer.echo(
            "The password is not changed yet. The member of this directory changes it as soon as it runs and knows a"
            f" leader. If both are true already, the user of the member cannot read {file}: see the member's log."
        )
        return False
    typer.echo("Done. All members use the new password now. Clients that are connected stay connected.")
    return True


def _ask() -> str:
    if sys.stdin.isatty():
        text: str = typer.prompt("New password", hide_input=True, confirmation_prompt=True)
    else:
        text = sys.stdin.readline().rstrip("\r\n")
    if not text:
        raise InvalidRequest("the new password is empty. Nothing was changed. To remove the password, use --remove")
    return text


def _is_taken(file: Path) -> bool:
    """Wait until the member has removed the file. Then the cluster has the new password."""
    deadline = time.monotonic() + WAIT_S
    while file.exists():
        if time.monotonic() > deadline:
            return False
        time.sleep(LOOK_INTERVAL_S)
    return True
