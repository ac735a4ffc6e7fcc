"""Caches: what was written is there, and nothing old remains, although the leader dies."""

from __future__ import annotations

from collections.abc import Callable

import pytest
import redis
from django.conf import settings
from django_redis.cache import RedisCache
from redis.cache import CacheConfig
from redis.connection import CacheProxyConnection

from tests.applications.failover import PATIENCE_S, Account, Failover, RedisServer
from tests.support.waiting import wait_until

if not settings.configured:
    settings.configure()


def test_django_redis_keeps_what_was_set(failover: Failover, report: Callable[[object], None]) -> None:
    cache = RedisCache(failover.url, {})
    account = Account.of(failover, 120, lambda number: cache.set(f"key:{number}", number, timeout=None))
    kept = [number for number in range(120) if cache.get(f"key:{number}") == number]
    report(account.compare(kept))
    assert not account.missing(kept)


def test_django_redis_counts(failover: Failover, report: Callable[[object], None]) -> None:
    """Only a call that raised an error may have counted or not."""
    cache = RedisCache(failover.url, {})
    cache.set("visits", 0, timeout=None)
    account = Account.of(failover, 120, lambda number: cache.incr("visits"))
    counted = cache.get("visits")
    report(f"{account}, {counted} counted")
    assert len(account.acknowledged) <= counted <= 120


def test_client_side_cache_is_never_old_for_long(
    failover: Failover, report: Callable[[object], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ten keys are read all the time, so the cache has them all."""
    if isinstance(failover.member, RedisServer):
        monkeypatch.setattr(CacheProxyConnection, "MIN_ALLOWED_VERSION", "7.0.0")  # redis-py asks for Redis 7.4
    reader = redis.Redis(port=failover.port, protocol=3, cache_config=CacheConfig())
    writer = redis.Redis(port=failover.port)
    written: dict[str, int] = {}

    def step(number: int) -> None:
        key = f"key:{number % 10}"
        for each in written:
            reader.get(each)
        writer.set(key, number)
        written[key] = number

    account = Account.of(failover, 120, step)
    report(account)
    for key, number in written.items():
        wait_until(f"{key} is new", lambda key=key, number=number: int(reader.get(key) or -1) >= number, PATIENCE_S)
