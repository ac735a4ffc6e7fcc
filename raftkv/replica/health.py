"""What members tell each other once a second, and at once on a new link or with a new leader: their wall-clock time,
the running time, whether their disks have room, and what they have applied (`Health`). The leader also tells how far
each member is.

A link keeps its order. So a member knows the running time before it gets the entries of a term, and a new leader has
heard from a quorum before its first entry is committed (`log_time.py`).

A wrong wall clock lets no key expire too early or too late. But EXPIREAT and people who read dates suffer from it,
until the clocks of the other members are known. So a leader whose clock has been wrong for some seconds hands over to a
member with a better clock. This needs three clocks. With two, nobody can tell which one is wrong, and both members only
log the difference.
"""

from collections.abc import Sequence
from typing import Final

from raftkv.raft.state import Role
from raftkv.replica.clocks import NEAR_MS, SAMPLES, Clocks
from raftkv.replica.events import DowntimeAssumed, WrongClock
from raftkv.replica.part import Handlers, Part, ReplicaContext, Tick
from raftkv.wire.peer import Health

INTERVAL_MS: Final = 1000

LATE_MS: Final = NEAR_MS // 2
"""A message that arrives later than this would look as if its sender's clock were wrong. The running time shows how
late a message is."""

WRONG_LOOKS_MIN: Final = SAMPLES + 1
"""A clock that was wrong at this many looks, one in each interval, is called wrong. Many wrong clocks are set right at
once. And by then this member has heard of every other clock that was set back at the same time."""

HAND_OVER_AGAIN_MS: Final = 60_000
"""How often a leader tries to hand over while its clock stays wrong."""


class HealthExchange(Part):
    """Exchanges `Health` messages, and watches the clocks. A wrong clock causes the event `WrongClock`: once, and again
    when this member hands over because of it."""

    def __init__(self, replica_context: ReplicaContext) -> None:
        super().__init__(replica_context)
        self.clocks = Clocks(replica_context.node.id)
        self._node = replica_context.node
        self._links = replica_context.links
        self._time = replica_context.state.time
        self._offset_ms_max = replica_context.settings.clock_offset_ms_max
        self.has_room = True
        """Whether this member's disk has room for entries."""

        self.without_room: set[int] = set()
        """Members that have said that their disks are full."""

        self.blank: set[int] = set()
        """Members that have said that they have not caught up since they began with an empty log."""

        self.is_lagging = False
        """Whether the leader has said that this member does not keep up with the log."""

        self.matches: dict[int, int] = {}
        """Member -> the last entry on its disk, as a leader has last told this member."""

        self.applied: dict[int, int] = {}
        """Member -> the last entry that it has applied, if it has told that on its present link."""

        self._due_ms = 0
        self._wrong_looks = 0
        self._may_hand_over_ms = 0

    # ---- wall-clock time

    def on_date(self, now_ms: int, date_ms: int) -> None:
        """This member's clock showed the wall-clock time `date_ms` (Unix time), and right after that the monotonic
        clock showed `now_ms`. Call this before any link is up, and then with each tick."""
        self.clocks.on_date(self._node.id, date_ms - now_ms)

    def on_lead(self) -> None:
        if downtime_ms := self._time.lead(self._node.term, self.clocks.best_ahead_ms, self.clocks.cautious_ahead_ms):
            self.replica_context.events.append(DowntimeAssumed(downtime_ms))
        self.tell_all()

    # ---- the exchange

    def messages(self) -> Handlers:
        return {Health: self._on_health}

    def on_link(self, peer: int, *, is_up: bool) -> None:
        self.applied.pop(peer, None)
        if is_up:
            self._links.send(peer, self._health())

    def _on_health(self, sender: int, health: Health) -> None:
        node, time = self._node, self._time
        if health.time_ms and (health.term <= node.term or node.role is not Role.LEADER):
            time.on_told(health.term, health.sampled_ms, health.time_ms)
        if not health.time_ms or time.now_ms - health.time_ms < LATE_MS:
            self.clocks.on_date(sender, health.date_ms - time.read_clock())
        (self.without_room.discard if health.has_room else self.without_room.add)(sender)
        (self.blank.add if health.is_blank else self.blank.discard)(sender)
        (node.behind.add if health.is_behind else node.behind.discard)(sender)
        if health.applied is not None:
            self.applied[sender] = health.applied
        self.matches = health.matches or self.matches
        if sender == node.leader_id:
            self.is_lagging = node.id in health.lagging

    def on_role(self, entered: Sequence[Role]) -> None:
        self.is_lagging = False
        if self._node.leader_id is not None:
            self.tell_all()

    def on_tick(self, tick: Tick) -> None:
        node = self._node
        if node.leads_and_is_ready:
            self._time.correct_date(self.clocks.best_ahead_ms, self.clocks.cautious_ahead_ms)
        if node.now_ms >= self._due_ms:
            self._due_ms = node.now_ms + INTERVAL_MS
            self.tell_all()
            self._look_at_clocks()

    def tell_all(self) -> None:
        """Send this member's health to every linked member."""
        health = self._health()
        for peer in sorted(self._links.connected):
            self._links.send(peer, health)

    def _health(self) -> Health:
        date_ms = self._node.now_ms + self.clocks.own_ahead_ms
        progress = self._node.progress if self._node.leads_and_is_ready else {}
        matches = {member: each.match for member, each in progress.items()}
        term, sampled_ms, time_ms = self._time.tell()
        return Health(
            date_ms=max(0, date_ms),
            time_ms=time_ms,
            has_room=self.has_room,
            matches=matches,
            term=term,
            sampled_ms=sampled_ms,
            is_blank=self._node.is_blank,
            lagging=sorted(self.replica_context.lagging),
            applied=self.replica_context.state.applied,
            is_behind=self._node.is_behind,
        )

    # ---- wrong clocks

    def _look_at_clocks(self) -> None:
        clocks, node = self.clocks, self._node
        for member in clocks.offsets_ms.keys() - {node.id, *node.members}:
            clocks.forget(member)
        offsets_ms = clocks.offsets_ms
        suspects = offsets_ms.values() if clocks.known == 2 else [offsets_ms[node.id]]
        if max(map(abs, suspects)) <= self._offset_ms_max:
            self._wrong_looks = 0
            return
        self._wrong_looks += 1
        if self._wrong_looks < WRONG_LOOKS_MIN:
            return
        successor = self._successor(offsets_ms)
        if successor is not None:
            self._may_hand_over_ms = node.now_ms + HAND_OVER_AGAIN_MS
            node.transfer_leadership(successor)
        if successor is not None or self._wrong_looks == WRONG_LOOKS_MIN:
            offset_ms = offsets_ms[node.id] if clocks.known > 2 else None
            self.replica_context.events.append(WrongClock(offset_ms, offsets_ms, successor))

    def _successor(self, offsets_ms: dict[int, int]) -> int | None:
        """The best successor among the voters with a right clock. None: there is none, or this member should not hand
        over now."""
        node = self._node
        if (
            self.clocks.known < 3
            or not node.leads_and_is_ready
            or node.transferring is not None
            or node.now_ms < self._may_hand_over_ms
        ):
            return None
        able = [
            peer
            for peer in node.voter_peers
            if peer in self._links.connected
            and peer not in node.behind  # a wrong clock does less harm than a pause of all writes
            and abs(offsets_ms.get(peer, self._offset_ms_max + 1)) <= self._offset_ms_max
        ]
        return node.best_successor(able)
