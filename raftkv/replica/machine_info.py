"""What the front end may ask about the state machine. It never sees the machine itself.

    Replica.keys           `KeyQueries`    questions about keys
    Replica.machine_info   `MachineInfo`   what the machine can do, and figures about this member's share of the data

An answer of `KeyQueries` may be None, which means *not here*: the keys belong to another group. The caller then takes
the ordinary way, through the router. With one group, all keys are here.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial

from raftkv.commands.replies import Error, Reply
from raftkv.machine.declared.browsing import StateBrowser
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.interface import changes_of, waiting_of
from raftkv.machine.subscribers import SubscriberTable
from raftkv.machine.transactions import commands_inside
from raftkv.replica.hooks import OwnerCheck
from raftkv.replica.part import ReplicaContext
from raftkv.replica.reads import ReadExecutor
from raftkv.replica.state import ReplicatedState
from raftkv.replica.system.activation import Activation
from raftkv.replica.system.levels import active_versions, pending_versions


class KeyQueries:
    """Answers from this member's present state, which may be behind the leader's."""

    def __init__(self, replica_context: ReplicaContext, reader: ReadExecutor) -> None:
        self._replica_context, state = replica_context, replica_context.state
        self._machine = state.machine
        self._time = state.time
        self._reader = reader
        self._check: OwnerCheck | None = None
        self.cost_of: Callable[[list[bytes], int], int | None] = state.machine.steps_of
        """(command for the machine, database) -> its cost (`StateMachine.steps_of`). None: not here. A wrapper method
        would cost another call for each estimate."""

    def limit_to(self, check: OwnerCheck) -> None:
        """Answer only for the keys that `check` finds here, because the cluster has several groups from now on."""
        self._check, steps_of = check, self._machine.steps_of

        def cost_of(argv: list[bytes], database: int) -> int | None:
            cost = steps_of(argv, database) if check.has_part_of(database) else None
            # A script counts as long until it has run here, which may be never. Its group estimates it on arrival.
            return None if cost and check.is_foreign_script(argv, database) else cost

        self.cost_of = cost_of

    @property
    def are_outdated(self) -> bool:
        """Whether this member's keys may be seconds old."""
        return self._replica_context.is_outdated

    def are_here(self, argv: list[bytes], database: int) -> bool:
        """Whether this member has the keys of a command now. Later answers may still be None."""
        return self._check is None or self._check.is_here(argv, database)

    def refusal_of(self, argv: list[bytes], database: int) -> Error | None:
        """Why no group may execute a command, such as its several slots in a sharded database."""
        return None if self._check is None else self._check.refusal_of(argv, database)

    def read_dirty(self, commands: list[list[bytes]], databases: Mapping[int, int], now_ms: int) -> list[Reply] | None:
        """Answer reads without asking the leader, so the replies may be stale. None: a key is not here, and nothing was
        read."""
        check = self._check
        if check is not None and not all(check.is_here(argv, databases.get(at, 0)) for at, argv in enumerate(commands)):
            return None
        self._time.on_clock(now_ms)
        return self._reader.read(commands, databases)

    def can_answer(self, argv: list[bytes], database: int) -> bool | None:
        """Whether a command such as BLPOP need not wait (`Waiting.can_answer`). None: not here, or only the leader can
        tell, because this member is behind."""
        if self.are_outdated or not self.are_here(argv, database):
            return None
        return waiting_of(self._machine).can_answer(argv, database)

    def side_effects(self, argv: list[bytes], database: int) -> list[list[bytes]]:
        """See `Waiting.side_effects`. Keys of other groups look missing to the machine."""
        waiting = self._machine.waiting_part
        return [] if waiting is None else waiting.side_effects(argv, database, self._time.now_ms)

    def later_reads(self, argv: list[bytes], database: int) -> dict[bytes, list[bytes]] | None:
        """How a waiting read goes on (`Waiting.later_reads`). None: not here."""
        return waiting_of(self._machine).later_reads(argv, database) if self.are_here(argv, database) else None


class MachineInfo:
    """The machine's capabilities and figures. `StateMachine`, `Waiting`, `Changes` and `Inspection` explain the
    attributes of the same names."""

    def __init__(self, state: ReplicatedState, activation: Activation) -> None:
        self._state = state
        self._machine = machine = state.machine
        self._system_machine = state.system_machine
        self.name = machine.name
        self.options = state.system_machine.options
        self.extensions = state.system_machine.loaded_extensions
        self.active_versions = partial(active_versions, state.system_machine)
        self.pending_versions = partial(pending_versions, state.system_machine)
        self.activation_refusal = activation.refusal
        self.commands = machine.commands
        self.long_commands = machine.long_commands
        self.has_transactions = machine.has_transactions
        self.provisional_watches = machine.__raftkv_watches__
        inspection = machine.inspection_part
        self.can_have_groups = inspection.can_have_groups
        self.has_no_writes_flag = inspection.has_no_writes_flag
        self.list_keys = inspection.list_keys
        self.existing_keys = inspection.existing_keys
        self.key_sizes = inspection.key_sizes
        self.live_subscribers = SubscriberTable() if inspection.subscribers is None else inspection.subscribers.live
        declared = declared_machine(machine)
        self.browser = None if declared is None else StateBrowser(declared)

    # ---- commands and settings

    @property
    def version(self) -> int:
        """The version in force in this group."""
        return self._system_machine.version

    def commands_in(self, argv: list[bytes]) -> list[list[bytes]]:
        return commands_inside(self._machine, argv)

    def give_back(self, argv: list[bytes], reply: Reply) -> list[bytes] | None:
        return waiting_of(self._machine).give_back(argv, reply)

    def preparing_restore(self, argv: list[bytes]) -> Iterator[list[bytes] | None]:
        return self._machine.inspection_part.preparing_restore(argv, self._system_machine.version)

    def settings(self) -> Mapping[str, int | bytes]:
        return self._machine.settings()

    def history(self) -> bytes:
        """See `SystemState.history`."""
        return self._system_machine.history

    # ---- changes of keys

    @property
    def reports_changes(self) -> bool:
        return changes_of(self._machine).reports_changes

    @property
    def knows_origins(self) -> bool:
        """Whether the version in force tells which client has changed a key."""
        since = changes_of(self._machine).knows_origins_since
        return since is not None and self._system_machine.version >= since

    def report_events(self, flags: str, on_read: Callable[[bytes, bytes], None]) -> None:
        changes_of(self._machine).report_events(flags, on_read)

    # ---- the data of this member

    def info(self, section: str) -> dict[str, str]:
        return self.info_sections().get(section, {})

    def info_sections(self) -> Mapping[str, dict[str, str]]:
        return self._machine.info()

    def overhead(self) -> Mapping[str, int | Mapping[str, int]]:
        return self._machine.overhead()

    def count_types(self, items_max: int) -> Mapping[str, int]:
        return self._machine.count_types(items_max)
