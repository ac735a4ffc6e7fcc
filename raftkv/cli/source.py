"""The backup or archive that a command names: a path, or an address in a bucket."""

import os.path
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

import typer

from raftkv.cli.tables import warn
from raftkv.config import with_home
from raftkv.storage.encryption import secret_keys
from raftkv.storage.fetcher import Fetcher
from raftkv.storage.files import Files
from raftkv.storage.stores import Store, is_url, store_of, without_end_slash


class Source(NamedTuple):
    """An opened backup or archive. files: reads everything there."""

    path: str
    files: Fetcher
    is_folder: bool


def retrying_store(path: str) -> Store:
    return store_of(path, Files(), _wait_to_retry)


def _wait_to_retry(seconds: float, error: OSError, closed: threading.Event | None = None) -> None:
    """Warn of a failed request, and wait before its retry. closed: ends the retries of threads that read ahead."""
    closed = closed or threading.Event()
    if not closed.is_set():
        warn(f"{error.filename}: {error.strerror}. Retrying in {seconds:g} s")
    if closed.wait(seconds):
        raise error


def is_folder(path: str) -> bool:
    if not is_url(path):
        return os.path.isdir(path)
    return bool(retrying_store(path).list(path))


def exists(path: str) -> bool:
    """Whether there is such a file."""
    if not is_url(path):
        return os.path.exists(path)
    if path.count("/") == 2:  # only a bucket
        return False
    try:
        retrying_store(path).size(path)
    except FileNotFoundError:
        return False
    return True


@contextmanager
def opened(address: str, key_file: Path | None) -> Iterator[Source]:
    """Open a backup or an archive for the duration of the block. Raises BadParameter, InvalidRequest and OSError."""
    path = with_home(without_end_slash(address))
    keys = secret_keys(str(key_file)) if key_file else ()
    closed = threading.Event()
    source = Source(path, Fetcher(keys, partial(_wait_to_retry, closed=closed)), is_folder(path))
    if not source.is_folder and not exists(path):
        raise typer.BadParameter(f"{address!r} does not exist")
    try:
        yield source
    finally:
        closed.set()
        source.files.drop_copy()
