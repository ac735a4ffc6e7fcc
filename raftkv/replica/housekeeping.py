"""The leader proposes what raftkv's own state needs (`SystemMachine.housekeeping`): the versions of all members,
limits, effects that are done, sessions that expire. At most one such entry is on its way. Otherwise every tick would
add another until the first is applied."""

from __future__ import annotations

from raftkv.machine.internal_commands import configure_command, settings_command
from raftkv.raft.state import Role
from raftkv.replica.migration_trial import MigrationTrial
from raftkv.replica.part import Applied, Part, ReplicaContext, Tick
from raftkv.replica.parts.effects import Effects
from raftkv.replica.parts.machine_config import MachineConfig
from raftkv.replica.proposer import Proposer
from raftkv.replica.system.machine import SET_SESSION_KEY
from raftkv.replica.system.sessions import SESSION_KEY_BYTES
from raftkv.settings import FIRST_GROUP


class Housekeeping(Part):
    def __init__(self, group: ReplicaContext, proposer: Proposer, effects: Effects, config: MachineConfig) -> None:
        super().__init__(group)
        self._proposer = proposer
        self._effects = effects
        self._config = config
        self._trial = MigrationTrial(group, proposer, config)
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
        self._index = self.group.barrier_index = 0
        self._activate_minimum_level()
        self.group.admission.follow_system_state()
        self.wake()

    def _activate_minimum_level(self) -> None:
        """A new group gets it with its first record. Anything beyond that level follows the rules of an upgrade."""
        is_due = self.group.may_propose and not self.group.state.is_new and self._config.is_below_minimum
        if is_due and (record := self._config.command_without_upgrade()):
            self._proposer.propose_alone(record)

    def on_tick(self, tick: Tick) -> None:
        self.wake()

    def poll(self) -> bool:
        group, state = self.group, self.group.state
        self._activate_minimum_level()  # the leadership may have begun with a transfer that has failed
        if group.may_propose and state.applied >= self._index:
            if self._proposer.rests:
                return True
            is_new = state.is_new
            configuration = self._config.command(is_new=is_new)
            self._awaits_trial = False
            # A new cluster has no previous version that could keep serving.
            if configuration and not is_new and self._trial.is_needed(configuration):
                self._awaits_trial = self._trial.propose(configuration) is None
                return self._awaits_trial
            done = self._effects.done()
            commands = state.system_machine.housekeeping(group.settings.sessions, state.time.now_ms, done)
            if configuration:
                commands = [configuration, *(commands or ())]
            is_founding = is_new and group.settings.group == FIRST_GROUP
            if is_founding and self.founding_settings:
                commands = [*(commands or ()), settings_command(self.founding_settings)]
            if not state.system_machine.sessions.key:
                commands = [[SET_SESSION_KEY, group.random.randbytes(SESSION_KEY_BYTES)], *(commands or ())]
            # A record may be large, and may change the version by which results are checked.
            if not configuration and (results := self._effects.results.take_commands()):
                commands = [*(commands or ()), *results]
            if commands is not None:
                self._index = self._proposer.propose_system(commands)
                if is_founding and self.founding_machine_settings:  # the version holds only from the next entry on
                    self._index = self._proposer.propose_system([configure_command(self.founding_machine_settings)])
                if configuration and (is_new or state.system_machine.loaded_extensions.has_pending):
                    group.barrier_index = self._index  # clients wait for it, or their commands would be refused
        return self._awaits_trial and group.node.role is Role.LEADER

    def on_applied(self, applied: Applied) -> None:
        if applied.is_system or applied.context.effects:
            self.on_restored()

    def on_restored(self) -> None:
        """Follow raftkv's own state."""
        self.group.admission.follow_system_state()
        system_machine = self.group.state.system_machine
        if system_machine.history or system_machine.version > 1:  # logs of version 0.1.0 have no history
            self.group.node.know_nobody_is_new()

    def on_settings(self) -> None:
        self.group.admission.follow_settings(self.group.settings)
