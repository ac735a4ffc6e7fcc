"""Gives the views of extensions time for their work, and applies backpressure to writes while they are behind.

A write only adds its key to the backlog of a view, such as a search index. Without backpressure, clients could write
faster than the view is updated.
"""

from typing import Final

from raftkv.machine.extensions import Views
from raftkv.replica.part import Part, ReplicaContext, Tick

LOOK_INTERVAL_MS: Final = 200


class ViewUpkeep(Part):
    def __init__(self, replica_context: ReplicaContext, views: Views) -> None:
        super().__init__(replica_context)
        self._views = views
        self._look_due_ms = 0
        views.wake = self.wake
        replica_context.views_delay_move = views.delays_move

    def wake(self) -> None:
        if self not in self.replica_context.awake:
            super().wake()

    def on_tick(self, tick: Tick) -> None:
        if tick.now_ms >= self._look_due_ms:
            self._look_due_ms = tick.now_ms + LOOK_INTERVAL_MS
            self._views.on_tick(tick.now_ms)

    def poll(self) -> bool:
        return self._views.has_work or self.replica_context.views_are_behind

    def work(self) -> bool:
        has_more = self._views.has_work and self._views.work()
        self.replica_context.views_are_behind = self._views.is_behind
        return has_more
