"""Decides which versions and options of the state machine the leader logs (`system/machine_record.py`).

Members tell each other how their machines are configured.

**Versions.** The leader of group 1 activates those that all members of all groups have, once all are connected and none
holds the upgrade. That entry finalizes the upgrade, and the other groups follow it. A new cluster has nothing to roll
back to, so it waits neither for a hold nor for a member that has not started.
See docs/decisions/members.md#held-upgrades.

**The minimum level** is that of the previous release. Every member that can connect has it, so the leader of each group
activates it without waiting for a hold, a member or group 1. Users' versions, extensions and schemas stay as they are.

**Migrations.** The leader's trial (`replica/migration_trial.py`) holds only for its own code, so all members must have
the same source. After a failure, every running member counts as having the faulty code until it restarts. So a
correction is tried once, at the end of its rolling restart, even if it is in a module that the source hash misses.

**Schemas.** Writes that need a `Machine`'s new schema are refused until it is recorded. So the record does not wait for
members that are down, unless the upgrade is held or the version rises.

**Options.** The first value of an option is the leader's. It changes only when all members are connected and ask for
the same values. So a rolling restart changes it once, at its end, whoever leads in between. An option that a member was
not given counts as a vote for the recorded value.
"""

import hashlib
from collections.abc import Callable, Iterable

from msgspec.structs import replace

from raftkv.addresses import FIRST_GROUP
from raftkv.machine.declared.migrations import migrations_between
from raftkv.machine.extensions import ActiveVersions, newest_of
from raftkv.machine.options import Options, Values
from raftkv.machine.user_code import UserCode, user_code_of
from raftkv.raft.membership import are_enough
from raftkv.replica.part import Handlers, Part, ReplicaContext
from raftkv.replica.system.activation import is_held
from raftkv.replica.system.levels import active_level, loaded_level, lowest_level, raised_level, version_names
from raftkv.replica.system.machine_record import MachineRecord
from raftkv.wire.peer import PROBLEM_LENGTH_MAX, Level, MachineOffer
from raftkv.wire.visible import visible


class MachineConfig(Part):
    def __init__(self, replica_context: ReplicaContext, on_change: Callable[[], None]) -> None:
        """`on_change`: called when `command` should be asked at once."""
        super().__init__(replica_context)
        self._on_change = on_change
        self._system = system = replica_context.state.system_machine
        self._versions = replica_context.admission.versions
        code = user_code_of(system.machine)
        self._own = MachineOffer(
            system.lineage.base_version,
            bool(system.lineage.subclass),
            system.options.configured,
            system.loaded_extensions.offered,
            replica_context.settings.data_format,
            replica_context.settings.holds_upgrade,
            system.loaded_schemas.offered,
            code.source_hash if code else "",
            logic_hash=_logic_hash(code, system.options) if code else "",
        )
        self._first_group_level: Level | None = None
        """In the other groups: what group 1 has activated."""

        self._offers = self._versions.offers
        self._offers[replica_context.node.id] = self._own

    def messages(self) -> Handlers:
        return {MachineOffer: self._on_offer}

    def on_link(self, peer: int, *, is_up: bool) -> None:
        """Send this member's offer over a new link, and forget the peer's old one. `peer` may be in any group."""
        if is_up:
            self._offers.pop(peer, None)
            self.replica_context.links.send(peer, self._own)

    def _on_offer(self, sender: int, offer: MachineOffer) -> None:
        has_just_failed = self._offers.get(sender, offer).migration_failure != offer.migration_failure
        if has_just_failed and not self._own.migration_failure:
            self.on_migration_failed(offer.migration_failure)
        self._offers[sender] = offer
        self.replica_context.admission.follow_system_state()

    def follow_first_group(self, level: Level) -> None:
        if level != self._first_group_level:
            self._first_group_level = level
            self._on_change()

    # ---- migrations

    @property
    def _has_migrations(self) -> bool:
        system = self._system
        return bool(migrations_between(system.machine, system.own_version, system.machine.version))

    @property
    def migration_failure(self) -> str:
        """Why the loaded version is not active, if a migration is the reason."""
        return self._own.migration_failure if self._has_migrations else ""

    def on_migration_failed(self, failure: str) -> None:
        line = visible(failure[:PROBLEM_LENGTH_MAX]).replace("\n", " ")
        self._own = self._offers[self.replica_context.node.id] = replace(self._own, migration_failure=line)
        for peer in sorted(self.replica_context.links.connected):
            self.replica_context.links.send(peer, self._own)

    def _migration_obstacle(self, member: int) -> str:
        """Say why a trial here would not hold for this member."""
        offer, own = self._offers.get(member, self._own), self._own
        if not self._has_migrations:
            return ""
        if offer.source_hash != own.source_hash:
            own_id = self.replica_context.node.id
            return f"members {member} and {own_id} have different source code. Run the same code on all members"
        if offer.migration_failure and not own.migration_failure:
            return f"member {member} still runs the code whose migration has failed. Restart it"
        return ""

    # ---- the members

    def _all_members(self) -> list[int]:
        """A new member of another group may be linked before it is listed."""
        return sorted({*self._versions.activation.all_members(), *self.replica_context.links.foreign})

    def _has_reported(self, member: int) -> bool:
        """Whether its present configuration is known. A member that is down may return with other software."""
        links = self.replica_context.links
        if member not in links.connected and member not in links.foreign:
            return member == self.replica_context.node.id
        return member in self._offers

    def _reporting_majority(self) -> list[int]:
        reported = [member for member in self._all_members() if self._has_reported(member)]
        return reported if are_enough(self.replica_context.node.voter_sets, reported) else []

    def _level_of(self, member: int) -> Level:
        """Until its offer arrives, a member counts as configured like this one."""
        version, offer = self._versions.known[member], self._offers.get(member, self._own)
        return Level(version, min(version, offer.base_version), offer.format, offer.is_subclass)

    def _loaded_by(self, member: int) -> tuple[Level, ActiveVersions]:
        offered = self._offers[member].extensions if member in self._offers else {}
        return self._level_of(member), {name: max(versions) for name, versions in offered.items() if versions}

    def obstacle(self, *, is_forced: bool) -> str:
        """Say why the upgrade cannot be finalized. Empty: all members have loaded the same versions.
        `is_forced`: leave out the members that are not connected."""
        own_id = self.replica_context.node.id
        for member in self._all_members():
            if not self._has_reported(member):
                if is_forced:
                    continue
                return f"member {member} is not connected to member {own_id}. Start it, or remove it"
            if self._loaded_by(member) != self._loaded_by(own_id):
                return f"{self._difference(member, own_id)}. Run the same software on all members"
            if not self._system.loaded_schemas.agrees_with(self._offers.get(member, self._own)):
                return f"members {member} and {own_id} have different schemas. Run the same code on all members"
            if obstacle := self._migration_obstacle(member):
                return obstacle
        return ""

    def _difference(self, first: int, second: int) -> str:
        names = {each: set(version_names(self._system, *self._loaded_by(each))) for each in (first, second)}
        common = names[first] & names[second]
        facts = [f"member {each} has {', '.join(sorted(own - common))}" for each, own in names.items() if own != common]
        if not facts:
            return f"members {first} and {second} have different commands under one version of an extension"
        return f"members {first} and {second} differ: {'; '.join(facts)}"

    # ---- the record

    def command(self, *, is_new: bool, finalizes: bool = False) -> list[bytes] | None:
        """Return what the leader has to log, if anything. `is_new`: the log has no commands yet. `finalizes`: the
        operator overrides the hold, and there is no `obstacle`."""
        return self._command_for(self._deciding_members(is_new=is_new, finalizes=finalizes), is_new=is_new)

    @property
    def is_below_minimum(self) -> bool:
        return active_level(self._system) != lowest_level(self._system)

    def command_without_upgrade(self) -> list[bytes] | None:
        return self._command_for([], is_new=False)

    def _command_for(self, deciding: list[int], *, is_new: bool) -> list[bytes] | None:
        record = self._wanted_record(self._wanted_level(deciding), deciding, is_new=is_new)
        return None if record == self._system.record else record.command()

    def _deciding_members(self, *, is_new: bool, finalizes: bool) -> list[int]:
        """Return the members whose common versions this leader may activate for the cluster. Empty: it may not."""
        if self.replica_context.settings.group != FIRST_GROUP:
            return []
        members = self._all_members()
        if is_new:
            return members
        reported = [member for member in members if self._has_reported(member)]
        may_migrate = not self.migration_failure and not any(map(self._migration_obstacle, members))
        is_automatic = reported == members and not is_held(members, self._offers) and may_migrate
        return reported if finalizes or is_automatic else []

    def _wanted_level(self, deciding: list[int]) -> Level:
        if self._first_group_level is not None:
            return raised_level(
                self._system, [self._first_group_level, *self._levels_of(self.replica_context.node.members)]
            )
        level = raised_level(self._system, self._levels_of(deciding)) if deciding else lowest_level(self._system)
        is_first_record = self._system.record is None and self.replica_context.settings.group == FIRST_GROUP
        return replace(level, is_subclass=self._own.is_subclass) if is_first_record else level

    def _levels_of(self, members: Iterable[int]) -> list[Level]:
        """Leaves out the members that were never heard."""
        heard = (member for member in members if member in self._versions.known)
        return [loaded_level(self._system), *map(self._level_of, heard)]

    def _wanted_record(self, level: Level, deciding: list[int], *, is_new: bool) -> MachineRecord:
        system = self._system
        subclass = system.record.subclass if system.record else ""
        if level.is_subclass:
            subclass = subclass or system.lineage.subclass
        extensions = system.active_extensions
        if deciding and system.loaded_extensions.has_pending:
            extensions = newest_of(extensions, self._versions.activation.wanted(deciding, is_new=is_new))
        record = MachineRecord(
            version=level.version,
            base_version=level.base_version,
            subclass=subclass,
            fixed_options=dict(system.lineage.fixed_options),
            options=self._wanted_options(),
            extensions=extensions,
            format=level.format,
            schemas=system.schemas,
        )
        if not deciding and self._is_schema_urgent:
            deciding = self._reporting_majority()
        if not deciding:
            return record
        offers = [self._offers[each] for each in deciding if each in self._offers]
        return replace(record, schemas=system.loaded_schemas.wanted(record, offers))

    @property
    def _is_schema_urgent(self) -> bool:
        """Whether the schema cannot wait for all members. Before outcomes, a retyped Map's first row stops a member."""
        schemas = self._system.loaded_schemas
        if not self._system.has_outcomes:
            return schemas.has_retyped_maps
        return schemas.differs_from_record and (
            schemas.has_retyped_maps or not is_held(self._all_members(), self._offers)
        )

    def _wanted_options(self) -> Values:
        replica_context, options, recorded = self.replica_context, self._system.options, self._system.recorded_options
        present = options.to_record(options.in_use) | recorded
        if present != recorded:
            return present
        wanted = present | options.to_record(self._own.options)
        for peer in replica_context.node.members - {replica_context.node.id}:
            offer = self._offers.get(peer) if peer in replica_context.links.connected else None
            if offer is None or present | options.to_record(offer.options) != wanted:
                return present
        return wanted


def _logic_hash(code: UserCode, options: Options) -> str:
    return hashlib.sha256((code.full_hash + options.local_checksum()).encode()).hexdigest()[:16]
