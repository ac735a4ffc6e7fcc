"""Options that several commands share.

Nothing here imports the server or the client: see `commands.py`.
"""

from pathlib import Path
from typing import Annotated

import typer

lazy from raftkv.client.protocol import complete_address

Password = Annotated[
    str,
    typer.Option(
        envvar="RAFTKV_CLIENT_REQUIREPASS",
        metavar="TEXT",
        help="Password of the cluster, if it has one. `raftkv --user NAME` selects the ACL user.",
    ),
]
At = Annotated[
    str,
    typer.Option("--at", metavar="HOST:PORT", help="Client address of any member. :7001 is on localhost."),
]
Json = Annotated[bool, typer.Option("--json", help="Print JSON.")]
MemberId = Annotated[int, typer.Argument(metavar="ID", min=1, help="ID of the member.")]
DataDirectory = Annotated[
    Path, typer.Argument(metavar="DIR", exists=True, file_okay=False, help="Data directory of the member.")
]
Until = Annotated[
    str,
    typer.Option(
        metavar="MOMENT",
        help="Point in time: 14:05, 'yesterday 14:05:30', '2030-01-31 14:05Z', '10m ago', or a log index.",
    ),
]
KeyFile = Annotated[
    Path | None,
    typer.Option(metavar="FILE", exists=True, dir_okay=False, help="Private age key for encrypted files."),
]
LostKeysSource = Annotated[
    str,
    typer.Option("--from", metavar="SOURCE", help="Restore the keys of a lost shard from this archive or backup."),
]
Yes = Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")]
MachineClass = Annotated[str, typer.Option(metavar="MODULE:CLASS", help="Your own state machine, if you have one.")]
Extensions = Annotated[
    list[str] | None, typer.Option("--extension", metavar="MODULE:NAME", help="Extension to load. Can be repeated.")
]
SettingsFile = Annotated[
    Path | None, typer.Option(metavar="FILE", help="Settings of a member, if your state machine has options.")
]


def explained(error: Exception) -> str:
    """Return the text of an error, and what to do if this program was given a wrong address or password."""
    text = str(error)
    if text.startswith(("NOAUTH ", "WRONGPASS ")):
        problem = "this cluster has a password" if text.startswith("NOAUTH") else "the password is wrong"
        return (
            f"{problem}: set the variable RAFTKV_CLIENT_REQUIREPASS, or give --password. `raftkv --user NAME ...` logs"
            " in as another user than default"
        )
    if text.endswith("Connection refused"):
        return f"{text}. No member listens there: start it, or name the client port of another one"
    return text


def full_address(text: str) -> str:
    """`text` as host:port. ``:7001`` is a port of this machine. Raises BadParameter if `text` is not an address."""
    try:
        return complete_address(text)
    except ValueError as error:
        hint = "" if ":" in text else ", such as :7001 for a port of this machine"
        raise typer.BadParameter(f"{error}{hint}") from error
