"""The connection's side of a clean stop (`parts/stopping.py`) or a dismissal (`parts/stranded.py`): however it is
closed, its replies must arrive."""

from __future__ import annotations

from raftkv.frontend.shedding import SheddableConnection


class LingeringConnection(SheddableConnection):
    __slots__ = ()

    def close(self, reason: str) -> None:
        if (self.frontend.is_stopping or self.is_dismissed) and not self.closed:
            has_input = bool(self.queued) or not self.parser.is_fresh
            self.frontend.stopping.lingering.add(
                self.sock.fileno(), self.frontend.now_ms(), has_input=has_input, last_active_ms=self.last_active_ms
            )
            self.frontend.stopping.wake()
        super().close(reason)
