"""How a member finds the best date from its own clock and those of the others."""

import pytest

from raftkv.replica.clocks import NEAR_MS, SAMPLES, Clocks


def clocks(own_ms: int, *others_ms: int) -> Clocks:
    known = Clocks(1)
    known.on_date(1, own_ms)
    for member, ahead_ms in enumerate(others_ms, start=2):
        known.on_date(member, ahead_ms)
    return known


@pytest.mark.parametrize(
    ("own_ms", "others_ms", "best_ms"),
    [
        (100, [], 100),
        (100, [9000], 100),  # with two clocks, nobody can tell which one is wrong
        (9000, [100, 101], 101),
        (-9000, [100, 101], 100),
        (100, [9000, 100], 100),
        (100, [100 - NEAR_MS, 99 - NEAR_MS], 100),  # so small a difference may come from slow messages
        (9000, [100, 101, 102], 101),
        (100, [9000, 9000, 100, 100], 100),
    ],
)
def test_the_best_date(own_ms: int, others_ms: list[int], best_ms: int) -> None:
    assert clocks(own_ms, *others_ms).best_ahead_ms == best_ms


def test_offsets_are_relative_to_the_median() -> None:
    assert clocks(9000, 100, 99).offsets_ms == {1: 8900, 2: 0, 3: -1}
    assert clocks(9000, 100).offsets_ms == {1: 8900, 2: 0}


def test_a_slow_message_does_not_change_the_offset() -> None:
    known = clocks(0, 0)
    known.on_date(2, -3000)
    assert known.offsets_ms[2] == 0
    for _ in range(SAMPLES):
        known.on_date(2, -3000)
    assert known.offsets_ms == {1: 3000, 2: 0}, (
        "many messages in a row say the same: somebody has set back the clock of member 2"
    )


def test_a_member_that_was_removed_is_forgotten() -> None:
    known = clocks(9000, 100, 99)
    known.forget(3)
    assert (known.known, known.best_ahead_ms) == (2, 9000)
