"""Moments as people write and read them. Times without a zone are local times of this machine."""

from __future__ import annotations

import re
from datetime import UTC, datetime, time, timedelta
from typing import Final

import typer

from raftkv.replay.replay import Moment
from raftkv.settings import DURATION_PATTERN, milliseconds

FORMS: Final = "14:05, 'yesterday 14:05:30', '2030-01-31 14:05Z', '10m ago', @UNIXTIME, or the number of an entry"
_TIME: Final = re.compile(r"(today |yesterday )?([0-9]{1,2})(:[0-9].*)")


def is_moment(text: str) -> bool:
    """Whether a text is meant as a moment, and not as a command."""
    return re.match(r"\s*([0-9@]|today |yesterday )", text, re.IGNORECASE) is not None


def moment_of(text: str, now: datetime | None = None) -> Moment:
    """A time of day alone means its last occurrence. Raises BadParameter."""
    words = " ".join(text.lower().split())
    if words.isascii() and words.isdecimal() and len(words) < 19:
        return Moment(index=int(words))
    try:
        return Moment(date_ms=round(_date(words, now or datetime.now(UTC)).timestamp() * 1000))
    except (ValueError, OverflowError, OSError):
        raise typer.BadParameter(f"{text!r} is no moment. Write {FORMS}") from None


def _date(words: str, now: datetime) -> datetime:
    if words.endswith(" ago") and re.match(DURATION_PATTERN, duration := words.removesuffix(" ago")):
        return now - timedelta(milliseconds=milliseconds(duration))
    if words.startswith("@"):
        return datetime.fromtimestamp(float(words[1:]), UTC)
    words = re.sub(r" ?utc$", "z", words)
    words = re.sub(r" (?=[+-][0-9:]+$)", "", words)
    if (found := _TIME.fullmatch(words)) is None:
        return datetime.fromisoformat(words.upper()).astimezone()
    of_day = time.fromisoformat(found[2].zfill(2) + found[3].upper())
    today = now.astimezone(of_day.tzinfo).date()
    dates = [datetime.combine(today - timedelta(days), of_day).astimezone() for days in (0, 1)]
    return dates[found[1] == "yesterday " or (found[1] is None and dates[0] > now)]


def shown_date(date_ms: int) -> str:
    """A date that `moment_of` reads back exactly."""
    date = datetime.fromtimestamp(date_ms // 1000, UTC) + timedelta(milliseconds=date_ms % 1000)
    return date.astimezone().isoformat(" ", "milliseconds")
