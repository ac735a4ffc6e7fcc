"""RAFT.STATE lists the fields of a `Machine`, and pages through its Maps."""

import json
from contextlib import closing
from decimal import Decimal
from random import Random

import pytest

import raftkv
from raftkv.machine.declared.browsing import UNITS_MAX, StateBrowser
from raftkv.testing import Harness
from tests.machine.typed_values import KEYS, Bid, machine_of
from tests.support.cluster import Cluster


class Market(raftkv.Machine):
    bids: raftkv.Map[int, Bid]
    odd: tuple[bytes, float] = (b"\xff\\xff", float("inf"))
    long: tuple[int, ...] = (0,) * (2 * UNITS_MAX)
    text: str = "x" * 10**6

    def setup(self):
        self.bids.update((number, Bid(Decimal("1.50"))) for number in range(2000))

    @raftkv.write
    def drop(self, number: int) -> None:
        del self.bids[number]


@pytest.fixture
def client():
    with closing(Cluster(1, machine_class=f"{__name__}:Market")) as cluster:
        yield cluster.connect()


def page(client, arguments):
    _, rows, _, cursor = client.ask(f"RAFT.STATE {arguments}")
    return [*map(json.loads, rows)], cursor and cursor.decode()


def test_fields_and_values(client):
    assert [each[1::2] for each in client.ask("RAFT.STATE")[:3]] == [
        [b"bids", b"Map[int, Bid]", 2000, 24_000],
        [b"odd", b"tuple[bytes, float]", None, 17],
        [b"long", b"tuple[int, ...]", None, 10_003],
    ]
    assert page(client, "bids 1")[0] == [{"key": 0, "value": {"price": "1.50", "side": "BUY"}}]
    assert page(client, "odd 1") == ([{"key": None, "value": [r"\xff\\xff", "inf"]}], None)


def test_the_work_of_a_call_is_limited_and_a_cursor_outlives_its_row(client):
    first, cursor = page(client, f"bids {2**62}")
    client.ask(f"DROP {first[-1]['key']}")
    second, cursor = page(client, f"bids 2000 {cursor}")
    assert ([each["key"] for each in first + second], cursor) == ([*range(2000)], None)


def test_a_large_value_is_truncated():
    for field in ("long", "text"):
        row = json.loads(*StateBrowser(Market()).page(field, b"", 1)[b"rows"])
        assert row["truncated"]
        assert len(row["value"]) < len(getattr(Market, field))


@pytest.mark.parametrize("kind", KEYS)
def test_each_type_of_key_is_a_cursor(kind):
    harness, random = Harness(machine := machine_of(kind, int)()), Random(1)
    for number in range(9):
        harness.invoke(type(machine).put, KEYS[kind](random), number)
    browse = StateBrowser(machine).page
    first = browse("rows", b"", 1)
    assert first[b"rows"] + browse("rows", first[b"cursor"].encode(), 9)[b"rows"] == browse("rows", b"", 9)[b"rows"]


def test_refusals(client):
    assert "the fields are bids, odd" in client.ask("RAFT.STATE _undo_log 1").text
    assert "syntax" in client.ask("RAFT.STATE bids 0").text
    for cursor in ("xy", "a161", "c1", "91" * 20_000):
        assert "invalid cursor" in client.ask(f"RAFT.STATE bids 1 {cursor}").text
    client.pipeline("ACL SETUSER app on nopass ~* +@all -@admin", "AUTH app x")
    assert "NOPERM" in client.ask("RAFT.STATE").text
    with closing(Cluster(1)) as cluster:
        assert "use SCAN" in cluster.connect().ask("RAFT.STATE").text
