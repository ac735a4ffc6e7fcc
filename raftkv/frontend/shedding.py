"""The connection's side of load shedding (`group/parts/shedding.py`)."""

from __future__ import annotations

from raftkv.commands.failures import SHED
from raftkv.frontend.client_batch import FastPathClient
from raftkv.group.abandoned import SheddableClient


class SheddableConnection(FastPathClient, SheddableClient):
    __slots__ = ("is_shed",)

    is_shed: bool
    """Whether a request was shed, so that all later ones are refused."""

    def on_shed(self) -> None:
        self.is_shed = True
        self.frontend.stats.commands_shed += len(self.pipeline)
        self.frontend.stats.shed_ms = self.frontend.now_ms()

    def shed_later_pipeline(self, commands: list[list[bytes]]) -> None:
        self.pipeline = commands
        self.on_shed()
        self.on_not_done(SHED)
