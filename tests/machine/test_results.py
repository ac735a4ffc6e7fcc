"""`raftkv.then` in a `Harness`."""

import pydantic
import pytest

import raftkv
from raftkv.errors import CommandError
from raftkv.testing import Harness
from tests.support.reminders import Reminders


class Receipt(pydantic.BaseModel):
    cents: int


class Chain(raftkv.Machine):
    receipts: raftkv.Map[int, Receipt]

    @raftkv.write
    def store(self, receipt: Receipt, *, step: int) -> None:
        self.receipts[receipt.cents] = receipt
        if receipt.cents:
            self.charge(receipt, step)

    @raftkv.effect(durable=True)
    def charge(self, receipt: Receipt, step: int) -> raftkv.Then:
        return raftkv.then(self.store, Receipt(cents=receipt.cents - step), step=step)


async def test_effects_and_their_writes_run_until_none_is_left_or_the_limit_is_reached():
    harness = Harness(machine := Chain())
    harness.invoke(Chain.store, Receipt(cents=6), step=2)
    assert [harness.run_effects(limit=2), harness.run_effects(), harness.run_effects()] == [2, 1, 0]
    assert list(machine.receipts.values()) == [Receipt(cents=cents) for cents in (0, 2, 4, 6)]


@pytest.mark.parametrize(
    ("name", "kind"), [("raises", ZeroDivisionError), ("refuses", CommandError), ("", CommandError)]
)
def test_an_effect_whose_write_fails_stays_pending(name, kind):
    harness = Harness(machine := Reminders())
    harness.invoke(Reminders.request, name)
    harness.invoke(Reminders.request, "good")
    for _ in range(2):
        with pytest.raises(kind):
            harness.run_effects()
    assert machine.notes() == ["good"]


def test_then_takes_only_a_plain_write_with_its_arguments():
    machine = Reminders()
    for error, command, *arguments in [
        ("cannot record a result", machine.notes),
        ("cannot record a result", machine.first),
        ("takes a @write method", machine.ring, "a"),
        ("takes a @write method", machine.fetch, "a"),
        ("takes a @write method", Reminders.note, "a"),
        ("must be str", machine.note, 1),
        ("missing", machine.note),
    ]:
        with pytest.raises(TypeError, match=error):
            raftkv.then(command, *arguments)


def test_a_plain_effect_cannot_record_a_result():
    class Plain(Reminders):
        @raftkv.effect
        def fetch(self, name: str) -> raftkv.Then:
            return raftkv.then(self.note, name)

    (harness := Harness(Plain)).invoke(Plain.request, "a")
    with pytest.raises(TypeError, match="durable=True"):
        harness.run_effects()
    assert harness.run_effects() == 0
