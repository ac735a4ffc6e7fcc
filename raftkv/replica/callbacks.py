"""The machine's callbacks outside the log: `init`, `transition` and `is_command`. Their exceptions harm no other
member.

Fatal errors always stop this member. Of all other exceptions, only one in `init` stops it. The others are reported, and
a client whose command could not be judged gets an error. That includes SystemExit and asyncio's CancelledError, which
would otherwise end each leader in turn.

A slow `transition` would make every election time out. So it is called once the election is decided, and the winner's
first messages are sent. From then on, liveness heartbeats cover the delay.
"""

from collections.abc import Sequence

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error
from raftkv.errors import Fatal, MemberFailed
from raftkv.machine.interface import StateMachine
from raftkv.machine.return_values import call_for_change, internal_error, warn_of_definition
from raftkv.machine.user_code import call_transition
from raftkv.raft.state import Role
from raftkv.replica.part import Part, ReplicaContext


def initialise(machine: StateMachine) -> None:
    """Call the machine's `init`. Raises MemberFailed if that raises an exception."""
    try:
        call_for_change(machine, "init")
    except Fatal:
        raise
    except Exception as error:
        name = f"{machine.name!r} ({type(machine).__name__})"
        raise MemberFailed(f"init of the machine {name} raised {error!r}") from error


class Callbacks(Part):
    def __init__(self, replica_context: ReplicaContext) -> None:
        super().__init__(replica_context)
        self._machine = replica_context.state.machine
        self._report = replica_context.report
        self._told_role = ""
        self._untold: list[Role] = []
        warn_of_definition(self._machine)
        self._tell_role(Role.FOLLOWER)
        if type(self._machine).is_command is not StateMachine.is_command:
            replica_context.admission.checks.append(self._refusal)

    def on_role(self, entered: Sequence[Role]) -> None:
        self._untold += entered
        if not self.replica_context.node.voter_peers or type(self._machine).transition is StateMachine.transition:
            self._tell_roles()
        elif self._untold and self.replica_context.node.role is not Role.CANDIDATE:
            self.wake()

    def poll(self) -> bool:
        return bool(self._untold)

    def work(self) -> bool:
        self._tell_roles()
        return False

    def _tell_roles(self) -> None:
        while self._untold:
            self._tell_role(self._untold.pop(0))

    def _tell_role(self, role: Role) -> None:
        """Call `transition` when the role has changed. A pre-candidate still counts as a follower, because its role
        changes nothing yet."""
        if role is Role.PRE_CANDIDATE or (role.value == self._told_role and role is not Role.CANDIDATE):
            return
        self._told_role = role.value
        try:
            call_transition(self._machine, role.value)
        except Fatal, KeyboardInterrupt:
            raise
        except BaseException as error:
            self._report("transition", error)

    def _refusal(self, kind: Kind, argv: list[bytes]) -> Error | None:
        """Why the machine refuses a write. None: the machine takes it."""
        spec = self._machine.commands.get(argv[0].lower()) if argv else None
        if spec is None or spec.kind is not Kind.WRITE:
            return None
        try:
            verdict = self._machine.is_command(argv)
        except Fatal, MemoryError, KeyboardInterrupt:
            raise
        except BaseException as error:
            self._report("is_command", error)
            return internal_error(argv, error)
        if isinstance(verdict, Error):
            return verdict
        return None if verdict else Error(f"ERR the machine does not take this {spec.name!r}; it was not carried out")
