"""Once a second, a member measures its load, sends its health report to all others, and assesses the cluster.

It logs each problem when it begins and when it ends. The metrics show the same problems.
"""

from typing import Final, NamedTuple

from raftkv.client.status import read_status
from raftkv.frontend.frontend import Frontend
from raftkv.frontend.handlers.groups import present_move
from raftkv.frontend.handlers.info import health_fields
from raftkv.frontend.handlers.raft import status_of
from raftkv.frontend.parts.statistics import executed_commands
from raftkv.health.problems import Problem
from raftkv.health.report import MemberReport, report_of

INTERVAL_MS: Final = 1000
LOOKS_MIN: Final = 5
"""A problem counts when it is found this many times in a row. An election or a new connection takes less."""


def own_report(frontend: Frontend) -> MemberReport:
    info = {name: str(value) for name, value in health_fields(frontend).items()}
    return report_of(read_status(status_of(frontend)), info)


class _Counters(NamedTuple):
    at_ms: int
    commands: int
    cpu_ms: int


class HealthWatch:
    def __init__(self, frontend: Frontend) -> None:
        self._frontend = frontend
        self._reports = frontend.reports
        self._counters = self._count()
        self._move: dict[bytes, int] | None = None
        self._progress_ms = 0
        self._looks: dict[tuple[str, int], int] = {}
        """(kind, group) of a problem -> how many looks in a row have found it."""

    def on_tick(self) -> None:
        frontend = self._frontend
        is_due = frontend.now_ms() - self._counters.at_ms >= INTERVAL_MS
        if not is_due or not frontend.cluster_id or frontend.is_stopping:
            return
        with frontend.meter.contained("health report"):
            self._measure_load()
            self._measure_move()
            own = own_report(frontend)
            self._reports.keep_only(own.links)
            self._reports.send(own)
            health = self._reports.assess(own)
            self._reports.upgrade = health.upgrade
            self._follow(health.problems)

    def _count(self) -> _Counters:
        now_ms, user_ms, system_ms = self._frontend.usage.moment()
        return _Counters(now_ms, executed_commands(self._frontend), user_ms + system_ms)

    def _measure_load(self) -> None:
        before, now = self._counters, self._count()
        self._counters = now
        taken_ms = now.at_ms - before.at_ms
        commands = max(0, now.commands - before.commands)  # CONFIG RESETSTAT lowers the counter
        self._reports.commands_per_s = round(1000 * commands / taken_ms)
        self._reports.cpu_percent = round(100 * (now.cpu_ms - before.cpu_ms) / taken_ms)

    def _measure_move(self) -> None:
        move, now_ms = present_move(self._frontend), self._counters.at_ms
        if move is None or move != self._move:
            self._move, self._progress_ms = move, now_ms
        self._reports.move_stalled_s = (now_ms - self._progress_ms) // 1000

    def _follow(self, problems: list[Problem]) -> None:
        log = self._frontend.log
        found = {(each.kind, each.group): each for each in problems}
        for each in self._reports.problems:
            if (each.kind, each.group) not in found:
                log.info("problem_resolved", kind=each.kind, group=each.group)
        self._looks = {key: self._looks.get(key, 0) + 1 for key in found}
        for key, each in found.items():
            if self._looks[key] == LOOKS_MIN:
                log.warning("problem_found", kind=each.kind, group=each.group, reason=each.text, to_do=each.next_step)
        self._reports.problems = [each for key, each in found.items() if self._looks[key] >= LOOKS_MIN]
