"""MONITOR: clients that see all commands of this member's clients, in Redis's format::

    +1339518083.107412 [0 127.0.0.1:60866] "set" "a" "line\\n"

While there is a monitor, all commands take the way of the dispatcher, which shows them. Nothing is looked at while
there is none. Secrets are hidden. As in Redis, commands of administrators are not shown.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Self

from raftkv.clients.part import Client, Part
from raftkv.clients.redaction import redacted
from raftkv.commands.command import Command
from raftkv.member.member import Member

WORDS_MAX: Final = 1000
WORD_BYTES_MAX: Final = 64 * 1024
LINE_BYTES_MAX: Final = 4 * WORD_BYTES_MAX
"""More words, and longer ones, are cut with a mark, as in Redis's SLOWLOG. To quote 64 MB would take some seconds."""


class Monitors(Part[Client]):
    """clients: those that have sent MONITOR. (A dict is a set with an order.)"""

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self.clients: dict[Client, None] = {}

    def add(self, client: Client) -> None:
        self.clients[client] = None
        self.watch(True)

    def on_reset(self, client: Client) -> None:
        self.clients.pop(client, None)
        self.watch(bool(self.clients))

    def adopt(self, client: Client, before: Self) -> None:
        if client in before.clients:
            self.add(client)

    def show(self, row: Command, argv: list[bytes], database: int, address: str) -> None:
        """Show a command of the client at `address`."""
        if "admin" in row.meant(argv).flags:
            return
        seconds, microseconds = divmod(self.member.date_us(), 1_000_000)
        words = b" ".join(_words(redacted(argv)))
        line = b"+%d.%06d [%d %b] %b\r\n" % (seconds, microseconds, database, address.encode(), words)
        for monitor in list(self.clients):  # a client that does not read is closed here
            monitor.send_message(line)


def _words(argv: list[bytes]) -> Iterable[bytes]:
    """Return the quoted words of a command."""
    word_bytes_max = min(WORD_BYTES_MAX, LINE_BYTES_MAX // len(argv[:WORDS_MAX]))
    words = [quoted(word, word_bytes_max) for word in argv[:WORDS_MAX]]
    if len(argv) > WORDS_MAX:
        words.append(b'"... (%d more arguments)"' % (len(argv) - WORDS_MAX))
    return words


def quoted(word: bytes, bytes_max: int = WORD_BYTES_MAX) -> bytes:
    """Quote a word as redis-cli does, but only its first `bytes_max` bytes."""
    if len(word) > bytes_max:
        word = b"%b... (%d more bytes)" % (word[:bytes_max], len(word) - bytes_max)
    return b'"%b"' % b"\\a".join(b"\\b".join(map(_escaped, part.split(b"\b"))) for part in word.split(b"\a"))


def _escaped(text: bytes) -> bytes:
    return text.decode("latin-1").encode("unicode_escape").replace(b'"', b'\\"')
