"""Logs effects that fail, are dropped or block, at a bounded rate.

The first failure of a name is logged at once, with its traceback. While it repeats, one line in each interval gives
the count. Drops are logged in the same way.
"""

from __future__ import annotations

import math
from typing import Any, Final, NamedTuple

from raftkv.group.parts.effects import Due
from raftkv.runtime import clock

INTERVAL_S: Final = 10
TOPICS_MAX: Final = 5
"""Further ones are counted under OTHER_NAMES, because a machine may invent a name for each effect."""

OTHER_NAMES: Final = "(others)"
BLOCKING_NAMES_MAX: Final = 20

_IN_A_THREAD: Final = "in `await trio.to_thread.run_sync(..., abandon_on_cancel=True)`: see docs/guides/effects.md"
_ASYNCIO_ERRORS: Final = ("no running event loop", "no current event loop", "unrecognized yield message")


class _Topic(NamedTuple):
    event: str
    effect: str
    reason: str


class EffectLog:
    def __init__(self, log: Any) -> None:
        self.flush_s = math.inf
        """When to call `flush`."""

        self._log = log
        self._unlogged: dict[_Topic, int] = {}
        self._blocking: set[str] = set()

    def failed(self, due: Due, error: BaseException) -> None:
        fields = {"id": due.id, "durable": due.effect.durable, "exc_info": error}
        if _comes_from_asyncio(error):
            fields["to_do"] = f"Effects run under trio, not asyncio. Call asyncio.run {_IN_A_THREAD}"
        self._add(_Topic("effect_failed", due.effect.name, type(error).__name__), fields)

    def dropped(self, due: Due, reason: str) -> None:
        self._add(_Topic("effect_dropped", due.effect.name, reason), {"id": due.id})

    def blocked(self, name: str, took_s: float) -> None:
        if name not in self._blocking and len(self._blocking) < BLOCKING_NAMES_MAX:
            self._blocking.add(name)
            to_do = f"All clients have waited for it. Make the effect async, and run blocking calls {_IN_A_THREAD}"
            self._log.warning("effect_blocks", effect=name, took_ms=round(1000 * took_s), to_do=to_do)

    def flush(self) -> None:
        """Log the counts, and forget what has not repeated."""
        repeated = {topic: count for topic, count in self._unlogged.items() if count}
        for topic, count in repeated.items():
            self._write(topic, count=count)
        self._unlogged = dict.fromkeys(repeated, 0)
        self.flush_s = clock.task_s() + INTERVAL_S if repeated else math.inf

    def _add(self, topic: _Topic, fields: dict[str, Any]) -> None:
        self.flush_s = min(self.flush_s, clock.task_s() + INTERVAL_S)
        if topic not in self._unlogged and len(self._unlogged) >= TOPICS_MAX:
            topic = _Topic(topic.event, OTHER_NAMES, "various")
        if topic in self._unlogged:
            self._unlogged[topic] += 1
        else:
            self._unlogged[topic] = 0
            self._write(topic, count=1, **fields)

    def _write(self, topic: _Topic, **fields: Any) -> None:
        if topic.event == "effect_failed":
            self._log.warning("effect_failed", effect=topic.effect, reason=topic.reason, **fields)
        else:
            self._log.warning("effect_dropped", effect=topic.effect, reason=topic.reason, **fields)


def _comes_from_asyncio(error: BaseException) -> bool:
    """Neither asyncio nor trio has an exception class for this mistake."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(_comes_from_asyncio, error.exceptions))
    return any(text in each for each in error.args if isinstance(each, str) for text in _ASYNCIO_ERRORS)
