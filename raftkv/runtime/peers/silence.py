"""Measures for how long nothing has arrived from a linked member, neither on the link nor as a liveness heartbeat.

The kernel ends the connections to a dead machine within seconds. But a proxy on this machine, as in a service mesh,
acknowledges all data until its buffers are full, which can take many minutes. Then silence is the only sign.
"""

from typing import Final

from raftkv.replica.parts.stalls import Stall
from raftkv.runtime.peers.links import Link, Links
from raftkv.runtime.peers.liveness_thread import LivenessThread

ABANDONED_S: Final = 30
"""After this much silence, a link gives way to a new process of its member. It is below `DUPLICATE_S`, after which that
process would stop."""

LOOK_MS: Final = 250
"""How often to look at the links. A busy member ticks far more often."""


def last_heard_ms(link: Link, liveness: LivenessThread) -> int:
    """Return when anything last arrived from the member at the other end of `link`."""
    beats_ms = [each.heard_ms for each in liveness.heard if each.peer_id == link.peer_id]
    return max([link.heard_ms, *beats_ms])


class Silences:
    """The duration of the silence on each link, from which it sets `Link.is_abandoned`. The time in which this member
    was itself paused or busy does not count (`Stall`), because what has arrived meanwhile may still be unread."""

    def __init__(self, links: Links, liveness: LivenessThread) -> None:
        self._links = links
        self._liveness = liveness
        self._stalls: dict[Link, Stall] = {}
        self._due_ms = 0

    def on_tick(self, now_ms: int) -> None:
        if now_ms < self._due_ms:
            return
        self._due_ms = now_ms + LOOK_MS
        self._stalls = {link: self._stall_of(link) for link in self._links}
        for link, stall in self._stalls.items():
            stall.on_tick(now_ms)
            link.is_abandoned = stall.duration_ms >= 1000 * ABANDONED_S

    def _stall_of(self, link: Link) -> Stall:
        liveness = self._liveness
        return self._stalls.get(link) or Stall(lambda: last_heard_ms(link, liveness))
