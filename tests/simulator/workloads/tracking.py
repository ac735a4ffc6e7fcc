"""Clients cache keys of several shards at one member, and change them through another one.

  no stale cache     The member of the cache reports each change (`KeysChanged`), wherever the key is or has moved.

The simulator has no front end. Like `frontend/parts/tracking.py`, a client notes its keys before it reads them.
"""

from raftkv.commands.command import READ, WRITE
from raftkv.replica.events import Event, KeysChanged
from tests.simulator.member import SimulatedMember
from tests.simulator.workloads.base import Steps, Testbed, Workload, mset


class TrackingWorkload(Workload):
    kind = "tracking"

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed)
        self._cached: dict[int, set[bytes]] = {}
        """Member -> the keys that its clients have read, and that it has not invalidated."""

        self._changed: set[bytes] = set()

    def start(self) -> None:
        self.repeat(self._cache_and_change, clients=2)

    def on_start(self, member: SimulatedMember) -> None:
        self._cached[member.id] = set()

    def _cache_and_change(self) -> Steps[None]:
        member, keys = self.pick_member(), self.new_keys(self.random.choice((1, 2, 5)))
        self._cached[member.id].update(map(str.encode, keys))
        member.report_changes(self._cached[member.id])
        reads = self.random.choice(([f"MGET {' '.join(keys)}"], [f"GET {key}" for key in keys]))
        # A read in a transaction or pipeline that writes goes through the log.
        answers = yield from self.pipeline(self.random.choice((READ, WRITE)), reads, member)
        if not all(answer.is_ok for answer in answers):
            return
        yield from self.sleep(self.random.choice((0, 200)))
        if (yield from self.multi(WRITE, [mset(keys, 1), f"DEL {' '.join(keys)}"])).is_ok:
            self._changed.update(map(str.encode, keys))
        if not self._cached[member.id]:
            member.report_changes(None)  # the next client has to subscribe again

    def on_event(self, member: SimulatedMember, event: Event) -> None:
        for key, _ in event.keys if isinstance(event, KeysChanged) else ():
            if key is None:
                self._cached[member.id].clear()
            else:
                self._cached[member.id].discard(key)

    def _stale(self) -> list[tuple[int, bytes]]:
        members = [member for group in self.testbed.between.present for member in self.members_of(group)]
        return [(member.id, key) for member in members for key in sorted(self._cached[member.id] & self._changed)]

    def verify(self) -> Steps[None]:
        are_fresh = yield from self.wait_for(lambda: not self._stale(), self.scenario.converge_ms_max / 2)
        self.require(are_fresh, "no stale cache", f"these members have not reported these keys: {self._stale()}")
