"""``raftkv call``: sends one command, on machines that have no redis-cli."""

import os
from collections.abc import Iterator

import typer

from raftkv.client.sync_connection import SyncConnection, until_silent
from raftkv.errors import OutcomeUnknown

TIMEOUT_S = 10.0


def call(words: list[str], address: str, password: str) -> None:
    """Print the reply. A blocking command may wait for as long as the member is reachable."""

    def connect() -> SyncConnection:
        return SyncConnection(address, TIMEOUT_S, password, as_text=False)

    with connect() as connection:
        try:
            reply = connection.call_patiently(*map(os.fsencode, words), look=until_silent(connect))
        except OutcomeUnknown as error:
            raise OutcomeUnknown(f"{error}. The command may have been executed: check before you retry") from error
    for line in _lines(reply):
        typer.echo(line)


def _lines(reply: object) -> Iterator[bytes]:
    match reply:
        case bytes():
            yield reply
        case None:
            yield b"(nil)"
        case dict():
            yield from _lines(list(reply.items()))
        case list() | tuple():
            for element in reply:
                yield from _lines(element)
        case _:
            yield str(reply).encode()
