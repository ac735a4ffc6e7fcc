"""What the procedures and views of extensions share on this member. `frontend/procedures.py` runs a procedure."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftkv.commands.command import READ
from raftkv.commands.failures import Failure
from raftkv.commands.replies import Encoded, Reply
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.frontend.peer_calls import PeerCalls
from raftkv.machine.extensions import ViewTimer
from raftkv.machine.internal_commands import READ_CATALOG
from raftkv.net.event_loop import Resumable
from raftkv.redis.engine.catalog import EMPTY_CATALOG, Catalog
from raftkv.redis.extensions.procedure_memory import Lifetime, LocalKey, ProcedureMemory
from raftkv.replica.request import INTERNAL, OwnResponder, Request
from raftkv.runtime import clock
from raftkv.runtime.member import Member
from raftkv.runtime.user_code.module_loader import ModuleLoader
from raftkv.wire.resp_values import value_of

SWEEP_INTERVAL_MS: Final = 1000


class Procedures(FrontendPart[PartClient]):
    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self.memory = ProcedureMemory(clock.new_random(), member.query_memory)
        self.peers = PeerCalls(member)
        self.modules = ModuleLoader()
        self.start_timers: Callable[[list[ViewTimer]], None]
        """Set by `ClientPort`."""

        self._paused: list[Resumable] = []
        self._has_loaded_views = self._has_caught_up = False
        self._sweep_due_ms = 0
        self._views = member.replica.machine_info.extensions.views
        if self._views is not None:
            self._views.load_modules = self.modules.load
            self._views.has_catalogs = self._has_catalogs
            self._views.memory = member.query_memory
            member.query_memory.unfinished_view_bytes = self._views.unfinished_bytes

    def _has_catalogs(self) -> bool:
        if not self._has_caught_up:
            replica = self.member.replica
            routing = replica.groups.routing
            has_heard_all = routing is None or all(map(routing.has_leader, routing.remote))
            self._has_caught_up = has_heard_all and not replica.groups.lacks_catalogs and replica.status().has_caught_up
        return self._has_caught_up

    def has_loaded_views(self) -> bool:
        """Once true, it stays true. Otherwise a new index would make all members unready at the same time."""
        if not self._has_loaded_views and not self.member.replica.groups.lacks_catalogs:
            self._has_loaded_views = self._views is None or self._views.are_loaded()
        return self._has_loaded_views

    def resume_at_tick(self, procedure: Resumable) -> None:
        self._paused.append(procedure)
        self.wake()

    def on_tick(self, now_ms: int) -> bool:
        self.memory.expire(now_ms)
        self.memory.make_room()
        self.peers.give_up_unreachable()
        if now_ms >= self._sweep_due_ms:
            self._sweep_due_ms = now_ms + SWEEP_INTERVAL_MS
            self._sweep()
            if self._views is not None and (timers := self._views.timers()):
                self.start_timers(timers)
        paused, self._paused = self._paused, []
        for procedure in paused:
            self.member.event_loop.call_in_turn(procedure)
        return False

    def _sweep(self) -> None:
        """Another shard may have the catalog, so this member has to ask whether an entry still exists."""
        self.memory.forget_deleted()
        for database, items in self.memory.bound_to_catalogs().items():
            check = _OrphanCheck(self.memory, database, items)
            argv = [READ_CATALOG, check.catalog.digest]
            self.member.replica.router.submit(Request(READ, [argv], {0: database}, 0, check, INTERNAL))


class _OrphanCheck(OwnResponder):
    """Deletes the items whose catalog entries are gone. After a failure, the next sweep asks again."""

    def __init__(self, memory: ProcedureMemory, database: int, items: Mapping[LocalKey, Lifetime]) -> None:
        self.catalog = memory.catalogs.get(database, EMPTY_CATALOG)
        self._memory, self._database, self._items = memory, database, items

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:  # noqa: ARG002
        encoded = value_of(replies[start])
        if isinstance(encoded, bytes):
            self.catalog = self._memory.catalogs[self._database] = Catalog.decode(encoded)
        elif encoded is not None:
            return
        self._memory.delete_orphans(self._items, self.catalog)

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self.on_replies([Encoded(replies[0])], 0, 1)

    def on_failed(self, error: Failure) -> None:
        pass
