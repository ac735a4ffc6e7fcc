"""The real `Driver` for a replica whose disk and links take no time, and whose clock only the test moves."""

from types import SimpleNamespace

from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS, Driver


def ignore(*_):
    pass


class InstantDisk:
    done = told = 0

    def __init__(self, replica, append, send_all):
        self._replica, self._append, self._send_all = replica, append, send_all

    def submit(self, sequence, write, promises):
        if write is not None:
            self._append([write])
            self._replica.on_synced(sequence)
        self._send_all(promises)


class Owner:
    """Takes the place of the incarnation. `frontend()` returns the member's `Frontend`, or None if it has none."""

    def __init__(self, on_event, frontend):
        self._on_event, self._frontend = on_event, frontend

    @property
    def pause_ms(self):
        frontend = self._frontend()
        return IDLE_TICK_INTERVAL_MS if frontend is None else frontend.pause_ms

    def on_tick(self):
        if (frontend := self._frontend()) is not None:
            frontend.on_tick()

    def on_event(self, event):
        self._on_event(event)
        if (frontend := self._frontend()) is not None:
            frontend.on_event(event)


def instant_driver(
    replica, *, now_ms, wall_ms, append, submit_jobs, on_event, send_all=ignore, frontend=ignore
) -> Driver:
    """The member has no spare CPU time, sends no liveness heartbeats, and leaves its effects to the test."""
    return Driver(
        replica,
        Owner(on_event, frontend),
        clock=SimpleNamespace(now_ms=now_ms, wall_ms=wall_ms, computed_ms=now_ms),
        links=SimpleNamespace(send_all=send_all),
        disk=InstantDisk(replica, append, send_all),
        jobs=SimpleNamespace(submit=submit_jobs),
        effects=SimpleNamespace(on_input=ignore),
        liveness=SimpleNamespace(heard=(), beat=ignore, beat_at_once=ignore, take_unreachable=list),
    )


def has_work(replica) -> bool:
    return replica.needs_turn or replica.can_answer
