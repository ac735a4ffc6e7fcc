"""What a `Driver` works with. A member gives it sockets and threads. The simulator and the test clusters give it
models of them."""

from collections.abc import Iterable, Sequence
from typing import Protocol

from raftkv.replica.events import Event
from raftkv.replica.snapshots.file_jobs import Job
from raftkv.runtime.disk.disk_thread import Promises
from raftkv.runtime.peers.liveness_thread import HeardLiveness
from raftkv.storage.interface import Write
from raftkv.wire.peer import PeerMessage


class DriverOwner(Protocol):
    """Runs the member. The driver tells it what happens."""

    @property
    def pause_ms(self) -> int:
        """How long the owner lets the next tick wait. Never less than `TICK_INTERVAL_MS`."""

    def on_tick(self) -> None: ...

    def on_event(self, event: Event) -> None: ...


class DriverClock(Protocol):
    """The driver's source of time. See `clock.py`."""

    def now_ms(self) -> int: ...

    def wall_ms(self) -> int: ...

    def computed_ms(self) -> int: ...


class DriverLink(Protocol):
    @property
    def instance(self) -> int: ...

    @property
    def foreign_group(self) -> int: ...

    def close(self, reason: str, /) -> None: ...


class DriverLinks(Protocol):
    """The links to other members. See `peers/links.py`."""

    def get(self, peer_id: int, /) -> DriverLink | None: ...

    def send_all(self, sends: Sequence[tuple[int, PeerMessage]], /) -> None: ...


class DriverDisk(Protocol):
    """Writes the log in the background. See `disk/disk_thread.py`."""

    done: int
    told: int

    def submit(self, sequence: int, write: Write | None, promises: Promises, /) -> None: ...

    def tell(self) -> None: ...


class DriverJobs(Protocol):
    """Runs jobs in the background. See `disk/job_thread.py`."""

    def submit(self, jobs: list[Job], /) -> None: ...


class DriverEffects(Protocol):
    """Runs the machine's effects. See `effects/effect_runner.py`."""

    def on_input(self) -> None: ...


class DriverLiveness(Protocol):
    """Exchanges signs of life with other members. See `peers/liveness_thread.py`."""

    @property
    def heard(self) -> Iterable[HeardLiveness]: ...

    def beat(self, now_ms: int, /) -> None: ...

    def beat_at_once(self, now_ms: int, /) -> None: ...

    def take_unreachable(self) -> list[tuple[int, int]]: ...
