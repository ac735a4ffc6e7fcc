"""Moments as people write them."""

import time
from datetime import datetime

import pytest
import typer

from raftkv.cli.moments import moment_of, shown_date
from raftkv.replay.replay import Moment

NOW = datetime.fromisoformat("2030-03-31T12:00+02:00")  # summer time began this night


@pytest.fixture(autouse=True)
def central_europe(monkeypatch):
    monkeypatch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("9:05", "2030-03-31T09:05+02:00"),
        ("14:05", "2030-03-30T14:05+01:00"),
        ("today 14:05", "2030-03-31T14:05+02:00"),
        (" Yesterday  09:05:30.25", "2030-03-30T09:05:30.250+01:00"),
        ("09:05 UTC", "2030-03-31T09:05Z"),
        ("2030-01-31 14:05", "2030-01-31T14:05+01:00"),
        ("2030-01-31t14:05z", "2030-01-31T14:05Z"),
        ("2030-01-31 14:05 -05:00", "2030-01-31T19:05Z"),
        ("10 min ago", "2030-03-31T11:50+02:00"),
        ("@1900000000.123", "2030-03-17T17:46:40.123Z"),
    ],
)
def test_dates(text, meant):
    moment = moment_of(text, NOW)
    assert moment == Moment(date_ms=round(datetime.fromisoformat(meant).timestamp() * 1000))
    assert moment_of(shown_date(moment.date_ms)) == moment


def test_a_number_is_an_entry():
    assert moment_of("1405") == Moment(index=1405)


@pytest.mark.parametrize("text", ["", "25:00", "noon", "@nan", "@1e99", "999999999d ago", "9" * 30, "2:05 pm"])
def test_nonsense_is_refused_with_examples(text):
    with pytest.raises(typer.BadParameter, match="10m ago"):
        moment_of(text, NOW)
