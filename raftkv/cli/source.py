"""The backup or archive that a command names: a path, or an address in a bucket."""

from __future__ import annotations

import os.path
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import typer

from raftkv.config import with_home
from raftkv.storage.encryption import secret_keys
from raftkv.storage.fetcher import Fetcher
from raftkv.storage.stores import is_url


class Source(NamedTuple):
    """files: reads everything there."""

    path: str
    files: Fetcher
    is_folder: bool


def is_folder(path: str) -> bool:
    if not is_url(path):
        return os.path.isdir(path)
    return bool(Fetcher.store(path).list(path))


def exists(path: str) -> bool:
    """Whether there is such a file."""
    if not is_url(path):
        return os.path.exists(path)
    if path.count("/") == 2:  # only a bucket
        return False
    try:
        Fetcher.store(path).size(path)
    except FileNotFoundError:
        return False
    return True


@contextmanager
def opened(address: str, key_file: Path | None) -> Iterator[Source]:
    """Raises BadParameter, YourFault and OSError."""
    path = with_home(address.rstrip("/") or address)
    source = Source(path, Fetcher(secret_keys(str(key_file)) if key_file else ()), is_folder(path))
    if not source.is_folder and not exists(path):
        raise typer.BadParameter(f"{address!r} does not exist")
    try:
        yield source
    finally:
        source.files.drop_copy()
