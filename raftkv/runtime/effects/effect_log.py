"""Logs effects that fail, are given up, are dropped or block, at a bounded rate.

The first failure of a name is logged at once, as an error with its traceback. While it repeats, one warning in each
interval gives the count. Effects that are given up or dropped are counted in the same way.
"""

import math
from typing import Any, Final, NamedTuple

import trio

from raftkv.replica.parts.effects import Due
from raftkv.runtime import clock

INTERVAL_S: Final = 10
TOPICS_MAX: Final = 5
"""Further ones are counted under OTHER_NAMES, because a machine may invent a name for each effect."""

OTHER_NAMES: Final = "(others)"
MISTAKES_MAX: Final = 20

_WITH_OFFLOAD: Final = "with `await raftkv.offload(function, ...)`: see docs/guides/effects.md"
_ALLOW_MORE_TIME: Final = "The call may have succeeded. If it needs more time, set @raftkv.effect(timeout_ms=...)"
_ASYNCIO_ERRORS: Final = (
    "no running event loop",
    "no current event loop",
    "unrecognized yield message",
    "Event loop is closed",
)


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
        self._mistakes: set[tuple[str, str]] = set()

    def failed(self, due: Due, error: BaseException) -> None:
        fields = {"id": due.id, "durable": due.effect.durable, "exc_info": error}
        if _comes_from_asyncio(error):
            fields["to_do"] = f"Effects run under trio, not asyncio. Create one client, and call it {_WITH_OFFLOAD}"
        self._add(_Topic("effect_failed", due.effect.name, type(error).__name__), fields)

    def dropped(self, due: Due, reason: str) -> None:
        self._add(_Topic("effect_dropped", due.effect.name, reason), {"id": due.id})

    def given_up(self, due: Due, reason: str) -> None:
        self._add(_Topic("effect_given_up", due.effect.name, reason), {"id": due.id})

    def blocked(self, name: str, took_s: float) -> None:
        if self._is_new_mistake("blocks", name):
            to_do = f"All clients have waited for it. Make the effect async, and make blocking calls {_WITH_OFFLOAD}"
            self._log.warning("effect_blocks", effect=name, took_ms=round(1000 * took_s), to_do=to_do)

    def _is_new_mistake(self, kind: str, name: str) -> bool:
        if (kind, name) in self._mistakes or len(self._mistakes) >= MISTAKES_MAX:
            return False
        self._mistakes.add((kind, name))
        return True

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
        fields = {"effect": topic.effect, "reason": topic.reason, **fields}
        if topic.reason == trio.TooSlowError.__name__:
            fields["to_do"] = _ALLOW_MORE_TIME
        if topic.event == "effect_dropped":
            self._log.warning("effect_dropped", **fields)
        elif topic.event == "effect_given_up":
            self._log.error("effect_given_up", **fields)
        elif "exc_info" in fields:  # error trackers ignore warnings
            self._log.error("effect_failed", **fields)
        else:
            self._log.warning("effect_failed", **fields)


def _comes_from_asyncio(error: BaseException) -> bool:
    """Neither asyncio nor trio has an exception class for this mistake."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(_comes_from_asyncio, error.exceptions))
    return any(text in each for each in error.args if isinstance(each, str) for text in _ASYNCIO_ERRORS)
