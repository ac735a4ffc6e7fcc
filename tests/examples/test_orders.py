"""The order service ends every order, and keeps its stock and the provider's balance right."""

import subprocess
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random

import pytest

from examples.orders.provider import Account, Handler, Provider
from examples.orders.shop import Shop
from raftkv.errors import CommandError
from raftkv.testing import Harness
from raftkv.testing.conformance import check
from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, ReplyError, free_ports, wait_until
from tests.support.archives import raftkv
from tests.support.releases import LAST_RELEASE, RELEASES, use_release

STOCK = 100_000


@pytest.fixture(autouse=True)
def silent_provider(monkeypatch):
    monkeypatch.setattr(Handler, "log_message", lambda *_: None)


@contextmanager
def serving(port, account):
    with Provider(port, account) as provider:
        threading.Thread(target=provider.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield
        finally:
            provider.shutdown()


@pytest.mark.slow
def test_an_order_is_paid_declined_expired_or_refunded():
    [port], account = free_ports(1), Account()
    harness = Harness(Shop(f"127.0.0.1:{port}"))
    harness.invoke(Shop.add_stock, "tea", 8)
    orders = {"paid": ("good", 9), "declined": ("declined", 9), "expired": ("declined", 5), "refunded": ("good", 5)}
    for name, (card, within_ms) in [*orders.items()] * 2:
        assert harness.invoke(Shop.place, name, "tea", 2, 500, card, pay_within_ms=within_ms) == "pending"
    with pytest.raises(CommandError, match="only 0 in stock"):
        harness.invoke(Shop.place, "more", "tea", 1, 500, "good")
    with pytest.raises(ConnectionRefusedError):
        harness.run_effects()
    harness.advance(ms=5)
    with serving(port, account):
        assert harness.run_effects() == 5
    harness.advance(ms=100)
    assert [harness.invoke(Shop.status, name) for name in orders] == list(orders)
    assert (harness.invoke(Shop.available, "tea"), account.cents) == (6, 500)


@pytest.mark.long
def test_the_shop_passes_the_conformance_check():
    assert check(Shop, processes=0) is None


def place(cluster, number):
    """Order `number` costs as many cents. Repeat it until a member acknowledges it."""
    chance = Random(number)
    [card] = chance.choices(["good", "declined", "slow"], [80, 17, 3])
    argv = ("ORDER.PLACE", number, "tea", 1 + number % 3, number, card, "PAY_WITHIN_MS", chance.choice([300, 600_000]))

    def attempt():
        with suppress(OSError, ReplyError), chance.choice(list(cluster)).client(timeout_s=1) as client:
            return client(*argv)

    wait_until("the order is placed", attempt)


def check_orders(cluster, count, account):
    leader = cluster.wait_leader()
    wait_until("all effects are done", lambda: leader.status()["outbox"] == 0)
    with leader.client() as client:
        client.send_all(("ORDER.STATUS", number) for number in range(1, count + 1))
        statuses = {number: client.receive().decode() for number in range(1, count + 1)}
        stock = client("STOCK.AVAILABLE", "tea")
    raftkv("member", "verify", "--at", f":{leader.port}")
    print(Counter(statuses.values()))
    paid = [number for number, status in statuses.items() if status == "paid"]
    assert set(statuses.values()) - {"expired"} == {"paid", "declined", "refunded"}
    assert stock == STOCK - sum(1 + number % 3 for number in paid)
    assert account.cents == sum(paid)


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.parametrize(("rounds", "per_fault"), [(1, 60), pytest.param(5, 250, marks=pytest.mark.deep)])
def test_orders_under_kills_partitions_stops_and_outages(tmp_path, rounds, per_fault):
    [port], account, provider, count = free_ports(1), Account(), ExitStack(), 0
    machine = "--machine", "examples.orders.shop:Shop", "--machine-options", f"provider=127.0.0.1:{port}"

    def start_provider():
        provider.enter_context(serving(port, account))

    def isolate():
        cluster.partitions.split([leader.id], [each.id for each in cluster if each is not leader])

    with provider, Cluster(tmp_path, 3, *machine, partitions=True) as cluster, ThreadPoolExecutor(30) as clients:
        start_provider()
        with cluster.wait_leader().client() as client:
            client("STOCK.ADD", "tea", STOCK)
        for fault in ["kill", "partition", "outage", "stop"] * rounds:
            leader = cluster.wait_leader()
            begin, repair = {
                "kill": (leader.kill, leader.start),
                "partition": (isolate, cluster.partitions.heal),
                "outage": (provider.close, start_provider),
                "stop": (leader.terminate, leader.start),
            }[fault]
            placing = [clients.submit(place, cluster, count + at + 1) for at in range(per_fault)]
            count += per_fault
            placing[per_fault // 4].result()
            begin()
            for each in placing:
                each.result()
            repair()
            cluster.wait_linked()
        check_orders(cluster, count, account)


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.deep
def test_orders_under_a_leader_of_the_last_release_and_of_this_one(tmp_path):
    """Both run the example of that release, because it cannot import a newer one."""
    [port], account, release = free_ports(1), Account(), check_out(LAST_RELEASE)
    show = ["git", "-C", Path(__file__).parent, "show", f"{RELEASES[LAST_RELEASE].commit}:examples/orders/shop.py"]
    (tmp_path / "shop.py").write_bytes(subprocess.check_output(show))
    cluster = Cluster(tmp_path, 3, "--machine", "shop:Shop", "--machine-options", f"provider=127.0.0.1:{port}")
    for member in cluster:
        member.env["PYTHONPATH"] = str(tmp_path)
        use_release(member, release)
    old, new, _ = cluster
    with serving(port, account), cluster, ThreadPoolExecutor(30) as clients:
        with cluster.wait_leader().client() as client:
            client("STOCK.ADD", "tea", STOCK)
        new.kill()
        use_release(new, None)
        new.start()
        cluster.wait_linked()
        for turn, leader in enumerate([old, new, old, new]):
            raftkv("transfer", leader.id, "--at", f":{leader.port}")
            list(clients.map(partial(place, cluster), range(250 * turn + 1, 250 * turn + 251)))
            raftkv("member", "verify", "--at", f":{leader.port}")
        check_orders(cluster, 1000, account)
