"""A change digest ignores the order of a Python set, which differs between processes, but no other order."""

from types import SimpleNamespace

import pytest

from raftkv.redis.engine.versions import NEWEST
from raftkv.redis.extensions.changes import change_of_call, record_changes


def recorded(calls, version=NEWEST):
    seen = []
    entry = SimpleNamespace(record_change=lambda _command, changes: seen.extend(changes))
    record_changes(entry, "x", [change_of_call(call.encode().split()) for call in calls.split(";")], version)
    return seen


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("ZADD k NX CH 1 a 2 nx", "ZADD k NX CH 2 nx 1 a"),
        ("ZADD k 1 a; SADD s a; ZADD k 2 b; SADD s b", "ZADD k 2 b; SADD s b; ZADD k 1 a; SADD s a"),
        ("HSET k a 1 b 2", "HSET k b 2 a 1"),
        ("GEOADD k XX 1 2 a 3 4 b", "GEOADD k XX 3 4 b 1 2 a"),
        ("MSET a 1 c 2; INCR b", "MSET c 2 a 1; INCR b"),
        ("XACK k g 1 2", "XACK k g 2 1"),
    ],
)
def test_equal_data_has_equal_changes_except_in_old_entries(one, other):
    assert recorded(one) == recorded(other)
    assert recorded(one, 14) != recorded(other, 14)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("ZADD k 1 a 2 b", "ZADD k 2 a 1 b"),
        ("ZADD k 1 a 2 a", "ZADD k 2 a 1 a"),
        ("MSET a 1 a 2", "MSET a 2 a 1"),
        ("RPUSH k a b", "RPUSH k b a"),
        ("ZADD k 1 a; ZPOPMIN k; ZADD k 1 b", "ZADD k 1 b; ZPOPMIN k; ZADD k 1 a"),
    ],
)
def test_other_data_has_other_changes(one, other):
    assert recorded(one) != recorded(other)


def test_old_entries_sort_each_call_by_itself():
    expected = [call.split() for call in (b"del a b", b"sadd k b c", b"sadd k a", b"pfadd p b a")]
    assert recorded("SADD k c b; SADD k a; DEL b a; PFADD p b a", 14) == expected
