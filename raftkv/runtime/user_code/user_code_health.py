"""The fields of INFO about user code. The health rules and the metrics read them."""

from typing import Final

from raftkv.commands.replies import printable
from raftkv.machine.declared.machine import timers_of
from raftkv.machine.user_code import is_custom, user_code_of
from raftkv.replica.replica import Replica
from raftkv.runtime.effects.effect_runner import EffectStats
from raftkv.settings import EffectSettings

_RAISED: Final = -1
"""Stands for the deadline of a machine whose `deadline_ms` raises."""


class UserCodeHealth:
    def __init__(self, replica: Replica, effects: EffectStats, *, are_effects_paused: bool) -> None:
        self.code = user_code_of(replica.machine)
        self._replica = replica
        self._effects = effects
        self._are_effects_paused = are_effects_paused
        # The deadline of the Redis machine also stays in the past while many keys expire.
        self._has_timers = is_custom(replica.machine) and not replica.system_machine.lineage.has_base
        self._missed_ms: int | None = None
        self._missed_since_ms = 0
        self._outbox_full_ms: int | None = None

    def on_tick(self, now_ms: int) -> None:
        if self._replica.admission.outbox_is_full:
            self._outbox_full_ms = now_ms
        if self._has_timers and (missed_ms := self._missed_deadline_ms()) != self._missed_ms:
            self._missed_ms, self._missed_since_ms = missed_ms, now_ms

    def _missed_deadline_ms(self) -> int | None:
        """Return the machine's deadline if an entry has reached it, but has not moved it."""
        time = self._replica.state.time
        deadline_ms = time.deadline_ms
        if time.has_deadline_raised:
            return _RAISED
        return deadline_ms if deadline_ms is not None and deadline_ms <= time.applied_ms else None

    def fields(self, now_ms: int, settings: EffectSettings) -> dict[str, str | int]:
        if self.code is None:
            return {}
        stuck, failing_since_ms = next(iter(self._effects.failing.values()), (None, now_ms))
        timers = timers_of(self._replica.machine)
        return {
            "code_versions": self.code.versions,
            "code_source_hash": self.code.full_hash,
            "migration_failure": self._replica.machine_config.migration_failure,
            "timer_stuck_seconds": 0 if self._missed_ms is None else (now_ms - self._missed_since_ms) // 1000,
            "timer_failing_name": printable(timers.failing.encode()) if timers else "",
            "effects_succeeded": self._effects.run,
            "effects_failed": self._effects.failed,
            "effects_dropped": self._effects.dropped,
            "effects_given_up": self._effects.given_up,
            "effects_pending": len(self._replica.system_machine.outbox),
            "effects_paused": int(self._are_effects_paused),
            "effect_stuck_name": printable(stuck.name.encode()) if stuck else "",
            "effect_stuck_backlog": stuck.count if stuck else 0,
            "effect_stuck_error": printable(stuck.last_error.encode()) if stuck else "",
            "effect_stuck_seconds": (now_ms - failing_since_ms) // 1000,
            **self._outbox_fields(now_ms, settings),
        }

    def _outbox_fields(self, now_ms: int, settings: EffectSettings) -> dict[str, int]:
        full_ms = now_ms if self._replica.admission.outbox_is_full else self._outbox_full_ms
        return {
            "outbox_max": settings.outbox_max,
            "outbox_bytes": self._replica.system_machine.outbox.size_bytes,
            "outbox_bytes_max": settings.outbox_bytes_max,
            **({} if full_ms is None else {"outbox_full_age_seconds": (now_ms - full_ms) // 1000}),
        }
