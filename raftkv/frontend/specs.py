"""How the connection's own commands get their specs (see `commands/specs.py`).

A handler is a function (client, argv) -> reply. The number of arguments is checked before it is called. Most RAFT.*
commands are refused in a transaction: they ask other members, and a transaction waits for nobody.
"""

from raftkv.commands.command import Command, Kind
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error
from raftkv.commands.specs import Specs
from raftkv.frontend.frontend import ClientState
from raftkv.redis.handlers.arguments import integer


class LocalSpecs(Specs):
    """The specs of a file whose commands the connection executes itself."""

    def _kind(self, flags: list[str]) -> Kind:  # noqa: ARG002
        return Kind.LOCAL

    def _on_chosen(self, subject: ClientState, subcommand: Command) -> None:
        subject.last_command = subcommand.name.encode()


def timeout_ms_in(arg: bytes) -> int:
    """Parse a timeout in milliseconds. Raises Refused."""
    timeout_ms = integer(arg, Error("ERR timeout is not an integer or out of range"))
    if timeout_ms < 0:
        raise Refused(Error("ERR timeout is negative"))
    return timeout_ms
