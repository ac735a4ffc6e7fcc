"""How old this member's state may be: for DIRTYGET with MAXLAG, for RAFT.STALENESS, and for the caches of clients.

**The promise.** A staleness of S ms means: this member has every write that was acknowledged to any client more than S
ms ago. It may have newer ones, too.

**How the member knows.** It asks the leader for its read index, like a linearizable read without commands
(`raft/reads.py`). The leader confirms with a quorum that it leads, and answers with an index at or above everything
that was committed before the question. Once this member has applied that index, it has everything that was acknowledged
before it *asked*. So S is the time since the newest question whose answer is applied, by this member's own clock. No
two clocks are compared, and messages may be as late as they like.

**Why not the time since the leader was last heard?** Its message may have waited in a socket while this process was
stopped. The leader may have been deposed without knowing it. And it never tells a follower a commit index beyond the
follower's own log, so a follower that is a million entries behind would count as up to date.

The member asks while somebody wants to know, and for a while after. Otherwise this costs nothing. One question is in
flight at a time: while the member catches up, S grows until it has caught up with the last question.
"""

from typing import Final

from raftkv.commands.command import Command, Kind
from raftkv.commands.failures import TOO_STALE
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import Error
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.replica.read_index import ReadBarrier
from raftkv.runtime.member import Member

WANTED_MS: Final = 10_000
"""How long the member goes on asking the leader after a client has asked. So the next client gets its answer at once.
"""


class Staleness(FrontendPart[PartClient]):
    """Asks the leader for its read index, and remembers the answer."""

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self._wanted_until_ms = 0
        self._asked_ms = 0
        self._barrier: ReadBarrier | None = None
        """The newest question, until its answer is applied or it has failed."""

        self._fresh_ms: int | None = None

    @property
    def fresh_ms(self) -> int | None:
        """All writes that were acknowledged before this time are applied here. None: no such time is known."""
        self._settle()
        return self._fresh_ms

    def _settle(self) -> None:
        if self._barrier is not None and self._barrier.is_passed:
            self._fresh_ms, self._barrier = self._asked_ms, None
        elif self._barrier is not None and self._barrier.has_failed:
            self._barrier = None

    @property
    def ms(self) -> int | None:
        """The staleness now, rounded up. None: not known."""
        fresh_ms = self.fresh_ms
        return None if fresh_ms is None else self.member.now_ms() - fresh_ms + 1

    def is_within(self, lag_ms: int) -> bool:
        known_ms = self.ms
        return known_ms is not None and known_ms <= lag_ms

    def refusal(self, lag_ms: int) -> Error:
        """The reply to a read that needs a newer state."""
        known_ms = self.ms
        age = "is not known yet" if known_ms is None else f"may be {known_ms} ms"
        return TOO_STALE.format(age=age, lag_ms=lag_ms)

    # ---- asking

    def want(self) -> None:
        """Somebody wants to know: begin to ask, or go on."""
        now_ms = self.member.now_ms()
        self._wanted_until_ms = now_ms + WANTED_MS
        self.wake()
        self.on_tick(now_ms)

    def on_tick(self, now_ms: int) -> bool:
        if now_ms >= self._wanted_until_ms:
            return False
        if now_ms - self._asked_ms >= self.member.settings.client.staleness_interval_ms:
            self.ask(now_ms)
        return True

    def ask(self, now_ms: int) -> None:
        """Ask once, unless the last question is not answered and applied yet."""
        self._settle()
        if self._barrier is None:
            replica, self._asked_ms = self.member.replica, now_ms
            self._barrier = ReadBarrier(replica.router.submit, lambda: replica.applied)


def max_lag_ms(spec: Command, argv: list[bytes]) -> int | None:
    """The limit that a dirty read sets by MAXLAG at its end. None: there is none, or it is malformed, which the machine
    will say."""
    if spec.kind is not Kind.DIRTY or not spec.takes(len(argv) - 2) or argv[-2].lower() != b"maxlag":
        return None
    if not any(argument.get("token") == "MAXLAG" for argument in spec.arguments):
        return None
    lag_ms = parse_integer(argv[-1])
    return lag_ms if lag_ms is not None and lag_ms >= 0 else None
