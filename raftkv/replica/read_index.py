"""Reads without commands: a request for the read index, and a barrier that waits until it is applied."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from raftkv.commands.command import READ
from raftkv.commands.failures import Failure
from raftkv.commands.replies import Reply
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.replica.request import INTERNAL, OwnResponder, Request


def read_index_request(
    on_index: Callable[[int | None], None],
    on_failure: Callable[[Failure], object],
    *,
    remote: bool = False,
    readonly: bool = False,
) -> Request:
    """Return a request for the read index. `on_index` gets the leader's answer, or None if this member is the confirmed
    leader and has applied the index.

    remote, readonly: see `Responder`.
    """
    return Request(READ, [], IN_DATABASE_0, 0, _IndexResponder(on_index, on_failure, remote, readonly), INTERNAL)


@dataclass(eq=False)
class _IndexResponder(OwnResponder):
    on_index: Callable[[int | None], None]
    on_failure: Callable[[Failure], object]
    remote: bool = False
    readonly: bool = False

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self.on_index(None)

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self.on_index(int(replies[0]))

    def on_failed(self, error: Failure) -> None:
        self.on_failure(error)


class BarrierResponder(_IndexResponder):
    """The responder of a `ReadBarrier`. Unlike other reads without commands, its request does not wait for keys to
    expire. The leader cannot recognize the request of a follower, which therefore does wait."""


class ReadBarrier:
    """A test of whether this member has applied every write that was acknowledged before the barrier was created.

    Every backup, export and save depends on it: tools ask by RAFT.STALENESS, and the member's own copies wait in
    `runtime/saves/current_snapshot.py`. It needs a quorum, but no log entry, so it passes while the disks hang or are
    full. Only at a follower, it also waits for the entry that removes expired keys, if there are any.

    applied: returns the last entry that this member has applied.
    """

    def __init__(self, submit: Callable[[Request], object], applied: Callable[[], int]) -> None:
        self.index: int | None = None
        self.has_failed = False
        self._applied = applied
        responder = BarrierResponder(self._on_index, self._on_failure, readonly=True)
        submit(Request(READ, [], IN_DATABASE_0, 0, responder, INTERNAL))

    @property
    def is_passed(self) -> bool:
        return self.index is not None and self._applied() >= self.index

    def _on_index(self, index: int | None) -> None:
        self.index = self._applied() if index is None else index

    def _on_failure(self, error: Failure) -> None:
        self.has_failed = True
