"""Counts the unexpected exceptions that a member survives: `internal_errors` in INFO, and its metric.

Code that contains such an exception calls `Meter.contained` or `ReplicaContext.report` in the state machine and the
group, and `Frontend.report_failure` for a client. Everywhere else, it does this::

    if log.internal_errors.add("http"):
        log.error("http_failed", exc_info=error)
"""

from collections import defaultdict

from raftkv.net.rate_limit import RateLimit
from raftkv.runtime import clock


class InternalErrors:
    """Belongs to the member's log, so that the count survives a restart within the process."""

    def __init__(self) -> None:
        self.count = 0
        self._logged: defaultdict[str, RateLimit] = defaultdict(RateLimit)

    def add(self, source: str) -> int:
        """Count an exception. Return how many exceptions its log line stands for, or 0 if it should not be logged: a
        client can repeat a failing command, so each source gets one line in ten seconds."""
        self.count += 1
        return self._logged[source].count(clock.now_ms())
