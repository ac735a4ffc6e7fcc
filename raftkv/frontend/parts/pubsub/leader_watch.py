"""Sentinel's event `+switch-master`: each member publishes it to its own clients.

A member looks at each new role, link or membership whether the leader has changed. The leader counts once clients can
be sent to it (`Member.reachable_leader`); until then the previous one counts. So each change is announced once, when
the new leader can be reached, by every member that was running before the change.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftkv.frontend.parts.pubsub.subscriptions import CHANNEL, Publication
from raftkv.runtime.member import Member
from raftkv.settings import split_address

SWITCH: Final = b"+switch-master"


class LeaderWatch:
    """Notices a new leader, and tells the subscribers."""

    def __init__(self, member: Member, deliver: Callable[[list[Publication]], None]) -> None:
        self._member = member
        self._deliver = deliver
        self.address: str | None = None
        """The address at which clients reach the last known leader."""

        self.since_ms = member.now_ms()
        """When this member noticed that leader."""

        self.seen_ms = self.since_ms
        """When this member could last reach a leader."""

    def look(self) -> None:
        """Called at events of the group, and before somebody subscribes."""
        leader_id = self._member.reachable_leader()
        address = None if leader_id is None else self._member.client_address_of(leader_id)
        if address is None:
            return
        self.seen_ms = self._member.now_ms()
        if address == self.address:
            return
        before, self.address, self.since_ms = self.address, address, self.seen_ms
        if before is not None:
            self._deliver([Publication(CHANNEL, SWITCH, self._message(before, address))])

    def _message(self, before: str, now: str) -> bytes:
        (old_host, old_port), (new_host, new_port) = split_address(before), split_address(now)
        name = self._member.settings.cluster.sentinel_name
        return f"{name} {old_host} {old_port} {new_host} {new_port}".encode()
