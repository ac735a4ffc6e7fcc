"""The machine's callbacks outside the log: `init`, `transition` and `is_command`. Their exceptions harm no other
member.

Fatal errors always stop this member. Of all other exceptions, only one in `init` stops it. The others are reported, and
a client whose command could not be judged gets an error.
"""

from __future__ import annotations

from collections.abc import Callable

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error
from raftkv.errors import Fatal, MemberFailed
from raftkv.machine.interface import StateMachine
from raftkv.raft.state import Role

Report = Callable[[str, Exception], None]
"""(callback of the machine, its exception)"""


def internal_error(argv: list[bytes], error: Exception) -> Error:
    """The reply when the machine has raised an exception. The member's log has the details."""
    name = argv[0].decode(errors="replace").lower()
    return Error(f"ERR internal error of the machine in {name!r}: {type(error).__name__}; it was not carried out")


class Callbacks:
    def __init__(self, machine: StateMachine, report: Report) -> None:
        """Calls the machine's `init`. Raises MemberFailed if that raises an exception."""
        self.judges_commands = type(machine).is_command is not StateMachine.is_command
        """Whether the machine has its own `is_command`."""

        self._machine = machine
        self._report = report
        self._told_role = ""
        try:
            machine.init()
        except Fatal:
            raise
        except Exception as error:
            raise MemberFailed(
                f"init of the machine {machine.name!r} ({type(machine).__name__}) raised {error!r}"
            ) from error

    def tell_role(self, role: Role) -> None:
        """Call `transition` when the role has changed. A pre-candidate still counts as a follower, because its role
        changes nothing yet."""
        if role is Role.PRE_CANDIDATE or (role.value == self._told_role and role is not Role.CANDIDATE):
            return
        self._told_role = role.value
        try:
            self._machine.transition(role.value)
        except Fatal:
            raise
        except Exception as error:
            self._report("transition", error)

    def is_command(self, kind: Kind, argv: list[bytes]) -> Error | None:  # noqa: ARG002
        """Why the machine refuses a write (`proposer.Check`). None: the machine takes it."""
        row = self._machine.commands.get(argv[0].lower()) if argv else None
        if row is None or row.kind is not Kind.WRITE:
            return None
        try:
            verdict = self._machine.is_command(argv)
        except (Fatal, MemoryError):
            raise
        except Exception as error:
            self._report("is_command", error)
            return internal_error(argv, error)
        if isinstance(verdict, Error):
            return verdict
        return None if verdict else Error(f"ERR the machine does not take this {row.name!r}; it was not carried out")

    def wait_refusal(self, argv: list[bytes]) -> Error | None:
        """Why a command cannot wait. None: it can. The leader asks the machine the same questions, and must not fail at
        a client's command."""
        try:
            self._machine.awaited_keys(argv)
            self._machine.awaited_kind(argv)
        except (Fatal, MemoryError):
            raise
        except Exception as error:
            self._report("awaited_keys", error)
            return internal_error(argv, error)
        return None
