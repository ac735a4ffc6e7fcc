"""Which versions of extensions all members have, and which commands have to wait for that.

The leader of group 1 logs a version when the upgrade is finalized (`parts/machine_config.py`). The other groups copy
that decision, as they copy users and settings.
"""

from collections.abc import Callable, Iterable, Mapping

from raftkv.commands.replies import Error
from raftkv.machine.extensions import ActiveVersions, ExtensionVersion, LoadedExtensions, newest_of
from raftkv.wire.peer import MachineOffer


def is_held(members: Iterable[int], offers: Mapping[int, MachineOffer]) -> bool:
    return any(offers[member].holds_upgrade for member in members if member in offers)


class Activation:
    def __init__(
        self, extensions: LoadedExtensions, members: Callable[[], Iterable[int]], offers: Mapping[int, MachineOffer]
    ) -> None:
        self.foreign_members: Callable[[], Iterable[int]] = tuple
        self._extensions = extensions
        self._members = members
        self._offers = offers

    def all_members(self) -> list[int]:
        return sorted({*self._members(), *self.foreign_members()})

    def _offered_by(self, member: int, name: str) -> list[ExtensionVersion]:
        offer = self._offers.get(member)
        return [] if offer is None else offer.extensions.get(name, [])

    def wanted(self, members: list[int], *, is_new: bool) -> ActiveVersions:
        """Return the versions to log. A new cluster does not wait for members that it has not heard."""
        extensions = self._extensions
        if is_new:
            members = [each for each in members if each in self._offers]
        common = {}
        for name, own in extensions.offered.items():
            if versions := set(own).intersection(*(self._offered_by(each, name) for each in members)):
                common[name] = max(versions)
        return newest_of(extensions.active, common)

    def refusal(self, argv: list[bytes], leader_id: int | None = None) -> Error | None:
        """Return the error for a command whose version of an extension is not active yet, or None.

        `leader_id`: the member that would get the command. If it has the same version, it decides, because this
        member may not have applied the activation yet.
        """
        name = self._extensions.awaited_by(argv)
        if name is None:
            return None
        version = self._extensions.newest[name]
        if leader_id is not None and version in self._offered_by(leader_id, name):
            return None
        return Error(
            f"ERR unknown command for now: '{argv[0].lower().decode()}' needs version {version[0]} of the extension"
            f" {name!r} on every member, and {self._who_lacks(name, version)}; it was not carried out"
        )

    def _who_lacks(self, name: str, version: ExtensionVersion) -> str:
        for member in self.all_members():
            offered = self._offered_by(member, name)
            if version in offered:
                continue
            if any(number == version[0] for number, _ in offered):
                return f"member {member} has other commands under this version"
            return f"member {member} has not reported it"
        return self.why_inactive()

    def why_inactive(self) -> str:
        """Explain why a version is not active, although no member is known to lack it."""
        if is_held(self.all_members(), self._offers):
            return "the upgrade is held until `raftkv upgrade finalize`"
        return "it is activated once all members are connected and upgraded"
