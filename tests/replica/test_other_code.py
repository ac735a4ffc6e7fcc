"""A rolling restart with edited code and no new version: each acknowledged reply agrees with the data that stays.

These machines run in data format 12."""

import importlib
import sys

import pytest

from raftkv.machine.source_files import imported_sources

pytestmark = pytest.mark.usefixtures("format_12")

TILL = """
import raftkv
from .prices import FEE

class Till(raftkv.Machine):
    paid: raftkv.Map[str, str]

    def __init__(self, currency: str = "EUR", greeting: str = "hello"):
        self._currency, self._greeting = currency, greeting

    @raftkv.write
    def pay(self, name: str) -> str:
        self.paid[name] = f"{FEE + 0} {self._currency}"
        return self.paid[name]

    @raftkv.read
    def greet(self) -> str:
        return self._greeting
"""


@pytest.fixture
def package(tmp_path, monkeypatch, request):
    """Writes the files of a package, and returns its name."""
    monkeypatch.syspath_prepend(tmp_path)
    names = []

    def package(**files):
        names.append(name := f"shop_{abs(hash((request.node.nodeid, len(names))))}")
        (tmp_path / name).mkdir()
        for module, text in {"__init__": "", **files}.items():
            (tmp_path / name / f"{module}.py").write_text(text)
        importlib.invalidate_caches()
        return name

    yield package
    for module in [each for each in sys.modules if each.partition(".")[0] in names]:
        del sys.modules[module]


@pytest.fixture
def start(make_cluster, package):
    return lambda: make_cluster(voters=3, machine=f"{package(till=TILL, prices='FEE = 1')}.till:Till")


def restart(cluster, *members, **flags):
    cluster._flags |= {name.replace("_", "-"): text for name, text in flags.items()}
    for member in members:
        cluster.restart(member)
        cluster.advance(200)


def leader_of(cluster):
    [leader] = [member for member, replica in cluster.replicas.items() if replica.leads]
    return leader


def assert_replies_are_kept(cluster, expected):
    assert [cluster.connect(at=member).ask(f"PAY m{member}") for member in (1, 2, 3)] == [expected.encode()] * 3
    cluster.advance(200)
    assert [*cluster.replicas[3].machine.paid.values()] == [expected] * 3


@pytest.mark.parametrize(("till", "prices"), [(TILL.replace("FEE + 0", "FEE + 1"), "FEE = 1"), (TILL, "FEE = 2")])
def test_the_last_member_with_the_old_code_hands_over(start, package, till, prices):
    cluster = start()
    restart(cluster, 2, 3, machine=f"{package(till=till, prices=prices)}.till:Till")
    assert leader_of(cluster) != 1
    assert_replies_are_kept(cluster, "2 EUR")


def test_a_local_option_that_a_write_uses_counts_as_code(start):
    cluster = start()
    restart(cluster, 2, 3, machine_options="currency=USD")
    assert_replies_are_kept(cluster, "1 USD")


def test_an_option_that_no_write_uses_does_not(start):
    cluster = start()
    restart(cluster, 2, 3, machine_options="greeting=hi")
    assert (leader_of(cluster), cluster.connect(at=2).ask("GREET")) == (1, b"hi")


def test_the_first_member_with_the_new_code_lets_the_leader_answer(start):
    cluster = start()
    restart(cluster, 2, machine_options="currency=USD")
    cluster.advance(1000)
    assert [replica.replica_context.doubts_state for replica in cluster.replicas.values()] == [False, True, False]
    assert (leader_of(cluster), cluster.connect(at=2).ask("PAY ann")) == (1, b"1 EUR")


def test_the_leader_stays_if_all_members_differ(start):
    cluster = start()
    restart(cluster, 2, machine_options="currency=USD")
    restart(cluster, 3, machine_options="currency=CHF")
    assert (leader_of(cluster), cluster.connect(at=3).ask("PAY ann")) == (1, b"1 EUR")


def test_the_successor_has_the_acknowledged_data(start):
    cluster = start()
    cluster.does_jobs = True
    restart(cluster, 2, machine_options="currency=USD")
    assert cluster.connect().ask("PAY ann") == b"1 EUR"
    cluster.advance(200)
    cluster.replicas[3].snapshots.request(cluster.replicas[3].applied)
    cluster.run()
    restart(cluster, 3)
    cluster.advance(1000)
    assert cluster.replicas[leader_of(cluster)].machine.paid["ann"] == "1 EUR"
    assert leader_of(cluster) == 3


def test_the_hash_covers_own_imports_without_executing_them(package):
    library = package(rates="RATE = 1")
    main = f"import json, msgspec, raftkv\nfrom . import fees\ndef late():\n    import {library}.rates, missing"
    name = package(main=main, fees="from .taxes import *", taxes="raise SystemExit", unused="A = 1")
    assert imported_sources([f"{name}.main"]).keys() == {f"{name}.fees", f"{name}.taxes", f"{library}.rates"}
