"""Decides which versions and options of the state machine the leader logs (`system/machine_record.py`).

Members tell each other how their machines are configured. The first value of an option is the leader's. It changes only
when all members are connected and ask for the same values. So a rolling restart changes it once, at its end, whoever
leads in between. An option that a member was not given counts as a vote for the recorded value.
"""

from __future__ import annotations

from raftkv.group.part import Handlers, Part, ReplicaContext
from raftkv.group.system.formats import NEWEST_FORMAT
from raftkv.group.system.machine_record import SET_VERSION, MachineRecord
from raftkv.machine.extensions import ActiveVersions
from raftkv.machine.lineage import UNRECORDED_VERSIONS
from raftkv.machine.options import Values
from raftkv.settings import FIRST_GROUP
from raftkv.wire.peer import FORMATS_PROTOCOL, MACHINE_RECORD_PROTOCOL, MachineOffer


class MachineConfig(Part):
    def __init__(self, group: ReplicaContext) -> None:
        super().__init__(group)
        self._system = system = group.state.system_machine
        self._versions = group.admission.versions
        self._own = MachineOffer(
            system.lineage.base_version,
            bool(system.lineage.subclass),
            system.options.configured,
            system.loaded_extensions.offered,
        )
        self._needs_offers = self._own.is_subclass or bool(system.options.in_use or self._own.extensions)
        """Other machines only answer offers."""

        self._offers = self._versions.offers
        self._offers[group.node.id] = self._own

    def messages(self) -> Handlers:
        return {MachineOffer: self._on_offer}

    def on_link(self, peer: int, *, is_up: bool) -> None:
        if is_up:
            self.greet(peer, reads_offers=self.group.links.protocols[peer] >= MACHINE_RECORD_PROTOCOL)

    def greet(self, peer: int, *, reads_offers: bool) -> None:
        """There is a new link to a member of any group."""
        self._offers.pop(peer, None)
        if self._needs_offers and reads_offers:
            self.group.links.send(peer, self._own)

    def _on_offer(self, sender: int, offer: MachineOffer) -> None:
        if not self._needs_offers and sender not in self._offers:
            self.group.links.send(sender, self._own)
        self._offers[sender] = offer
        self.group.admission.follow_system_state()

    def command(self, *, is_new: bool) -> list[bytes] | None:
        """Return what the leader has to log, if anything. `is_new`: the log has no commands yet."""
        system = self._system
        if all(self._reads_records(each, is_new=is_new) for each in self.group.node.members):
            record = self._wanted_record(is_new=is_new)
            has_new_base = system.needs_record and record.base_version > UNRECORDED_VERSIONS[-1]
            if record.format or record.subclass or record.options or has_new_base:
                return None if record == system.record else record.command()
        if system.record is not None:
            return None
        lowest = self._versions.lowest(is_new=is_new)
        if system.lineage.is_base:
            lowest = min(lowest, UNRECORDED_VERSIONS[-1])
        if system.lineage.subclass and not self._has_old_member:
            return None  # the offers are on their way
        return [SET_VERSION, b"%d" % lowest] if lowest > system.logged_version else None

    @property
    def _has_old_member(self) -> bool:
        protocols = self.group.links.protocols
        return any(protocols[each] < MACHINE_RECORD_PROTOCOL for each in self.group.node.members if each in protocols)

    def _reads_records(self, member: int, *, is_new: bool) -> bool:
        """As with versions, a new cluster does not wait for a member that it has not heard."""
        if member in self._offers:
            return True
        protocol = self.group.links.protocols.get(member)
        if protocol is None:
            return is_new
        return protocol >= MACHINE_RECORD_PROTOCOL and (is_new or not self._needs_offers)

    def _wanted_record(self, *, is_new: bool) -> MachineRecord:
        system, lineage, members = self._system, self._system.lineage, self.group.node.members
        version, base_version = lineage.common([self._versions_of(member) for member in members])
        is_older = lineage.renumbered(version, base_version) < system.own_version
        if is_older or base_version < system.version:
            version, base_version = system.logged_version, system.version
        subclass = system.record.subclass if system.record else ""
        if is_new or all(self._offers.get(member, self._own).is_subclass for member in members):
            subclass = subclass or lineage.subclass
        options, extensions = self._wanted_options(), self._wanted_extensions(is_new=is_new)
        fixed_options, data_format = dict(lineage.fixed_options), self._wanted_format()
        return MachineRecord(version, base_version, subclass, fixed_options, options, extensions, data_format)

    def _wanted_format(self) -> int:
        protocols = self.group.links.protocols
        is_common = all(protocols.get(each, FORMATS_PROTOCOL) >= FORMATS_PROTOCOL for each in self.group.node.members)
        return NEWEST_FORMAT if is_common else self._system.format

    def _wanted_extensions(self, *, is_new: bool) -> ActiveVersions:
        group = self.group
        if group.settings.group != FIRST_GROUP or not self._system.loaded_extensions.has_pending:
            return self._system.active_extensions
        connected = {group.node.id, *group.links.connected, *group.links.foreign}
        return self._versions.activation.wanted(connected, is_new=is_new)

    def _versions_of(self, member: int) -> tuple[int, int]:
        version = self._versions.known.get(member, self._system.machine.version)
        return version, min(version, self._offers.get(member, self._own).base_version)

    def _wanted_options(self) -> Values:
        group, options, recorded = self.group, self._system.options, self._system.recorded_options
        present = options.to_record(options.in_use) | recorded
        if present != recorded:
            return present
        wanted = present | options.to_record(self._own.options)
        for peer in group.node.members - {group.node.id}:
            offer = self._offers.get(peer) if peer in group.links.connected else None
            if offer is None or present | options.to_record(offer.options) != wanted:
                return present
        return wanted
