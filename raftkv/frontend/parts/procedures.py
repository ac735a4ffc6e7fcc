"""What the procedures and views of extensions share on this member. `frontend/procedures.py` runs a procedure."""

from __future__ import annotations

from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.net.event_loop import Resumable
from raftkv.redis.extensions.client_handle import ProcedureMemory
from raftkv.runtime import clock
from raftkv.runtime.member import Member
from raftkv.runtime.module_loader import ModuleLoader


class Procedures(FrontendPart[PartClient]):
    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self.memory = ProcedureMemory(clock.new_random())
        self.modules = ModuleLoader()
        self._paused: list[Resumable] = []
        self._has_loaded_views = False
        self._views = member.replica.machine_view.extensions.views
        if self._views is not None:
            self._views.load_modules = self.modules.load

    def has_loaded_views(self) -> bool:
        """Once true, it stays true. Otherwise a new index would make all members unready at the same time."""
        if not self._has_loaded_views and not self.member.replica.groups.lacks_catalogs:
            self._has_loaded_views = self._views is None or self._views.are_loaded()
        return self._has_loaded_views

    def resume_at_tick(self, procedure: Resumable) -> None:
        self._paused.append(procedure)
        self.wake()

    def on_tick(self, now_ms: int) -> bool:  # noqa: ARG002
        paused, self._paused = self._paused, []
        for procedure in paused:
            self.member.event_loop.call_in_turn(procedure)
        return False
