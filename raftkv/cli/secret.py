"""``raftkv secret``: make the secret that all members of a cluster share. `datadir/secret.py` says what it is for."""

from pathlib import Path

import typer

from raftkv.datadir.secret import make
from raftkv.errors import InvalidRequest
from raftkv.runtime.clock import new_secret
from raftkv.storage.files import Files


def make_secret(file: Path) -> None:
    """Write a new secret into `file`. Raises InvalidRequest if the file exists or cannot be written."""
    try:
        make(Files(), str(file), new_secret)
    except FileExistsError as error:
        raise InvalidRequest(f"{file} exists already, and was not changed. Name another file") from error
    except OSError as error:
        raise InvalidRequest(f"{file} cannot be written: {error.strerror}") from error
    typer.echo(f"{file}: copy this file to the machine of each member, and set peer.secret_file to its path there")
