"""MONITOR: clients that see all commands of this member's clients, in Redis's format::

    +1339518083.107412 [0 127.0.0.1:60866] "set" "a" "line\\n"

While there is a monitor, all commands take the way of the dispatcher, which shows them. Nothing is looked at while
there is none. Secrets are hidden. As in Redis, commands of administrators are not shown.
"""

from collections.abc import Iterable
from typing import Final, Self

from raftkv.commands.command import Command
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.frontend.redaction import redacted
from raftkv.runtime.member import Member

ARGS_MAX: Final = 1000
ARG_BYTES_MAX: Final = 64 * 1024
LINE_BYTES_MAX: Final = 4 * ARG_BYTES_MAX
"""More arguments, and longer ones, are cut with a mark, as in Redis's SLOWLOG. To quote 64 MB would take some
seconds."""


class Monitors(FrontendPart[PartClient]):
    """Shows commands to monitoring clients. clients: those that have sent MONITOR. (A dict is a set with an order.)"""

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self.clients: dict[PartClient, None] = {}

    def add(self, client: PartClient) -> None:
        self.clients[client] = None
        self.watch(True)

    def on_reset(self, client: PartClient) -> None:
        self.clients.pop(client, None)
        self.watch(bool(self.clients))

    def adopt(self, client: PartClient, before: Self) -> None:
        if client in before.clients:
            self.add(client)

    def show(self, spec: Command, argv: list[bytes], database: int, address: str) -> None:
        """Show a command of the client at `address`."""
        if "admin" in spec.meant(argv).flags:
            return
        seconds, microseconds = divmod(self.member.date_us(), 1_000_000)
        args = b" ".join(_args(redacted(argv)))
        line = b"+%d.%06d [%d %b] %b\r\n" % (seconds, microseconds, database, address.encode(), args)
        for monitor in list(self.clients):  # a client that does not read is closed here
            monitor.send_message(line)


def _args(argv: list[bytes]) -> Iterable[bytes]:
    """Return the quoted arguments of a command."""
    arg_bytes_max = min(ARG_BYTES_MAX, LINE_BYTES_MAX // len(argv[:ARGS_MAX]))
    args = [quoted(arg, arg_bytes_max) for arg in argv[:ARGS_MAX]]
    if len(argv) > ARGS_MAX:
        args.append(b'"... (%d more arguments)"' % (len(argv) - ARGS_MAX))
    return args


def quoted(arg: bytes, bytes_max: int = ARG_BYTES_MAX) -> bytes:
    """Quote an argument as redis-cli does, but only its first `bytes_max` bytes."""
    if len(arg) > bytes_max:
        arg = b"%b... (%d more bytes)" % (arg[:bytes_max], len(arg) - bytes_max)
    return b'"%b"' % b"\\a".join(b"\\b".join(map(_escaped, part.split(b"\b"))) for part in arg.split(b"\a"))


def _escaped(text: bytes) -> bytes:
    return text.decode("latin-1").encode("unicode_escape").replace(b'"', b'\\"')
