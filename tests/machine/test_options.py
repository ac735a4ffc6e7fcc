"""Which options a member warns about. tests/replica/test_machine_record.py tests their replication."""

import raftkv
from examples.counter import Counter
from raftkv.machine.options import Options


class Labelled(Counter):
    def __init__(self, **labels): ...


def test_variable_parameters_count_only_if_they_have_values():
    assert Options(Counter()).undecided == []
    assert Options(Labelled()).undecided == []
    assert Options(Labelled(color="red")).undecided == ["labels"]


def tax_of(shop):
    return shop._tax


class Shop(raftkv.Machine):
    income: int = 0

    def __init__(self, zone=1, rack=1, price=1, tax=1, fee=1):
        self._zone, self._rack, self._price, self._tax, self._fee = zone, rack, price, tax, fee
        self._fee_cents = 100 * fee

    def _place(self):
        return self._rack

    @raftkv.read
    def describe(self) -> list[int]:
        return [self._zone, self._place(), self._tax, self._fee]

    @raftkv.read
    def price(self) -> int:
        return self._price

    @raftkv.write
    def sell(self) -> None:
        self.income += self.price() + tax_of(self) + self._fee_cents


def test_options_that_a_write_uses_indirectly_are_recorded():
    options = Options(Shop())
    assert list(options.to_record(options.in_use)) == ["fee", "price", "tax"]
