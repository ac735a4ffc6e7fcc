"""Edits of a `Machine` that would silently skip a migration, swap an effect's arguments, or hide an effect."""

import functools

import pytest

import raftkv
from raftkv.errors import SchemaChanged
from raftkv.machine.declared.signatures import DeclarationError
from raftkv.testing import Harness
from tests.support.previous_format import previous_format


class Bank(raftkv.Machine):
    version = 2

    @raftkv.write
    def pay(self, payer: str, payee: str) -> None:
        self.notify(payer, payee)

    @raftkv.effect(durable=True)
    def notify(self, payer: str, payee: str, effect_id: str) -> None:
        pass


class Migrating(Bank):
    name = "bank"

    @raftkv.migrate(version=2)
    def refund(self) -> None:
        pass


class Swapped(Bank):
    name = "bank"

    def notify(self, payee: str, payer: str, effect_id: str) -> None:
        pass


class Appended(Bank):
    name = "bank"

    def notify(self, sender: str, payee: str, note: str = "", *, effect_id: str) -> None:
        pass


def restart(cluster, code, *members):
    cluster._flags["machine"] = f"{__name__}:{code}"
    for member in members:
        cluster.restart(member)
        cluster.advance(1500, step_ms=50)


@pytest.mark.parametrize(
    ("code", "text"),
    [
        ("Migrating", "Migrating.refund, which would never run.* version 3"),
        ("Swapped", "move payee back to position 2"),
    ],
)
def test_the_start_is_refused(make_cluster, code, text):
    cluster = make_cluster(machine=f"{__name__}:Bank")
    with pytest.raises(SchemaChanged, match=text):
        restart(cluster, code, 1)
    restart(cluster, "Bank", 1)


@pytest.mark.parametrize(("first", "second"), [("Migrating", "Bank"), ("Bank", "Appended")])
def test_a_harmless_edit_can_be_made_and_undone(make_cluster, first, second):
    cluster = make_cluster(machine=f"{__name__}:{first}")
    for code in (second, first):
        restart(cluster, code, 1)
        system = cluster.replicas[1].system_machine
        assert cluster.connect(at=1).ask("PAY ann bob") == raftkv.OK
        assert not system.loaded_schemas.pending(system.record)


def test_the_history_begins_when_the_upgrade_is_finalized(make_cluster):
    with previous_format("0.16.0"):
        cluster = make_cluster(machine=f"{__name__}:Bank")
    assert [each.history for each in cluster.replicas[1].system_machine.record.all_schemas] == [None]
    restart(cluster, "Bank", 1)
    with pytest.raises(SchemaChanged):
        restart(cluster, "Swapped", 1)


def mailer(wraps):
    def logged(function):
        @wraps(function)
        def call(*arguments):
            return function(*arguments)

        return call

    class Mailer(raftkv.Machine):
        @raftkv.write
        def order(self) -> None:
            self.mail()

        @logged
        @logged
        @raftkv.effect(durable=True)
        async def mail(self) -> None:
            pass

    return Mailer


def test_a_decorator_that_hides_an_effect_is_refused():
    with pytest.raises(DeclarationError, match=r"Mailer\.mail \(.*test_history\.py:\d+\).* functools\.wraps"):
        mailer(lambda _: lambda call: call)
    harness = Harness(mailer(functools.wraps))
    harness.call("ORDER")
    assert harness.run_effects() == 1
