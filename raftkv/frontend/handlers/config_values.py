"""How CONFIG SET reads a client's text: Redis's units, ranges and errors."""

import math
import re
from collections.abc import Callable, Mapping
from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.redis.change_stream import fault_of
from raftkv.redis.notifications import normal_form

INTEGER_MAX: Final = 2**63 - 1
_DIGITS_MAX: Final = 20
_SECONDS_MAX: Final = 2**31 - 1


class BadValue(Exception):
    """A value that CONFIG SET refuses. The text says why."""


def whole_number(text: str, least: int, most: int = INTEGER_MAX) -> int:
    number = parse_integer(text.encode("utf-8", "surrogateescape"))
    if number is None:
        raise BadValue("argument couldn't be parsed into an integer")
    return _in_range(number, least, most)


_UNITS: Final[Mapping[str, int]] = {
    "": 1,
    "b": 1,
    "k": 1000,
    "kb": 1 << 10,
    "m": 1000**2,
    "mb": 1 << 20,
    "g": 1000**3,
    "gb": 1 << 30,
}


def memory_size(text: str, least: int) -> int:
    """Parse a number of bytes with Redis's units: 5mb, 1k."""
    digits = text.rstrip("bBkKmMgG")
    unit = _UNITS.get(text[len(digits) :].lower())
    # int() raises an exception for thousands of digits.
    if unit is None or len(digits) > _DIGITS_MAX or (digits and not (digits.isascii() and digits.isdigit())):
        raise BadValue("argument must be a memory value")
    return _in_range(int(digits or 0) * unit, least, INTEGER_MAX)


def share_or_size(text: str) -> str:
    """Parse a percentage, or a number of bytes."""
    return f"{whole_number(text[:-1], 0, 100)}%" if text.endswith("%") else str(memory_size(text, 0))


_CLASSES: Final = frozenset({"normal", "slave", "replica", "pubsub"})


def buffer_limits(text: str) -> dict[str, str]:
    """Parse `client-output-buffer-limit`: a class of clients with two sizes and some seconds, then the next class."""
    args = text.lower().split(" ")
    if len(args) % 4:
        raise BadValue("Wrong number of arguments in buffer limit configuration.")
    limits = {}
    for name, hard, soft, seconds in zip(*[iter(args)] * 4, strict=True):
        if name not in _CLASSES:
            raise BadValue("Invalid client class specified in buffer limit configuration.")
        try:
            limit = f"{memory_size(hard, 0)} {memory_size(soft, 0)} {whole_number(seconds, 0, _SECONDS_MAX)}"
        except BadValue:
            reason = "Error in hard, soft or soft_seconds setting in buffer limit configuration."
            raise BadValue(reason) from None
        limits["slave" if name == "replica" else name] = limit
    return limits


def save_points(text: str) -> str:
    """Parse `save`: pairs of seconds and changes."""
    args = text.split(" ") if text else []
    numbers = [int(arg) for arg in args if re.fullmatch(r"\+?[0-9]{1,18}", arg)]
    if len(numbers) < len(args) or len(numbers) % 2 or 0 in numbers[::2]:
        raise BadValue("Invalid save parameters")
    return " ".join(map(str, numbers))


PERCENTILES_MAX: Final = 32
"""INFO computes each percentile for each command."""


def percentiles(text: str) -> str:
    """Parse `latency-tracking-info-percentiles`."""
    args = text.split(" ") if text else []
    if len(args) > PERCENTILES_MAX:
        raise BadValue(f"at most {PERCENTILES_MAX} percentiles are possible")
    try:
        numbers = [float(arg) for arg in args]
    except ValueError:
        numbers = [math.nan]
    if any(map(math.isnan, numbers)):
        raise BadValue("Invalid latency-tracking-info-percentiles parameters")
    if not all(0 <= number <= 100 for number in numbers):
        raise BadValue("latency-tracking-info-percentiles parameters should sit between [0.0,100.0]")
    return " ".join(f"{number:f}".rstrip("0").rstrip(".") for number in numbers)


def _in_range(number: int, least: int, most: int) -> int:
    if not least <= number <= most:
        raise BadValue(f"argument must be between {least} and {most} inclusive")
    return number


def one_of(args: Mapping[str, str]) -> Callable[[str], str]:
    def read(text: str) -> str:
        if text.lower() not in args:
            raise BadValue(f"argument(s) must be one of the following: {', '.join(args)}")
        return args[text.lower()]

    return read


def one_line(text: str) -> str:
    """Check a text that INFO shows."""
    if not text.isprintable():
        raise BadValue("argument must be one line of visible characters")
    return text


_LIKE_A_LIST: Final = re.compile(r"\*[,;]|(?<!\\)[,;](\s|$)")


def stream_and_patterns(text: str) -> str:
    """Check `notify-stream`."""
    if fault := fault_of(text.encode("utf-8", "surrogateescape")):
        raise BadValue(fault)
    if _LIKE_A_LIST.search(text):
        raise BadValue("spaces separate the patterns. Write \\, or \\; for such a sign in the name of a key")
    return text


def event_classes(text: str) -> str:
    """Parse the letters for notifications about keys."""
    found = normal_form(text)
    if found is None:
        raise BadValue("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.")
    return found


def yes_or_no(text: str) -> str:
    if text.lower() not in ("yes", "no"):
        raise BadValue("argument must be 'yes' or 'no'")
    return text.lower()
