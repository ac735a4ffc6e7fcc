"""The check of the bank's history, with histories that are written by hand."""

import pytest

from raftkv.commands.command import Kind
from raftkv.testing.failure import RuleBroken
from tests.simulator.bookings import BankStep, check_bookings
from tests.simulator.history import Operation, Outcome

BOOKED = {b"A": b"<1>", b"B": b"<1>"}, {b"A": -5, b"B": 5}
EMPTY = {b"A": b"", b"B": b""}, {b"A": 0, b"B": 0}


def step(sent_us: int, answered_us: int, outcome: Outcome = Outcome.OK, **fields) -> BankStep:
    return BankStep(Operation(0, Kind.WRITE, [], sent_us, returned_us=answered_us), outcome, **fields)


def transfer(outcome: Outcome = Outcome.OK, **fields) -> BankStep:
    return step(10, 90, outcome, token=b"<1>", amounts={b"A": -5, b"B": 5}, **fields)


@pytest.mark.parametrize(
    ("steps", "end"),
    [
        ([transfer(seen={b"A": -5, b"b": 3}), step(20, 30, seen={b"A": 0}), step(40, 50, seen={b"B": 5})], BOOKED),
        ([transfer(Outcome.UNKNOWN), step(100, 110, seen={b"A": 0})], BOOKED),
        ([transfer(Outcome.UNKNOWN)], EMPTY),
    ],
)
def test_right_histories(steps, end) -> None:
    check_bookings(steps, *end)


@pytest.mark.parametrize(
    ("outcome", "end"),
    [
        (Outcome.OK, EMPTY),
        (Outcome.NOT_DONE, BOOKED),
        (Outcome.UNKNOWN, ({b"A": b"<1>", b"B": b""}, {b"A": -5, b"B": 0})),
        (Outcome.OK, ({b"A": b"<1>", b"B": b"<1><1>"}, {b"A": -5, b"B": 10})),
        (Outcome.OK, (BOOKED[0], EMPTY[1])),
    ],
)
def test_a_transfer_that_is_not_there_exactly_once(outcome: Outcome, end) -> None:
    with pytest.raises(RuleBroken, match="exactly once"):
        check_bookings([transfer(outcome)], *end)


@pytest.mark.parametrize(
    "reads",
    [
        [step(20, 30, seen={b"B": 5}), step(40, 50, seen={b"A": 0})],
        [first := step(20, 30, seen={b"B": 5}), step(20, 30, seen={b"A": 0}, follows=first)],
        [step(20, 30, seen={b"A": 0, b"b": 3})],
        [step(100, 110, seen={b"A": 0})],
        [step(0, 5, seen={b"A": -5})],
        [step(20, 30, seen={b"A": 7})],
    ],
)
def test_reads_that_no_order_explains(reads) -> None:
    with pytest.raises(RuleBroken, match="linearizability"):
        check_bookings([transfer(), *reads], *BOOKED)
