"""Locks and rate limits, while the leader dies: one client has the lock, and no call too many passes."""

import threading
import time
from collections.abc import Callable
from typing import Any

import pytest
import redis
from django.conf import settings
from django_redis.cache import RedisCache
from limits import parse
from limits.storage import RedisStorage
from limits.strategies import FixedWindowRateLimiter, MovingWindowRateLimiter, SlidingWindowCounterRateLimiter
from redlock import Redlock
from walrus import Database

from tests.applications.failover import PATIENCE_S, Account, Failover

if not settings.configured:
    settings.configure()

LOCK_S = 15
"""A lock that its owner could not release remains for so long."""

Steps = tuple[Callable[[], object], Callable[[], object]]
"""Take a lock, and release it."""


def lock_of_redis_py(failover: Failover) -> Steps:
    lock = redis.Redis(port=failover.port).lock("job", timeout=LOCK_S, sleep=0.01)
    return lock.acquire, lock.release


def lock_of_django_redis(failover: Failover) -> Steps:
    lock = RedisCache(failover.url, {}).lock("job", timeout=LOCK_S, sleep=0.01)
    return lock.acquire, lock.release


def lock_of_walrus(failover: Failover) -> Steps:
    lock = Database(port=failover.port).lock("job", ttl=LOCK_S * 1000)
    return lock.acquire, lock.release


def lock_of_redlock(failover: Failover) -> Steps:
    manager = Redlock([{"port": failover.port}], retry_count=LOCK_S * 200, retry_delay=0.01)
    taken: list[Any] = []

    def take() -> None:
        taken[:] = [manager.lock("job", LOCK_S * 1000)]
        assert taken[0], "nobody releases the lock"

    return take, lambda: manager.unlock(taken[0])


class Guarded:
    """A counter that only the lock protects: it loses a count if two threads are here at the same time."""

    def __init__(self) -> None:
        self.count = 0
        self.entered: list[int] = []

    def add(self) -> None:
        before = self.count
        self.entered.append(1)
        time.sleep(0.002)
        self.count = before + 1


@pytest.mark.parametrize(
    "make",
    [lock_of_redis_py, lock_of_redlock, lock_of_django_redis, lock_of_walrus],
)
def test_one_client_has_the_lock(
    make: Callable[[Failover], Steps], failover: Failover, report: Callable[[object], None]
) -> None:
    guarded = Guarded()
    over = threading.Event()

    def step_of(take: Callable[[], object], release: Callable[[], object]) -> Callable[[int], None]:
        def step(number: int) -> None:
            take()
            guarded.add()
            release()

        return step

    def compete() -> None:
        step = step_of(*make(failover))
        while not over.wait(0.01):
            try:
                step(0)
            except Exception as error:  # as in `Account.of`
                failover.get_over(error)

    rivals = [threading.Thread(target=compete, daemon=True) for _ in range(2)]
    for rival in rivals:
        rival.start()
    account = Account.of(failover, 60, step_of(*make(failover)))
    over.set()
    for rival in rivals:
        rival.join(PATIENCE_S)
    report(f"{account}, {len(guarded.entered)} times with the lock, {guarded.count} counted")
    assert guarded.count == len(guarded.entered)


@pytest.mark.parametrize("strategy", [FixedWindowRateLimiter, MovingWindowRateLimiter, SlidingWindowCounterRateLimiter])
def test_no_more_calls_pass_than_allowed(
    strategy: type[Any], failover: Failover, report: Callable[[object], None]
) -> None:
    limiter, limit = strategy(RedisStorage(failover.url)), parse("60/day")
    passed: list[int] = []

    def call(number: int) -> None:
        if limiter.hit(limit, "me"):
            passed.append(number)

    account = Account.of(failover, 120, call)
    report(f"{account}, {len(passed)} of 60 passed")
    assert 60 - len(account.uncertain) <= len(passed) <= 60
