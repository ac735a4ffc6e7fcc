"""Sentinel's events, which each member publishes to its own clients. Some libraries ask again only after an event.

A member looks at each new role, link or membership whether the leader has changed. The leader counts once clients can
be sent to it (`Member.reachable_leader`); until then the previous one counts. So each change is announced once, when
the new leader can be reached, by every member that was running before the change.

All other members are replicas, and each change of SENTINEL REPLICAS has an event: `+slave` for a new one, `+sdown` for
one that is down or removed, and `-sdown` for one that is back.
"""

from collections.abc import Callable
from typing import Final

from raftkv.addresses import split_address
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.frontend.parts.pubsub.subscriptions import CHANNEL, Publication
from raftkv.runtime.member import Member

SWITCH: Final = b"+switch-master"
NEW_REPLICA: Final = b"+slave"
DOWN: Final = b"+sdown"
UP: Final = b"-sdown"

DOWN_AFTER_MS: Final = 5000
"""A member that has been silent for this long is down. A running one sends a health report every second."""

LOOK_MS: Final = 250
"""How often to look for silent members. A busy member ticks far more often."""


class LeaderWatch(FrontendPart[PartClient]):
    """Notices a new leader and members that are down, and tells the subscribers."""

    def __init__(self, member: Member, deliver: Callable[[list[Publication]], None]) -> None:
        super().__init__(member)
        self._deliver = deliver
        self.address: str | None = None
        """The address at which clients reach the last known leader."""

        self.since_ms = member.now_ms()
        """When this member noticed that leader."""

        self.seen_ms = self.since_ms
        """When this member could last reach a leader."""

        self._leader_id = 0
        self._deposed: tuple[int, int] | None = None
        """A leader that was silent when it was replaced, and when it was last heard."""

        self._replicas: dict[str, bool] = {}
        """Client address -> whether that replica is down, as subscribers were told."""

        self._due_ms = 0

    def is_down(self, member_id: int) -> bool:
        """Whether a member has the flag `s_down`. Only Raft judges the leader, which may just be busy."""
        member = self.member
        if member_id in (member.settings.node.id, member.reachable_leader()):
            return False
        link = member.links.get(member_id)
        return (
            link is None
            or member.now_ms() - link.heard_ms >= DOWN_AFTER_MS
            or self._deposed == (member_id, link.heard_ms)
        )

    def on_tick(self, now_ms: int) -> bool:
        if now_ms >= self._due_ms:
            self._due_ms = now_ms + LOOK_MS
            self.look()
            self._look_at_replicas()
        return False

    def look(self) -> None:
        """Look for a new leader. Also called at events of the group, and before somebody subscribes."""
        member = self.member
        leader_id = member.reachable_leader()
        if leader_id is None or (address := member.client_address_of(leader_id)) is None:
            return
        self.seen_ms = member.now_ms()
        if leader_id != self._leader_id:
            self._note_deposed(self._leader_id)
            self._leader_id = leader_id
        if address == self.address:
            return
        before, self.address, self.since_ms = self.address, address, self.seen_ms
        if before is not None:
            self._publish(
                SWITCH, member.settings.cluster.sentinel_name, *split_address(before), *split_address(address)
            )
        self._look_at_replicas()

    def _note_deposed(self, member_id: int) -> None:
        """A silent leader is down as soon as it is replaced. Otherwise node-redis connects to it as a replica, and all
        its commands wait for that handshake. A running leader sends three heartbeats in each election timeout."""
        link = self.member.links.get(member_id) if member_id else None
        if link is not None and self.seen_ms - link.heard_ms > self.member.settings.raft.election_timeout_ms_min // 2:
            self._deposed = member_id, link.heard_ms

    def _look_at_replicas(self) -> None:
        member, before, leader = self.member, self._replicas, self.address
        if leader is None:
            return
        members = sorted(member.replica.status().membership.members)
        addresses = {member.client_address_of(each): each for each in members}
        self._replicas = {
            address: self.is_down(each) for address, each in addresses.items() if address and address != leader
        }
        removed = dict.fromkeys(sorted(before.keys() - addresses.keys() - {leader}), True)
        for address, is_down in (self._replicas | removed).items():
            events = [] if address in before else [NEW_REPLICA]
            if is_down != before.get(address, False):
                events.append(DOWN if is_down else UP)
            for event in events:
                name = member.settings.cluster.sentinel_name
                self._publish(event, "slave", address, *split_address(address), "@", name, *split_address(leader))

    def _publish(self, event: bytes, *words: object) -> None:
        self._deliver([Publication(CHANNEL, event, " ".join(map(str, words)).encode())])
