"""The methods that redis-py and valkey-py have for commands that are newer than Redis 7.0."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
import redis
import valkey
from redis.commands.core import HashDataPersistOptions

from tests.integration.cluster import Member

pytestmark = pytest.mark.processes

FAR = 4_000_000_000
"""A Unix time in the year 2096."""


@pytest.fixture(params=[2, 3], ids=["RESP2", "RESP3"])
def redis_py(follower: Member, request: pytest.FixtureRequest) -> Iterator[Any]:
    with redis.Redis(port=follower.port, protocol=request.param, decode_responses=True) as client:
        client.flushall()
        yield client


@pytest.fixture
def valkey_py(follower: Member) -> Iterator[Any]:
    with valkey.Valkey(port=follower.port, decode_responses=True) as client:
        client.flushall()
        yield client


def test_redis_py_sets_and_reads_the_ends_of_fields(redis_py: Any) -> None:
    redis_py.hset("h", mapping={"a": 1, "b": 2, "c": 3, "d": 4})
    assert redis_py.hexpire("h", timedelta(hours=1), "a", "x", nx=True) == [1, -2]
    assert redis_py.hpexpire("h", 3_600_000, "b", gt=True) == [0]
    assert redis_py.hexpireat("h", datetime.fromtimestamp(FAR, UTC), "c") == [1]
    assert redis_py.hpexpireat("h", 1, "d") == [2]
    assert 0 < redis_py.httl("h", "a")[0] <= 3600
    assert redis_py.hpttl("h", "b", "d") == [-1, -2]
    assert redis_py.hexpiretime("h", "c") == [FAR]
    assert redis_py.hpexpiretime("h", "c") == [FAR * 1000]
    assert redis_py.info("keyspace")["db0"]["subexpiry"] == 1
    assert redis_py.hpersist("h", "a", "b") == [1, -1]


def test_redis_py_reads_and_writes_fields_with_their_ends(redis_py: Any) -> None:
    assert redis_py.hsetex("h", mapping={"a": 1, "b": 2}, ex=3600) == 1
    assert redis_py.hsetex("h", "a", 5, data_persist_option=HashDataPersistOptions.FNX) == 0
    assert redis_py.hgetex("h", "a", "x", exat=FAR) == ["1", None]
    assert redis_py.hgetex("h", "b", persist=True) == ["2"]
    assert redis_py.hexpiretime("h", "a", "b") == [FAR, -1]
    assert redis_py.hgetdel("h", "a", "b") == ["1", "2"]


def test_valkey_py_writes_fields_with_their_ends(valkey_py: Any) -> None:
    """HSETEX is the only one of these commands for which valkey-py 6.2 has a method."""
    assert valkey_py.hsetex("h", "a", 1, xx=True) == 0
    assert valkey_py.hsetex("h", mapping={"a": 1, "b": 2}, nx=True, exat=FAR) == 1
    assert valkey_py.hsetex("h", "a", 3, fxx=True, exat=FAR) == 1
    assert valkey_py.hgetall("h") == {"a": "3", "b": "2"}
    assert valkey_py.execute_command("HEXPIRETIME", "h", "FIELDS", 1, "a") == [FAR]
