"""When the next batch may go: the next entry, read round, or read index request. Each has its own `Pace`.

A batch costs every member about the same, however many commands it has. There are two kinds of load.

**Clients in a closed loop** send the next command as soon as they have a reply. If a batch went for the first few of
them, the others would wait for the next one, and the clients would stay split into groups that take turns. So one batch
is in flight, and the next one waits until the clients that got the replies are back (`expected_clients.py`). It waits
at most until nothing has arrived for about a millisecond, or for a few milliseconds in all. A lone client never waits.

**Clients that arrive at random** gain nothing by waiting for others. So a batch goes when the last one is answered, or
it is *pipelined*: it joins those in flight. That depends on the round trip:

- Between distant members, batches are always pipelined, at regular intervals.
- On one machine, most of a batch's time is work, and further batches would only queue up behind it.
- In between, as across zones, a batch goes at once while the member has spare CPU time. Entries stop doing so when they
  begin to queue at any member.

Only waiting tells the two loads apart. A wait *succeeds* if all expected clients come, and nobody else comes while
their batch is in flight. Otherwise it *fails*. A pace is in one of four states:

========== ================================================================ ==========================================
State      Batches                                                          Next state
========== ================================================================ ==========================================
waiting    wait. A success earns credit, and a failure costs twice as much  suspended, when no credit is left
suspended  do not wait, and may be pipelined                                probing, after a number of batches
probing    wait, with credit for one failure                                waiting, as credit grows; or suspended
distant    are pipelined, because the round trip costs more than a batch    one of the others, when a batch is quick
========== ================================================================ ==========================================
"""

from typing import Final

BATCHES_PER_TRIP: Final = 8
INTERVAL_MS_MIN: Final = 3
"""BATCHES_PER_TRIP batches begin during a round trip. Between distant members, they are at least INTERVAL_MS_MIN apart.
A batch costs every member about half a millisecond."""

IN_FLIGHT_MAX: Final = 2 * BATCHES_PER_TRIP

WEIGHT_PER_MS: Final = 40_000
"""About a millisecond of work (`Request.weight`). A batch does not follow another one sooner than that one is worked
off. Otherwise long commands would queue up in the log, where short ones cannot overtake them."""

DISTANT_MS: Final = 8
"""Members are distant if a batch takes this long, not counting the disk."""

PIPELINED_MS_MIN: Final = 2
PIPELINED_READ_MS_MIN: Final = 0.5
"""Between near members, entries and read rounds that take less are not pipelined."""

UNEXPECTED_IN_A_ROW_MIN: Final = 3
"""A follower's clients arrive in several messages, so even in a closed loop, some batches have unexpected clients.
With random arrivals, most have. So a wait for forwarded requests fails only from this many such batches in a row on,
and only with spare CPU time, because smaller batches take more of it."""

ROUNDS_PER_MEAN: Final = 32
"""About so many read rounds make up the moving average of their time."""

CREDIT_MAX: Final = 32
CREDIT_TO_PROBE: Final = 3
BATCHES_TO_COUNT: Final = 4
BATCHES_BETWEEN_PROBES: Final = 500

STREAK_MIN: Final = 8
BATCHES_BETWEEN_PROBES_MIN: Final = 8
"""After STREAK_MIN successful waits in a row, failures are probably a passing disturbance. So the first probe follows
soon, and each further suspension is twice as long."""


class Pace:
    """The policy that says when a batch may join those in flight, and whether it waits for expected clients."""

    __slots__ = (
        "_confirmed_ms",
        "_credit",
        "_has_waited",
        "_is_distant",
        "_is_worth_pipelining",
        "_next_ms",
        "_next_suspension",
        "_streak",
        "_suspended_batches",
        "_suspended_ms",
        "_unexpected_in_a_row",
        "has_spare_cpu",
        "trip_ms",
        "waits",
        "was_in_vain",
    )

    def __init__(self) -> None:
        self.waits = True
        """Whether batches wait for the one in flight, and for the expected clients."""

        self.was_in_vain = False
        """Whether clients have waited for others who did not come, since the last answers."""

        self.has_spare_cpu = False
        """Whether this member can afford more and smaller batches."""

        self._credit = CREDIT_MAX // 2
        """A wait that pays adds 1, and one that does not takes 2. At 0, waiting is suspended."""

        self._suspended_batches = 0.0
        """For how many more batches waiting is suspended. Exactly one of this and `_credit` is 0. A pipelined batch
        counts as a fraction. Otherwise probes would be so frequent that their delays determined the p99 latency."""

        self._next_suspension = BATCHES_BETWEEN_PROBES
        self._streak = self._unexpected_in_a_row = 0
        """How many waits in a row have succeeded, and how many in a row have had unexpected clients."""

        self._suspended_ms = -1
        """When the last batch of a suspension was confirmed."""

        self._has_waited = True
        """Whether the last confirmed batch began after that. An earlier one says nothing about the load."""

        self.trip_ms = 0.0
        """How long a batch takes that queues behind no other."""

        self._confirmed_ms = 0
        self._is_distant = False
        self._is_worth_pipelining = False
        self._next_ms = 0

    def allows(self, in_flight: int, now_ms: int) -> bool:
        """Whether another batch may join those in flight. Without a quorum, their number stays limited, and requests
        that stay here are certainly not executed."""
        if self.waits or now_ms < self._next_ms:
            return False
        if self._is_distant:
            return in_flight < IN_FLIGHT_MAX
        return self._can_pipeline and in_flight < BATCHES_PER_TRIP

    @property
    def _can_pipeline(self) -> bool:
        """Whether batches between near members are pipelined if they do not wait."""
        return self.has_spare_cpu and self._is_worth_pipelining

    def on_begun(self, weight: int, now_ms: int) -> None:
        interval_ms = max(INTERVAL_MS_MIN, int(self.trip_ms) // BATCHES_PER_TRIP) if self._is_distant else 0
        self._next_ms = now_ms + max(interval_ms, weight // WEIGHT_PER_MS)

    def on_confirmed(self, began_ms: int, now_ms: int, sync_ms: int = 0) -> None:
        """A batch is confirmed. `sync_ms`: the share of the disk. Only a batch that was alone can raise the measured
        time. Otherwise a queue at a busy member would allow more batches, and these would lengthen the queue."""
        taken_ms, before_ms = now_ms - began_ms, self.trip_ms
        if taken_ms < before_ms:
            self.trip_ms = taken_ms
        elif began_ms >= self._confirmed_ms:
            self.trip_ms = (before_ms + taken_ms) / 2
        self._confirmed_ms = now_ms
        self._is_distant = min(before_ms, taken_ms) - sync_ms >= DISTANT_MS  # one busy moment is no distance
        self._assess_pipelining(taken_ms)
        self._has_waited = began_ms >= self._suspended_ms
        if self._suspended_batches:
            self._suspended_ms = now_ms

    def _assess_pipelining(self, taken_ms: int) -> None:
        self._is_worth_pipelining = self.trip_ms >= PIPELINED_MS_MIN and taken_ms < DISTANT_MS

    def on_answered(self, answered: int, waiting: int, *, is_forwarded: bool = False) -> None:
        """`answered` clients have got their replies, and `waiting` others have come meanwhile."""
        assert (self._credit == 0) != (self._suspended_batches == 0)
        self._unexpected_in_a_row = self._unexpected_in_a_row + 1 if waiting and not self._suspended_batches else 0
        if self._suspended_batches:
            self._suspended_batches -= 1 / BATCHES_PER_TRIP if self._can_pipeline else 1
            if self._suspended_batches <= 0:
                self._suspended_batches, self._credit = 0, CREDIT_TO_PROBE
        elif self._has_waited and (waiting or self.was_in_vain):
            if not is_forwarded or (self._unexpected_in_a_row >= UNEXPECTED_IN_A_ROW_MIN and self.has_spare_cpu):
                self._on_failure()
        elif answered > 1:
            self._on_success()
        self.was_in_vain = False
        self.waits = not self._suspended_batches and not self._is_distant

    @property
    def counts_clients(self) -> bool:
        """Whether batches wait, or a probe is near. A probe must also expect the clients of the last few batches."""
        return self._suspended_batches <= BATCHES_TO_COUNT and not self._is_distant

    def probe_with(self, other: Pace) -> None:
        """Join the probe that `other` is about to make. If they have the same clients, neither could succeed alone."""
        if other.counts_clients and not other.waits:
            self._credit = max(self._credit, other._credit)
            self._suspended_batches = min(self._suspended_batches, other._suspended_batches)

    def _on_failure(self) -> None:
        self._streak = 0
        self._credit = max(0, self._credit - 2)
        if not self._credit:
            self._suspended_batches = self._next_suspension + 1
            self._next_suspension = min(2 * self._next_suspension, BATCHES_BETWEEN_PROBES)

    def _on_success(self) -> None:
        self._streak += 1
        self._credit = min(self._credit + 1, CREDIT_MAX)
        if self._streak >= STREAK_MIN:
            self._next_suspension = BATCHES_BETWEEN_PROBES_MIN


class ReadPace(Pace):
    """The pace of read rounds, and of a follower's read index requests. They need no disk, so pipelining pays off
    below the clock's resolution of a millisecond. Such a round seems to take 0 or 1 ms, and only the mean is its true
    time."""

    __slots__ = ("_mean_ms",)

    def __init__(self) -> None:
        super().__init__()
        self._mean_ms = 0.0
        """The moving average of the rounds' times. Each counts as 1 ms at most, so that a pause is no distance."""

    def _assess_pipelining(self, taken_ms: int) -> None:
        self._mean_ms += ((taken_ms > 0) - self._mean_ms) / ROUNDS_PER_MEAN
        self._is_worth_pipelining = self._mean_ms >= PIPELINED_READ_MS_MIN
