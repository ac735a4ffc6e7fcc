"""The leader proposes what raftkv's own state needs (`SystemMachine.housekeeping`): the versions of all members,
limits, effects that are done, sessions that expire. At most one such entry is in flight. Otherwise every tick would
add another until the first is applied."""

from raftkv.addresses import FIRST_GROUP
from raftkv.machine.internal_commands import configure_command, settings_command
from raftkv.raft.state import Role
from raftkv.replica.migration_trial import MigrationTrial
from raftkv.replica.part import Applied, Part, ReplicaContext, Tick
from raftkv.replica.parts.effects import Effects
from raftkv.replica.parts.machine_config import MachineConfig
from raftkv.replica.proposer import Proposer
from raftkv.replica.system.machine import SET_SESSION_KEY
from raftkv.replica.system.sessions import SESSION_KEY_BYTES


class Housekeeping(Part):
    def __init__(
        self, replica_context: ReplicaContext, proposer: Proposer, effects: Effects, config: MachineConfig
    ) -> None:
        super().__init__(replica_context)
        self._proposer = proposer
        self._effects = effects
        self._config = config
        self._trial = MigrationTrial(replica_context, proposer, config)
        self._awaits_trial = False
        self.founding_settings: dict[str, str] = {}
        """The shared settings of a cluster whose first leader is this member."""

        self.founding_machine_settings: dict[str, bytes] = {}
        """The same for the settings of the state machine."""

        self._index = 0
        """The newest entry that this leader has proposed here."""

        self.on_restored()

    def on_lead(self) -> None:
        """Forget the last entry: what an earlier leadership has proposed may be lost. The session key goes into the log
        before any command of a client, and so does the minimum level if the data is older."""
        self._index = self.replica_context.barrier_index = 0
        self._activate_minimum_level()
        self.replica_context.admission.follow_system_state()
        self.wake()

    def _activate_minimum_level(self) -> None:
        """Propose the machine's minimum level, if the data is below it. A new group gets it with its first record.
        Anything beyond that level follows the rules of an upgrade."""
        is_due = (
            self.replica_context.may_propose and not self.replica_context.state.is_new and self._config.is_below_minimum
        )
        if is_due and (record := self._config.command_without_upgrade()):
            self._proposer.propose_alone(record)

    def on_tick(self, tick: Tick) -> None:
        self.wake()

    def poll(self) -> bool:
        replica_context, state = self.replica_context, self.replica_context.state
        self._activate_minimum_level()  # the leadership may have begun with a transfer that has failed
        if replica_context.may_propose and state.applied >= self._index:
            if self._proposer.expiry.rests:
                return True
            is_new = state.is_new
            configuration = self._config.command(is_new=is_new)
            self._awaits_trial = False
            # A new cluster has no previous version that could keep serving.
            if configuration and not is_new and self._trial.is_needed(configuration):
                self._awaits_trial = self._trial.propose(configuration) is None
                return self._awaits_trial
            done = self._effects.done()
            commands = state.system_machine.housekeeping(replica_context.settings.sessions, state.time.now_ms, done)
            if configuration:
                commands = [configuration, *(commands or ())]
            is_founding = is_new and replica_context.settings.group == FIRST_GROUP
            if is_founding and self.founding_settings:
                commands = [*(commands or ()), settings_command(self.founding_settings)]
            if not state.system_machine.sessions.key:
                commands = [[SET_SESSION_KEY, replica_context.random.randbytes(SESSION_KEY_BYTES)], *(commands or ())]
            # A record may be large, and may change the version by which results are checked.
            if not configuration and (results := self._effects.results.take_commands()):
                commands = [*(commands or ()), *results]
            if commands is not None:
                is_alone = bool(configuration) and state.outcomes is not None
                self._index = (self._proposer.propose_record if is_alone else self._proposer.propose_system)(commands)
                self._effects.results.on_proposed(self._index)
                # The version holds only from the next entry on. A `Machine` has no such settings.
                if is_founding and self.founding_machine_settings and not is_alone:
                    self._index = self._proposer.propose_system([configure_command(self.founding_machine_settings)])
                if configuration and (is_new or state.system_machine.loaded_extensions.has_pending):
                    # Clients wait for it, or their commands would be refused.
                    replica_context.barrier_index = self._index
        return self._awaits_trial and replica_context.node.role is Role.LEADER

    def on_applied(self, applied: Applied) -> None:
        if applied.is_system or applied.context.effects:
            self.on_restored()

    def on_restored(self) -> None:
        """Update admission and the Raft core after a change of raftkv's own state."""
        self.replica_context.admission.follow_system_state()
        system_machine = self.replica_context.state.system_machine
        if system_machine.history or system_machine.version > 1:  # logs of version 0.1.0 have no history
            self.replica_context.node.know_nobody_is_new()

    def on_settings(self) -> None:
        self.replica_context.admission.follow_settings(self.replica_context.settings)
