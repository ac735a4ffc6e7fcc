"""The steps with which an incarnation ends as planned: at SIGTERM, `EmbeddedServer.stop` or the member's removal.

1. It withdraws blocked clients, and serves no further blocking command. Other commands go on for a moment, because
   Celery drops a task that it has popped unless it can record it, on another connection.
2. It submits no further command, and waits for the outcome of all that is in flight.
3. It starts no further durable effect, waits for the running effects and the queued plain ones, and commits their
   completion.
4. If it leads, it hands over. This comes after the replies, because some libraries close their connections as soon as
   they hear of a new leader, even with commands in flight.
5. It finishes the entries and cross-shard commits that it has begun for other members.
6. It waits until the replies have arrived and the last plain effects have ended, and logs what it gave up.

A step without work takes no time. See docs/decisions/members.md#clean-stops.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from raftkv.errors import NotVoter
from raftkv.frontend.calls import Calls
from raftkv.frontend.frontend import Frontend
from raftkv.runtime.driver import TICK_INTERVAL_MS
from raftkv.runtime.effects.effect_runner import EffectRunner

WORKERS_MS: Final = 500
IN_FLIGHT_MS: Final = 3000
HAND_OVER_MS: Final = 1000
WIND_DOWN_MS: Final = 1000
"""The time limits of step 1, of steps 1 to 3 together, of step 4, and of step 5."""

DRAIN_MS_MAX: Final = IN_FLIGHT_MS + HAND_OVER_MS + WIND_DOWN_MS
"""The last step gets the time that the others have left."""

_CONSEQUENCES: Final = {
    "replies_given_up": "the commands of these replies may have been executed",
    "effects_given_up": "the plain effects that were given up are not retried",
    "effects_interrupted": "the next leader may repeat the interrupted durable effects",
}


async def drain(frontend: Frontend, calls: Calls, effects: EffectRunner) -> None:
    replica, stopping, began_ms = frontend.replica, frontend.stopping, frontend.now_ms()
    dropped_before = effects.stats.dropped

    def left_ms(limit_ms: int) -> int:
        return began_ms + limit_ms - frontend.now_ms()

    frontend.waiting.begin_holding()
    calls.wake()
    await _until(lambda: not frontend.has_busy_workers, WORKERS_MS)
    frontend.begin_stopping()
    calls.wake()
    await _until(lambda: not (calls.waiting or frontend.has_work_in_flight), left_ms(IN_FLIGHT_MS))
    effects.begin_draining()
    await _until(lambda: effects.may_hand_over, left_ms(IN_FLIGHT_MS))
    interrupted = effects.unfinished_durable
    await _hand_over(frontend, calls)
    replica.effects.release_all()
    stopping.release()
    await _until(replica.wind_down, WIND_DOWN_MS)
    await _until(lambda: not (frontend.is_sending or effects.has_plain), left_ms(DRAIN_MS_MAX))
    effects.cancel_all()
    counts = {
        "replies_given_up": calls.waiting + stopping.unanswered + stopping.undelivered + frontend.unsettled_pops,
        "effects_given_up": effects.stats.dropped - dropped_before,
        "effects_interrupted": interrupted,
    }
    took_ms = frontend.now_ms() - began_ms
    if reason := "; ".join(_CONSEQUENCES[name] for name, count in counts.items() if count):
        frontend.log.warning("drained", **counts, took_ms=took_ms, reason=reason)
    else:
        frontend.log.info("drained", **counts, took_ms=took_ms)


async def _hand_over(frontend: Frontend, calls: Calls) -> None:
    """Let another voter take over, so that nobody has to wait for an election timeout."""
    replica = frontend.replica

    def is_done() -> bool:
        """Clients must find the successor when they reconnect."""
        return not replica.leads and (replica.leader_id is not None or not frontend.clients)

    if replica.node.leads_and_is_ready:
        with suppress(NotVoter):
            replica.node.transfer_leadership()
            calls.wake()
            await _until(is_done, HAND_OVER_MS)


async def _until(is_done: Callable[[], bool], limit_ms: int) -> None:
    with trio.move_on_after(max(0, limit_ms) / 1000):
        while not is_done():  # noqa: ASYNC110 (bounded)
            await trio.sleep(TICK_INTERVAL_MS / 1000)
