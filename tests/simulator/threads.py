"""The links and threads of a simulated process, as its `Driver` sees them (`runtime/driver_protocols.py`). Each start
of a member makes new ones."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import NamedTuple

from raftkv.machine.declared.results import Then
from raftkv.replica.parts.effects import Due, Effects
from raftkv.replica.snapshots.file_jobs import Job
from raftkv.runtime.disk.disk_thread import Promises
from raftkv.runtime.peers.links import LinkUser
from raftkv.runtime.peers.liveness_thread import HeardLiveness
from raftkv.storage.interface import Write
from raftkv.wire.peer import PROTOCOL_VERSION, PeerMessage
from tests.simulator.disk import Disk
from tests.simulator.network import SimulatedLink

Action = Callable[[], None]

After = Callable[[int, Action], None]
"""Runs an action after so many microseconds, unless the process has ended by then."""

Post = Callable[[Action], None]
"""Hands an action to the event loop."""


class LinkEnd(NamedTuple):
    link: SimulatedLink
    foreign_group: int
    close: Callable[[str], None]
    protocol: int = PROTOCOL_VERSION

    @property
    def instance(self) -> int:
        return self.link.number


class SimulatedLinks(dict[int, LinkEnd]):
    """Peer -> the link that this member believes to have. It may be broken."""

    def __init__(self, send: Callable[[int, PeerMessage], None]) -> None:
        self._send = send
        self.users: list[LinkUser] = []

    def add_user(self, user: LinkUser) -> None:
        self.users.append(user)

    def to(self, peer: int) -> SimulatedLink | None:
        return self[peer].link if peer in self else None

    def send_all(self, sends: Sequence[tuple[int, PeerMessage]]) -> None:
        for peer, message in sends:
            self._send(peer, message)


@dataclass
class SimulatedDiskThread:
    _disk: Disk
    _links: SimulatedLinks
    _on_synced: Callable[[int], None]
    done: int = 0
    told: int = 0
    _promises: deque[tuple[int, Promises]] = field(default_factory=deque)
    """(number of a disk write, messages that wait for it)"""

    def submit(self, sequence: int, write: Write | None, promises: Promises) -> None:
        if write is not None:
            self._disk.submit(sequence, write)
        if promises:
            self._promises.append((sequence, promises))
            self.keep_promises()

    def keep_promises(self) -> None:
        while self._promises and self._promises[0][0] <= self.done:
            self._links.send_all(self._promises.popleft()[1])

    def tell(self) -> None:
        self.told = self.done
        self._on_synced(self.told)


@dataclass
class SimulatedJobThread:
    _after: After
    _post: Post
    _draw_duration_us: Callable[[], int]
    _on_done: Callable[[Job, object, Exception | None], None]
    _jobs: deque[Job] = field(default_factory=deque)

    def submit(self, jobs: list[Job]) -> None:
        if not self._jobs:
            self._begin()
        self._jobs += jobs

    def _begin(self) -> None:
        self._after(self._draw_duration_us(), self._finish)

    def _finish(self) -> None:
        job = self._jobs.popleft()
        self._post(partial(self._on_done, job, *job.execute()))
        if self._jobs:
            self._begin()


@dataclass
class SimulatedEffectRunner:
    _after: After
    _post: Post
    _random: Random
    _effects: Effects
    _execute: Callable[[Due], bool | Then]

    def on_input(self) -> None:
        for due in self._effects.take_due():
            self._after(self._random.choice((100, 5000, 200_000)), partial(self._attempt, due))

    def _attempt(self, due: Due) -> None:
        outcome = self._execute(due)
        if isinstance(outcome, Then):
            self._post(partial(self._record, due, outcome))
        else:
            self._end(due, outcome)

    def _record(self, due: Due, result: Then) -> None:
        """Unlike the real runner, this also records the results of earlier leaderships, so some come twice."""
        if self._effects.leading:
            self._effects.results.add(due.id, result.argv, lambda error: self._end(due, error is None))

    def _end(self, due: Due, has_succeeded: bool) -> None:
        def tell() -> None:
            self._effects.on_ended(due.id, has_succeeded)

        self._post(tell)
        if due.effect.durable and not has_succeeded and self._effects.leading:
            self._after(50_000, partial(self._attempt, due))


@dataclass
class SimulatedLivenessThread:
    _links: SimulatedLinks
    newest: dict[int, HeardLiveness] = field(default_factory=dict)

    @property
    def heard(self) -> Iterator[HeardLiveness]:
        for peer, liveness in list(self.newest.items()):
            if peer in self._links and self._links[peer].foreign_group:
                del self.newest[peer]  # to tell it again changes nothing, and there may be hundreds
            yield liveness

    def beat(self, now_ms: int) -> None:
        """A timer of the member sends all liveness heartbeats."""

    def beat_at_once(self, now_ms: int) -> None:
        """No simulated call stops the liveness thread."""

    def take_unreachable(self) -> list[tuple[int, int]]:
        """The network itself breaks a link that stays cut."""
        return []
