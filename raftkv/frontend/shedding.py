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

    def on_pipeline_after_end(self, commands: list[list[bytes]]) -> None:
        """The replica cannot see how long these commands have waited for the event loop, so they are shed here."""
        self.is_unanswered = True
        if self.has_left and self.frontend.accept_queue.is_loop_overloaded and not any(map(_is_client_reply, commands)):
            self.shed_with = SHED

    def shed_later_pipeline(self, commands: list[list[bytes]], error: Failure) -> None:
        self.pipeline = commands
        self.on_shed(error)
        self.on_not_done(error)


def _is_client_reply(argv: list[bytes]) -> bool:
    return len(argv) > 1 and argv[0].lower() == b"client" and argv[1].lower() == b"reply"
