"""Moments as people type and paste them."""

import random
import re
import time
from datetime import datetime

import pytest

from raftkv.archive import dates
from raftkv.archive.dates import is_moment, moment_of, shown_date
from raftkv.archive.replay import Moment

NOW = datetime.fromisoformat("2030-03-31T12:00+02:00")  # summer time began this night


@pytest.fixture(autouse=True)
def set_zone(monkeypatch):
    def set_zone(name):
        monkeypatch.setenv("TZ", name)
        time.tzset()

    set_zone("CET-1CEST,M3.5.0,M10.5.0/3")
    yield set_zone
    monkeypatch.undo()
    time.tzset()


def at(iso):
    return Moment(date_ms=round(datetime.fromisoformat(iso).timestamp() * 1000))


def offered(text, now=NOW):
    """The moments that a refusal tells the user to write."""
    assert is_moment(text)
    with pytest.raises(dates.BadMoment) as caught:
        moment_of(text, now)
    return {moment_of(each, now) for each in re.findall("'(.*?)'", re.split("[Ww]rite ", str(caught.value))[1])}


MEANINGS = {
    "2030-03-31T09:05+02:00": ["9:05", "9:05 am", "9.05am", "09:05 CEST", "7:05 UTC", "07:05z", "7:05 (GMT)"],
    "2030-03-30T14:05+01:00": [
        *("14:05", "2:05 PM", "2:05\u202fp.m.", "14:05 CET", "13:05 GMT", "14:05 Europe/Berlin", "14:05 UTC+1"),
        *("yesterday at 2:05pm", "14:05 yesterday", "18:35 +05:30", "08:05\u221205:00", "Mar 30 14:05:00"),
    ],
    "2030-03-30T14:00+01:00": ["2pm", "2030-03-30 2 PM", "2030-03-30T14", "2030-03-30T08-05:00"],
    "2030-03-31T00:00+01:00": ["12am", "2030-03-31", "2030-03-30 24:00", "31 March 2030", "2030-W13-7"],
    "2030-03-31T14:05+02:00": ["today 14:05", "Mar 31 14:05"],
    "2030-03-30T09:05:30.250+01:00": [" Yesterday  09:05:30.25", "2030-03-30 9:05:30,250", "2030-03-30 09:05:30:250"],
    "2030-03-31T11:50+02:00": ["10m ago", "10 min ago", "10 minutes ago", "ten minutes ago", "'600\u00a0s ago'"],
    "2030-03-31T10:30+02:00": ["1h30m ago", "1 hour and 30 minutes ago", "1.5 hours ago"],
    "2030-03-31T11:00+02:00": ["an hour ago", "3600000ms ago"],
    "2030-03-30T11:00+01:00": ["1d ago", "a day ago"],
    "2030-03-17T17:46:40.123Z": [
        *("@1900000000.123", "1900000000.123000", "1900000000123-3", "2030-03-17T17:46:40.123000Z"),
        *("17 Mar 2030 18:46:40.123", "4711:M 17 Mar 2030 18:46:40.123", "[Sun Mar 17 18:46:40.123000 2030]"),
        "2030-03-17T18:46:40,123000000+01:00",
    ],
    "2029-12-26T14:05+01:00": [
        *("2029-12-26 14:05", "2029-12-26t13:05z", "2029-12-26 08:05 -05:00", "20291226T1405", "20291226-140500"),
        *("2029-12-26_14:05", "2029-12-26-14:05", "2029-12-26T14:05:00+01:00", "2029-12-26 13:05:00 UTC"),
        *("Wed Dec 26 14:05:00 CET 2029", "Wed Dec 26 13:05:00 UTC 2029", "Wed Dec 26 10:05:00 -03 2029"),
        *("Wed Dec 26 02:05:00 PM CET 2029", "Wed 26 Dec 2029 02:05:00 PM CET", "Wed 26 Dec 14:05:00 CET 2029"),
        *("Wed, 26 Dec 2029 14:05:00 +0100", "Wed, 26 Dec 2029 13:05:00 GMT", "Wed Dec 26 14:05:00 2029 +0100"),
        *("[26/Dec/2029:14:05:00 +0100]", "2029/12/26 14:05:00", "Dec 26 14:05:00", "Wed 2029-12-26 14:05:00 CET"),
        *("Wed Dec 26 2029 14:05:00 GMT+0100 (Central European Standard Time)", "12/26/2029, 2:05:00\u202fPM"),
        *("26.12.2029 14:05", "December 26th, 2029 at 2:05 PM", "2029-12-26 14:05:00 +0100 CET"),
        *("\u201c2029-12-26\u00a014:05\u201d", "2029-12-26 8:05 EST", "2029-12-26 8:05 america/new_york"),
        "2029-12-26T14:05+01:00[Europe/Berlin]",
    ],
    "2029-10-28T02:30+02:00": ["2029-10-28 02:30 CEST"],
    "2029-10-28T02:30+01:00": ["2029-10-28 02:30 CET"],
}


@pytest.mark.parametrize(("text", "meant"), [(text, meant) for meant, texts in MEANINGS.items() for text in texts])
def test_dates(text, meant):
    assert moment_of(text, NOW) == at(meant)
    assert is_moment(text)


@pytest.mark.parametrize("text", ["1405", "20300131", "1900000000", '"1405"'])
def test_a_number_is_an_entry(text):
    assert moment_of(text) == Moment(index=int(text.strip('"')))
    assert is_moment(text)


@pytest.mark.parametrize(
    ("text", "meanings"),
    [
        ("2029-10-28 02:30", "2029-10-28T02:30+02:00 2029-10-28T02:30+01:00"),
        ("2029-11-04 1:30 America/New_York", "2029-11-04T01:30-04:00 2029-11-04T01:30-05:00"),
        ("2030-03-31 02:30", "2030-03-31T01:30+01:00 2030-03-31T03:30+02:00"),
        ("02:30", "2030-03-31T01:30+01:00 2030-03-31T03:30+02:00"),
        ("14.05", "2030-03-30T14:05+01:00 2030-03-30T14:03+01:00"),
        ("2030-01-31 14.05", "2030-01-31T14:05+01:00 2030-01-31T14:03+01:00"),
        ("2030-01-31T14,5Z", "2030-01-31T14:05Z 2030-01-31T14:30Z"),
        ("9:05.30", "2030-03-31T09:05:30+02:00 2030-03-31T09:05:18+02:00"),
        ("20300131T1405.500Z", "2030-01-31T14:05:00.500Z 2030-01-31T14:05:30Z"),
        ("2030-01-31 14-05", "2030-01-31T14:05+01:00 2030-01-31T14:00-05:00"),
        ("2030-01-31+02:00", "2030-01-31T02:00+01:00 2030-01-31T00:00+02:00"),
        ("2030-01-31 -0500", "2030-01-31T05:00+01:00 2030-01-31T00:00-05:00"),
        ("03/04/2029", "2029-04-03T00:00+02:00 2029-03-04T00:00+01:00"),
        ("2030-01-31 14:05 IST", "2030-01-31T14:05+05:30 2030-01-31T14:05+02:00 2030-01-31T14:05+01 2030-01-31T14:05Z"),
        ("2030-01-31 14:05 CST", "2030-01-31T14:05-06:00 2030-01-31T14:05-05:00 2030-01-31T14:05+08:00"),
        ("2029-07-01 14:05 CET", "2029-07-01T14:05+01:00 2029-07-01T14:05+02:00"),
        ("2029-07-01 14:05 EST", "2029-07-01T14:05-05:00 2029-07-01T14:05-04:00"),
        ("Tue Dec 26 14:05:00 CET 2029", "2029-12-26T14:05+01:00 2029-12-25T14:05+01:00"),
        ("@1900000000123", "2030-03-17T17:46:40.123Z"),
        ("@1900000000123000", "2030-03-17T17:46:40.123Z"),
    ],
)
def test_a_refusal_offers_each_meaning_in_a_form_that_works(text, meanings):
    assert offered(text) == set(map(at, meanings.split()))


def test_a_time_of_day_has_two_meanings_once_it_has_come_twice():
    first, second = "2029-10-28T02:30+02:00", "2029-10-28T02:30+01:00"
    assert moment_of("02:30", datetime.fromisoformat("2029-10-28T02:15+02:00")) == at("2029-10-27T02:30+02:00")
    assert moment_of("02:30", datetime.fromisoformat("2029-10-28T02:45+02:00")) == at(first)
    assert offered("02:30", datetime.fromisoformat("2029-10-28T02:45+01:00")) == {at(first), at(second)}


@pytest.mark.parametrize(
    ("zone", "name", "offset"),
    [("Asia/Kolkata", "IST", "+05:30"), ("America/Chicago", "CST", "-06:00"), ("UTC", "CET", "+01:00")],
)
def test_an_abbreviation_of_this_machine_or_of_one_offset_has_one_meaning(set_zone, zone, name, offset):
    set_zone(zone)
    assert moment_of(f"2030-01-31 14:05 {name}") == at(f"2030-01-31T14:05{offset}")


@pytest.mark.parametrize(
    "text",
    [
        *(
            "",
            "25:00",
            "noon",
            "@nan",
            "@inf",
            "@1e99",
            "999999999d ago",
            "9" * 30,
            "13pm",
            "2 months ago",
            "1.30h ago",
        ),
        *("14:05 XYZ", "14:05 Europe/Nowhere", "14:05 ../x", "14:05+01:75", "14:05-14:10", "14:05 (Berlin time)"),
        *("2030-02-30", "13/13/2030", "2030-01-31114:05", "2030-01-31 14053012", "0001-01-01", "\u0661\u0664:05"),
    ],
)
def test_nonsense_is_refused_with_examples(text):
    with pytest.raises(dates.BadMoment, match="10m ago"):
        moment_of(text, NOW)


@pytest.mark.parametrize(
    "text", ["", "FLUSHALL", "DEL a", "sat", "mar 3", "may 3 4", "now", "today", "SET t 14:05", "SET a 1h ago", "[1,2]"]
)
def test_a_command_is_no_moment(text):
    assert not is_moment(text)


@pytest.mark.parametrize(
    ("iso", "text"),
    [
        ("2030-03-30T12:00+01:00", "2030-03-30 12:00:00.000+01:00 (CET, 23 h ago)"),
        ("2030-03-31T12:03+02:00", "2030-03-31 12:03:00.000+02:00 (CEST, in 3 min)"),
        ("2030-03-31T11:58:30+02:00", "2030-03-31 11:58:30.000+02:00 (CEST, 90 s ago)"),
        ("2030-03-21T11:00+01:00", "2030-03-21 11:00:00.000+01:00 (CET, 10 d ago)"),
    ],
)
def test_a_description_has_the_zone_and_the_age(iso, text):
    assert dates.described(at(iso).date_ms, NOW) == text


@pytest.mark.parametrize(
    "zone", ["UTC", "Europe/Berlin", "America/St_Johns", "Asia/Kathmandu", "Australia/Lord_Howe", "Africa/Monrovia"]
)
def test_what_is_printed_is_read_back_exactly(set_zone, zone):
    set_zone(zone)
    rng = random.Random(zone)
    twice_ms = at("2029-10-28T01:00Z").date_ms
    for _ in range(200):
        date_ms = rng.choice([rng.randrange(2**37), rng.randrange(2**42), twice_ms + rng.randrange(-(2**22), 2**22)])
        for text in (shown_date(date_ms), dates.described(date_ms, NOW)):
            assert is_moment(text)
            assert moment_of(text, NOW) == Moment(date_ms=date_ms), text
