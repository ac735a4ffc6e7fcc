"""The connection's side of load shedding (`group/abandoned.py`)."""

from __future__ import annotations

from raftkv.commands.failures import SHED, Failure
from raftkv.frontend.client_batch import FastPathClient
from raftkv.group.abandoned import SheddableClient
from raftkv.portable.polling import has_ended


class SheddableConnection(FastPathClient, SheddableClient):
    __slots__ = ("shed_with",)

    def check_socket(self) -> None:
        if not (self.closed or self.ending) and has_ended(self.fd):
            self.ending, self.can_take_fast_path = True, False

    def on_shed(self, error: Failure) -> None:
        self.shed_with = error
        self.frontend.stats.commands_shed += len(self.pipeline)
        if error is SHED:
            self.frontend.stats.shed_ms = self.frontend.now_ms()

    def shed_later_pipeline(self, commands: list[list[bytes]], error: Failure) -> None:
        self.pipeline = commands
        self.on_shed(error)
        self.on_not_done(error)
