"""What a member does whether it has clients or not: it follows the shared settings, reads new certificates,
measures its memory, and imports numpy if a command has asked for it."""

from raftkv.frontend.part import EventHandlers, FrontendPart, PartClient
from raftkv.portable.numpy_import import OPTIONAL_NUMPY
from raftkv.replica.events import SettingsChanged
from raftkv.runtime.member import Member
from raftkv.runtime.shared_settings import SharedSettings


class ServerCron(FrontendPart[PartClient]):
    def __init__(self, member: Member, shared: SharedSettings) -> None:
        super().__init__(member)
        self._shared = shared

    def events(self) -> EventHandlers:
        return {SettingsChanged: lambda _: self._shared.follow()}

    def on_tick(self, now_ms: int) -> bool:
        self._shared.on_tick()
        self.member.certificates.on_tick(self.member.settings, now_ms)
        self.member.look_at_memory()
        if OPTIONAL_NUMPY.is_wanted:
            OPTIONAL_NUMPY.start_import(self.member.memory_limit_bytes)
        return False

    def on_settings(self) -> None:
        self.member.certificates.follow(self.member.settings)
