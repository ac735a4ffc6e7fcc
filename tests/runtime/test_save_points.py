import pytest

from raftkv.runtime.saves.save_points import SavePoints

DEFAULT = "3600 1 300 100 60 10000"


@pytest.mark.parametrize(
    ("points", "changes", "age_s", "is_due"),
    [
        (DEFAULT, 0, 10**6, False),
        (DEFAULT, 99, 3599, False),
        (DEFAULT, 1, 3600, True),
        (DEFAULT, 100, 300, True),
        (DEFAULT, 10**6, 59, False),
        ("5 0", 0, 5, True),
        ("", 10**6, 10**6, False),
    ],
)
def test_the_points_are_those_of_redis(points, changes, age_s, is_due):
    schedule = SavePoints(0)
    schedule.on_saved(7000)
    assert schedule.is_due(points, changes, 7000 + age_s * 1000) == is_due


def test_the_first_dump_needs_points_but_no_change():
    schedule = SavePoints(1000)
    assert not schedule.is_due(DEFAULT, 0, 60_999)
    assert schedule.is_due(DEFAULT, 0, 61_000)
    assert not schedule.is_due("", 0, 61_000)


@pytest.mark.parametrize(("took_ms", "pause_ms"), [(0, 5000), (8000, 400_000), (600_000, 3_600_000)])
def test_a_pause_follows_each_automatic_save(took_ms, pause_ms):
    schedule = SavePoints(0)
    schedule.pause(took_ms, 10_000)
    assert [schedule.is_due("1 1", 1, 10_000 + pause_ms + ms) for ms in (-1, 0)] == [False, True]


def test_a_dump_is_due_a_minute_after_it_was_set_aside():
    schedule = SavePoints(0)
    schedule.on_saved(100_000)
    schedule.pause(30_000, 100_000)
    schedule.on_set_aside(200_000)
    schedule.on_set_aside(230_000)
    assert [schedule.is_due(DEFAULT, 0, now_ms) for now_ms in (259_999, 260_000)] == [False, True]
    assert not schedule.is_due("", 0, 260_000)
