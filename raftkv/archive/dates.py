"""Moments as people type, paste and read them. Times without a zone are local times of this machine.

A text has a day, a time of day and a zone, and each of them may have several meanings. We collect every date that the
text can mean. If there is more than one, the text is refused, and the message shows them.

We do not use `datetime.fromisoformat`: it reads 14.05 as 14:00:00.050, and versions of Python differ in such cases.
"""

import contextlib
import functools
import re
import zoneinfo
from collections.abc import Iterable, Mapping
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from typing import Final

from raftkv.errors import InvalidRequest
lazy from raftkv.archive.replay import Moment  # Windows cannot import it, and `raftkv status` uses this file

FORMS: Final = "14:05, 'yesterday 14:05:30', '2030-01-31 14:05Z', '10m ago', @UNIXTIME, or the number of an entry"
_UNIX_DIGITS_MAX: Final = 11
"""A longer Unix time lies after the year 5000. Probably it counts milliseconds."""

_MONTHS: Final = "january february march april may june july august september october november december"
_WEEKDAYS: Final = "monday tuesday wednesday thursday friday saturday sunday"
_COUNTS: Final = "one two three four five six seven eight nine ten eleven twelve"
_AMOUNTS: Final = {"a": 1, "an": 1, "half an": 0.5} | {word: count for count, word in enumerate(_COUNTS.split(), 1)}
_UNITS_S: Final = {
    "ms|milliseconds?": 0.001,
    "s|secs?|seconds?": 1,
    "m|mins?|minutes?": 60,
    "h|hrs?|hours?": 3600,
    "d|days?": 86_400,
    "w|weeks?": 7 * 86_400,
}

# All patterns are for the result of `_words`.
_AMOUNT: Final = rf"\d+(?:\.\d)? ?|(?:{'|'.join(_AMOUNTS)}) "
_DURATION: Final = rf"({_AMOUNT})({'|'.join(_UNITS_S)})(?![a-z])"
_ISO_DAY: Final = r"\d{4}-\d\d-\d\d|\d{8}|\d{4}-w\d\d(?:-\d)?|\d{4}w\d\d\d?"
_MONTH: Final = rf"(?P<month>{'|'.join(f'{name[:3]}(?:{name[3:]})?' for name in _MONTHS.split())}|sept)\.?"
_WEEKDAY: Final = rf"(?:(?P<weekday>{'|'.join(f'{name[:3]}(?:{name[3:]})?' for name in _WEEKDAYS.split())}),? )?"
_DAY: Final = r"(?P<day>\d\d?)(?:st|nd|rd|th|\.)?"
_CLOCK: Final = r"(?P<clock>\d\d?(?::\d\d){1,2}|\d\d?(?=\.\d| ?[ap]\.?m\b))"
_ISO_CLOCK: Final = r"(?P<clock>\d\d?(?::\d\d){1,2}|(?:\d\d){1,3}|\d(?=[.,]\d| ?[ap]\.?m\b))"
_AFTER_CLOCK: Final = r"(?:(?:[.,]|(?<=:\d\d:\d\d):)(?P<fraction>\d+))?(?: ?(?P<half>[ap])\.?m\b\.?)?"
_TIME: Final = _CLOCK + _AFTER_CLOCK
_AT: Final = r"(?:,? (?:at )?|:)"
_OFFSET: Final = r"[+-](?:\d\d?(?::[0-5]\d){0,2}|\d\d(?:[0-5]\d){1,2})"
_ZONE: Final = (  # What follows an offset only explains it: "+0100 CET", "GMT+0100 (Central European Standard Time)"
    rf"(?: ?(?:utc|gmt)?(?P<offset>{_OFFSET})(?: [a-z]{{3,5}})?(?: ?[(\[].*[)\]])?"
    r"| ?\(?(?P<zone>[a-z]{1,5}|[a-z]+/[\w/+-]+)\)?)?"
)
_DATES: Final = (
    rf"(?:(?P<relative>today|yesterday),? (?:at )?)?{_TIME}{_ZONE}",
    rf"{_TIME}{_ZONE} (?P<relative>today|yesterday)",
    rf"{_WEEKDAY}(?P<iso>{_ISO_DAY})(?:(?:{_AT}|\D){_ISO_CLOCK}{_AFTER_CLOCK})?{_ZONE}",
    rf"{_WEEKDAY}(?P<year>\d{{4}})[/.-](?P<month>\d\d?)[/.-](?P<day>\d\d?)(?:{_AT}{_TIME})?{_ZONE}",
    # `date -R`, web servers, and Redis, whose lines begin with a process and its role
    rf"(?:\d+:[mscx] )?{_WEEKDAY}{_DAY}[ /-]{_MONTH},?[ /-](?P<year>\d{{4}})(?:{_AT}{_TIME})?{_ZONE}",
    rf"{_WEEKDAY}{_MONTH} {_DAY},? (?P<year>\d{{4}})(?:{_AT}{_TIME})?{_ZONE}",  # JavaScript
    rf"{_WEEKDAY}{_MONTH} {_DAY}{_AT}{_TIME}{_ZONE}(?: (?P<year>\d{{4}}))?",  # `date`, syslog
    rf"{_WEEKDAY}{_DAY} {_MONTH}{_AT}{_TIME}{_ZONE}(?: (?P<year>\d{{4}}))?",  # `date` in Britain
    rf"{_WEEKDAY}{_MONTH} {_DAY} {_TIME} (?P<year>\d{{4}}){_ZONE}",  # git
)
_TWO_MEANINGS: Final = (
    # the day or the month first
    (rf"{_WEEKDAY}(\d\d?)[/.-](\d\d?)[/.-](\d{{4}})(.*)", r"\1 \4/\3/\2\5", r"\1 \4/\2/\3\5"),
    # 2030-01-31+01:00: a time of day, or an offset
    (rf"({_ISO_DAY})(?: |(?=\+|-(?:0\d|1[0-2]):\d\d$))([+-])(\d\d(?::?\d\d)?)", r"\1 \3", r"\1 00:00\2\3"),
    # 2030-01-31 14-05: minutes, or an offset
    (rf"({_ISO_DAY})\D(\d\d)-(\d\d)", r"\1 \2:\3", r"\1 \2:00-\3"),
)
"""A pattern, and how to write each of its meanings. A meaning that is no date does not count."""

_AGO: Final = rf"(?:{_DURATION},?(?: and)? ?)+ ago"
_ENTRY: Final = r"(?:g([1-9]\d{0,3}):)?(\d{1,18})"
_UNIX: Final = r"@(.+)|(\d{10}\.\d+)"
_STREAM_ID: Final = r"(\d{13})-\d+"

_Parts = Mapping[str, str]
"""The groups that a pattern of `_DATES` has found."""


class BadMoment(InvalidRequest):
    """A text is no moment, or has several meanings."""


def is_moment(text: str) -> bool:
    """Whether a text is meant as a moment, and not as a command. `moment_of` may still refuse it."""
    if re.match(r"\s*([0-9@]|(today|yesterday)\s)", text, re.IGNORECASE):
        return True
    forms = (_ENTRY, _UNIX, _STREAM_ID, rf"(?:{_AMOUNT}).* ago", *_DATES, *(row[0] for row in _TWO_MEANINGS))
    return any(_match(form, _words(text)) for form in forms)


def moment_of(text: str, now: datetime | None = None) -> Moment:
    """A time of day alone means its last occurrence. Raises BadMoment."""
    words = _words(text)
    if found := _match(_ENTRY, words):
        return Moment(index=int(found[2]), group=int(found[1] or 0))
    now = (now or datetime.now(UTC)).astimezone(UTC)
    spellings = [words]
    for pattern, *meanings in _TWO_MEANINGS:
        if found := _match(pattern, words):
            spellings = [found.expand(meaning).strip() for meaning in meanings]
    dates: list[datetime] = []
    for spelling in spellings:
        with contextlib.suppress(ValueError, OverflowError, OSError):
            dates += _dates(spelling, now)
    if not dates:
        raise BadMoment(f"{text!r} is no moment. Write {FORMS}")
    if len(set(dates)) > 1:
        raise _refusal(f"{text!r} has more than one meaning", dates)
    return Moment(date_ms=round(dates[0].timestamp() * 1000))


def entry_name(group: int, index: int) -> str:
    """An entry as `moment_of` reads it. `group` is 0 if the cluster has only one."""
    return f"g{group}:{index}" if group else str(index)


def shown_date(date_ms: int) -> str:
    """A date that `moment_of` reads back exactly."""
    return _local(date_ms).isoformat(" ", "milliseconds")


def described(date_ms: int, now: datetime | None = None) -> str:
    """`shown_date`, the name of the zone, and how long ago it was. `moment_of` reads this back, too."""
    local = _local(date_ms)
    ago_s = ((now or datetime.now(UTC)) - local).total_seconds()
    units = (("d", 86_400), ("h", 3600), ("min", 60))
    unit, size_s = next((each for each in units if abs(ago_s) >= 2 * each[1]), ("s", 1))
    distance = f"{int(abs(ago_s) // size_s)} {unit}"
    return f"{shown_date(date_ms)} ({local.tzname()}, {f'in {distance}' if ago_s <= -1 else f'{distance} ago'})"


def _local(date_ms: int) -> datetime:
    return (datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=date_ms)).astimezone()


def _words(text: str) -> str:
    """The text in lower case, with plain spaces and signs, and without quotes or brackets around it."""
    words = " ".join(text.lower().replace("\N{MINUS SIGN}", "-").split())
    while found := re.fullmatch(r"""["'`\u2018-\u201e«(\[<](.*)["'`\u2018-\u201e»)\]>],?""", words):
        words = found[1].strip()
    return words


def _match(pattern: str, words: str) -> re.Match[str] | None:
    return re.fullmatch(pattern, words, re.ASCII)


def _refusal(reason: str, dates: Iterable[datetime]) -> BadMoment:
    texts = (each.isoformat(" ", "milliseconds" if each.microsecond else "seconds") for each in dict.fromkeys(dates))
    return BadMoment(f"{reason}. Write {' or '.join(map(repr, texts))}")


def _dates(words: str, now: datetime) -> list[datetime]:
    """All that the words can mean. Raises ValueError and OverflowError."""
    if _match(_AGO, words):
        return [now - sum((_duration(*each) for each in re.findall(_DURATION, words)), timedelta())]
    if found := _match(_STREAM_ID, words):
        return [_local(int(found[1]))]
    if found := _match(_UNIX, words):
        return [_unix_date(float(found[1] or found[2]))]
    for pattern in _DATES:
        if found := _match(pattern, words):
            parts = {name: part for name, part in found.groupdict().items() if part}
            return [each for clock in _clocks(parts) for each in _in_named_zone(parts, clock, now)]
    return []


def _duration(amount: str, unit: str) -> timedelta:
    size_s = next(size_s for names, size_s in _UNITS_S.items() if _match(names, unit))
    return timedelta(seconds=(_AMOUNTS.get(amount.strip()) or float(amount)) * size_s)


def _unix_date(seconds: float) -> datetime:
    digits = len(str(int(seconds)))
    if digits <= _UNIX_DIGITS_MAX:
        return datetime.fromtimestamp(seconds, UTC)
    for unit, per_second in (("milliseconds", 10**3), ("microseconds", 10**6), ("nanoseconds", 10**9)):
        if (meant := seconds / per_second) < 10**_UNIX_DIGITS_MAX:
            raise BadMoment(
                f"after @ come seconds, and @{seconds:.0f} lies after the year 5000. If these are {unit}, write"
                f" '@{meant:.3f}' or {shown_date(round(meant * 1000))!r}"
            )
    raise ValueError(seconds)


def _clocks(parts: _Parts) -> list[timedelta]:
    """What the time of day can mean, as the clock's distance from 00:00."""
    fields = [int(field) for field in re.findall(r"\d\d?", parts.get("clock", "00"))]
    hour, minute, second = [*fields, 0, 0][:3]
    if "half" in parts:
        if not 1 <= hour <= 12:
            raise ValueError(hour)
        hour = hour % 12 + 12 * (parts["half"] == "p")
    digits = parts.get("fraction", "0")
    if (hour, minute, second, int(digits)) != (24, 0, 0, 0):
        time(hour, minute, second)  # checks the ranges
    whole, fraction = timedelta(hours=hour, minutes=minute, seconds=second), float(f"0.{digits[:6]}")
    if len(fields) == 3:
        return [whole + timedelta(seconds=fraction)]
    # For people, 14.05 is 14:05. For ISO 8601, it is 14 hours and five hundredths of an hour.
    unit = timedelta(hours=1) if len(fields) == 1 else timedelta(minutes=1)
    usual = unit / 60 * int(digits) if len(digits) <= 2 and int(digits) < 60 else timedelta(seconds=fraction)
    return [whole + usual] if "half" in parts and len(digits) == 2 else [whole + usual, whole + unit * fraction]


def _in_named_zone(parts: _Parts, clock: timedelta, now: datetime) -> list[datetime]:
    name = parts.get("zone")
    if offset := parts.get("offset"):
        fields = zip((3600, 60, 1), re.findall(r"\d\d?", offset), strict=False)
        east_s = int(offset[0] + "1") * sum(size_s * int(field) for size_s, field in fields)
        if east_s < -12 * 3600:  # no zone, but a range such as 14:05-14:10
            raise ValueError(offset)
        return _in_zone(parts, clock, timezone(timedelta(seconds=east_s)), now)
    if name is None or name in ("z", "ut", "utc", "gmt"):
        return _in_zone(parts, clock, UTC if name else None, now)
    if "/" in name:
        return _in_zone(parts, clock, _zones()[name], now) if name in _zones() else []
    # An abbreviation. If the zone of this machine has it, no other zone counts.
    year = _days(parts, now.date())[0].year
    dates: list[datetime] = []
    for zone, fixed in _zones_with(name, year, [None]) or _zones_with(name, year, _zones().values()):
        on_clocks = _in_zone(parts, clock, zone, now)
        fitting = [each for each in on_clocks if str(each.tzname()).lower() == name]
        # People also say CET in summer, when their clocks show CEST.
        dates += fitting or _in_zone(parts, clock, fixed, now) + on_clocks
    return dates


@functools.cache
def _zones() -> dict[str, tzinfo]:
    return {name.lower(): zoneinfo.ZoneInfo(name) for name in sorted(zoneinfo.available_timezones()) if "/" in name}


def _zones_with(abbreviation: str, year: int, zones: Iterable[tzinfo | None]) -> list[tuple[tzinfo | None, tzinfo]]:
    """The zones that have this abbreviation in winter or in summer, each with the offset that it stands for there."""
    samples = ((zone, datetime(year, month, 15, tzinfo=UTC).astimezone(zone)) for zone in zones for month in (1, 7))
    return [(zone, _fixed_zone(each)) for zone, each in samples if str(each.tzname()).lower() == abbreviation]


def _fixed_zone(sample: datetime) -> tzinfo:
    return timezone(sample.utcoffset() or timedelta(), str(sample.tzname()))


def _in_zone(parts: _Parts, clock: timedelta, zone: tzinfo | None, now: datetime) -> list[datetime]:
    """The dates at which the clocks of a zone show this day and time. None is the zone of this machine."""
    days = _days(parts, now.astimezone(zone).date())
    for day in days:
        wall = datetime.combine(day, time()) + clock
        folds = (datetime.fromtimestamp(wall.replace(tzinfo=zone, fold=fold).timestamp(), UTC) for fold in (0, 1))
        # With fixed offsets, because Python takes both 02:30 of one zone for equal.
        both = [each.astimezone(_fixed_zone(each.astimezone(zone))) for each in folds]
        dates = [each for each in both if each <= now or day == days[-1]]
        if dates:
            break
    if dates[0].replace(tzinfo=None) != wall:
        raise _refusal(f"there is no {wall}, because the clocks skip this time", sorted(both))
    if weekday := parts.get("weekday"):
        days_off = (_position(weekday, _WEEKDAYS) - day.weekday() + 3) % 7 - 3
        if days_off:
            other = (wall + timedelta(days_off)).replace(tzinfo=zone).astimezone(zone)
            raise _refusal(f"{day} is a {_WEEKDAYS.split()[day.weekday()].title()}", [*dates, other])
    return dates


def _days(parts: _Parts, today: date) -> list[date]:
    """The day, and the one to take instead if the time is still to come."""
    if "iso" in parts:
        return [date.fromisoformat(parts["iso"].upper())]
    if "month" not in parts:
        yesterday = today - timedelta(1)
        return {"today": [today], "yesterday": [yesterday], "": [today, yesterday]}[parts.get("relative", "")]
    month = int(parts["month"]) if parts["month"].isdecimal() else 1 + _position(parts["month"], _MONTHS)
    day = int(parts["day"])
    # Without a year, it is the last such day. A log from further east may have tomorrow's date.
    latest = today + timedelta(1)
    return [date(int(parts.get("year", latest.year - ((month, day) > (latest.month, latest.day)))), month, day)]


def _position(word: str, names: str) -> int:
    return [name[:3] for name in names.split()].index(word[:3])
