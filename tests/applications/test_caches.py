"""Caches: what was written is there, and nothing old remains, although the leader dies."""

from collections.abc import Callable
from typing import Any, NamedTuple

import cachelib
import pytest
import redis
from django.conf import settings
from django.core.cache.backends import redis as django
from django_redis.cache import RedisCache
from dogpile.cache import make_region
from redis.cache import CacheConfig
from redis.connection import CacheProxyConnection

from tests.applications.failover import PATIENCE_S, Account, Failover, RedisServer
from tests.support.waiting import wait_until

if not settings.configured:
    settings.configure()


TTL_S = 3600


class Calls(NamedTuple):
    """What a library does with several keys at once. `get` returns the values that it has found."""

    set: Callable[[dict[str, int]], object]
    get: Callable[[list[str]], list[int]]
    delete: Callable[[list[str]], object]
    clear: Callable[[], object] | None = None


def of_django(failover: Failover, kind: type[Any] = django.RedisCache) -> Calls:
    cache = kind(failover.url, {"TIMEOUT": TTL_S})
    return Calls(cache.set_many, lambda keys: [*cache.get_many(keys).values()], cache.delete_many, cache.clear)


def of_django_redis(failover: Failover) -> Calls:
    cache = RedisCache(failover.url, {})
    return of_django(failover, RedisCache)._replace(clear=lambda: cache.delete_pattern("*"))


def of_cachelib(failover: Failover) -> Calls:
    cache = cachelib.RedisCache("127.0.0.1", failover.port, default_timeout=TTL_S, key_prefix="cache:")

    def get(keys: list[str]) -> list[int]:
        return [each for each in cache.get_many(*keys) if each is not None]

    return Calls(cache.set_many, get, lambda keys: cache.delete_many(*keys), cache.clear)


def of_dogpile(failover: Failover, **options: object) -> Calls:
    region = make_region().configure("dogpile.cache.redis", arguments={"url": failover.url, **options})

    def get(keys: list[str]) -> list[int]:
        return [each for each in region.get_multi(keys) if isinstance(each, int)]

    return Calls(region.set_multi, get, region.delete_multi)


def of_dogpile_with_ttl(failover: Failover) -> Calls:
    """It then sends a transaction instead of MSET."""
    return of_dogpile(failover, redis_expiration_time=TTL_S)


@pytest.mark.parametrize("make", [of_django, of_django_redis, of_cachelib, of_dogpile, of_dogpile_with_ttl])
def test_several_keys_at_once(
    make: Callable[[Failover], Calls], failover: Failover, report: Callable[[object], None]
) -> None:
    """Each step sets ten keys, reads them, and deletes every other one."""
    cache, keys = make(failover), [[f"key:{number}:{each}" for each in range(10)] for number in range(60)]
    read: dict[int, list[int]] = {}

    def step(number: int) -> None:
        cache.set({key: value for value, key in enumerate(keys[number])})
        read[number] = cache.get(keys[number])
        cache.delete(keys[number][1::2])

    account = Account.of(failover, len(keys), step)
    kept = [number for number in range(len(keys)) if cache.get(keys[number]) == [0, 2, 4, 6, 8]]
    report(account.compare(kept))
    assert not account.missing(kept)
    assert all(values == [*range(10)] for values in read.values())
    if cache.clear is not None:
        cache.clear()
        assert not any(map(cache.get, keys))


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
