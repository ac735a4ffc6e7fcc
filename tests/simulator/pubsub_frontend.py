"""The real Pub/Sub part of the front end (`frontend/parts/pubsub/`), on a simulated member."""

import logging
from collections.abc import Callable
from typing import Any, cast

from raftkv.frontend.parts.pubsub.publishing import Publishing
from raftkv.replica.events import Event
from raftkv.runtime.member import Member
from raftkv.runtime.reporting.logs import LIBRARY_LOGGER, MemberLogger
from raftkv.settings import NodeSettings, RedisSettings, Settings
from tests.simulator.member import SimulatedMember


class _EventLoop:
    def __init__(self, member: SimulatedMember) -> None:
        self._member = member
        self.sends: list[Any] = []

    @property
    def pass_ms(self) -> int:
        return self._member.clock.now_ms()

    def call_soon(self, resumable: Any) -> None:
        self._member.post(resumable.resume)

    def send_at_end(self, sender: Any) -> None:
        self.sends.append(sender)


class PubSubFrontend:
    """What `Publishing` needs of a `Member`, for one run of a simulated process.

    key_events: the setting `notify-keyspace-events`. dismiss: see `Publishing`.
    """

    def __init__(
        self, member: SimulatedMember, instance: int, key_events: str, dismiss: Callable[[Any, str], None]
    ) -> None:
        redis = RedisSettings(notify_keyspace_events=key_events)
        self.settings = Settings(node=NodeSettings(id=member.id), redis=redis)
        self.replica, self.links, self.now_ms = member.replica, member.links, member.clock.now_ms
        self.event_loop = _EventLoop(member)
        self.log = MemberLogger(logging.getLogger(LIBRARY_LOGGER), member.id)
        self.awake: set[object] = set()
        self.clients: dict[int, Any] = {}
        self.publishing = Publishing(cast("Member", self), instance, self.clients, dismiss)
        self._handlers = self.publishing.events()

    def reachable_leader(self) -> None:
        """There are no addresses for Sentinel's events."""

    def on_event(self, event: Event) -> None:
        if handler := self._handlers.get(type(event)):
            handler(event)

    def end_pass(self) -> None:
        self.publishing.on_tick(self.now_ms())
        while self.event_loop.sends:
            self.event_loop.sends.pop().send_what_is_due()
