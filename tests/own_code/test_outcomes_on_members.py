"""Ordinary Python in a `Machine` on three real members: kills, rolling restarts, and large or slow writes."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

import pytest

import raftkv
from tests.integration.cluster import wait_until
from tests.integration.deployment import Deployment
from tests.support.code_as_text import edited, migrating

pytestmark = [pytest.mark.processes, pytest.mark.long]

SHOP = """
import dataclasses, datetime, os, random, re, uuid
import raftkv

@dataclasses.dataclass
class Order:
    id: str
    cents: int = 0

class Counter(raftkv.Machine):
    orders: raftkv.Map[str, Order]
    blobs: raftkv.Map[int, bytes]
    total: int = 0

    @raftkv.write
    def add(self) -> int:
        self.total += 1
        return self.total

    @raftkv.write
    def order(self, key: str) -> str:
        assert key not in self.orders
        parts = "old", uuid.uuid7(), datetime.datetime.now(), random.random(), set("abcdef"), os.environ["REGION"]
        self.orders[key] = Order(str(parts))
        return self.orders[key].id

    @raftkv.write
    def fill(self, rows: int, size: int) -> int:
        for number in range(rows):
            self.blobs[number] = random.randbytes(size)
        return len(self.blobs)

    @raftkv.read
    def get(self) -> int:
        return self.total

    @raftkv.read
    def find(self, key: str) -> str:
        return self.orders[key].id

    @raftkv.read
    def rows(self) -> int:
        return len(self.blobs)
"""


def deployment(directory, source=SHOP):
    cluster = Deployment(directory, source)
    for member in cluster:
        member.env["REGION"] = f"region {member.id}"
    return cluster


def client_of(cluster):
    addresses = [f"127.0.0.1:{member.port}" for member in cluster]
    return raftkv.connect_sync(addresses, exactly_once=True, retry_for_ms=120_000)


@contextmanager
def ordering(cluster):
    """Yields the acknowledged replies by key. The client may get no error, and each member must have those rows."""
    done, replies = threading.Event(), {}

    def order():
        with client_of(cluster) as client:
            for key in count():
                replies[key] = client.call("ORDER", key)
                if done.wait(0.01):
                    return

    with ThreadPoolExecutor() as pool:
        orders = pool.submit(order)
        try:
            yield replies
        finally:
            done.set()
            orders.result()
    cluster.finish()
    for member in cluster:
        with member.client() as client:
            assert {key: client("FIND", key) for key in replies} == replies


def wait_for_orders(replies):
    wanted = len(replies) + 10
    wait_until("orders are acknowledged", lambda: len(replies) >= wanted)


@pytest.mark.parametrize("source", [pytest.param(SHOP, id="shop")])
def test_each_reply_equals_its_row_after_kills_and_edited_logic(tmp_path, source):
    with deployment(tmp_path, source) as cluster, ordering(cluster) as replies:
        wait_for_orders(replies)
        leader = cluster.leader_last()[-1]
        leader.kill()
        wait_for_orders(replies)
        cluster.start(leader, source)
        cluster.wait_linked()
        cluster.restart(edited(source, {'"old"': '"new"'}))
        wait_for_orders(replies)
        cluster.kill_all()
        cluster.start_all(edited(source, {'"old"': '"end"'}))
        wait_for_orders(replies)
    assert {reply[2:5] for reply in replies.values()} == {b"old", b"new", b"end"}
    assert len({reply[-3:] for reply in replies.values()}) > 1


CENTS = "    cents: int = 0\n"
EDITS = {
    "added": {CENTS: f"{CENTS}    note: str = ''\n", "Order(str(parts))": "Order(str(parts), note='new')"},
    "renamed": {
        "@dataclasses.dataclass\n": '@raftkv.renamed("cents", to="price")\n@dataclasses.dataclass\n',
        CENTS: "    price: int = 0\n",
        "Order(str(parts))": "Order(str(parts), price=5)",
    },
    "removed": {CENTS: ""},
}


@pytest.mark.parametrize("edit", EDITS)
def test_a_quick_rolling_restart_with_another_field_gives_the_client_no_error(tmp_path, edit):
    with deployment(tmp_path) as cluster, ordering(cluster) as replies:
        wait_for_orders(replies)
        for member in reversed(cluster.leader_last()):
            assert member.terminate() == 0
            cluster.start(member, edited(SHOP, EDITS[edit]))
            wait_until("it answers", member.status)
            time.sleep(0.02)  # the pace of the operator
        wait_for_orders(replies)
        assert [member.process.poll() for member in cluster] == [None] * 3


@pytest.mark.deep
def test_a_write_of_80_mib_commits(tmp_path):
    with deployment(tmp_path) as cluster:
        with client_of(cluster) as client:
            assert client.call("FILL", 80 * 16, 65536) == 80 * 16
        cluster.finish()


@pytest.mark.deep
def test_a_migration_of_a_million_rows_commits(tmp_path):
    with deployment(tmp_path) as cluster:
        cluster.stop_all()
        cluster.start_all(migrating("self.blobs.update((number, b'row') for number in range(10**6))", SHOP))
        with client_of(cluster) as client:
            wait_until("it has committed", lambda: client.call("ROWS") == 10**6, 120)
        cluster.finish()
