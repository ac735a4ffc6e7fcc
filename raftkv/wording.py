"""Numbers in messages."""

from collections.abc import Iterable
from itertools import groupby


def counted(count: int, noun: str, plural: str = "", *, grouped: bool = False) -> str:
    """Return "1 key" or "2 keys". `plural` is for nouns that do not just get an s. grouped: as in "2,000 keys"."""
    return f"{count:{',' if grouped else ''}} {noun if count == 1 else plural or noun + 's'}"


def as_ranges(numbers: Iterable[int]) -> str:
    """Such as "0, 2-15"."""
    runs = [[number for _, number in run] for _, run in groupby(enumerate(numbers), lambda each: each[1] - each[0])]
    return ", ".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)


def as_duration(ms: int) -> str:
    """Such as "40s", "1m12s" or "1h02m"."""
    minutes, seconds = divmod(ms // 1000, 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}h{minutes:02}m" if hours else f"{minutes}m{seconds:02}s" if minutes else f"{seconds}s"


def as_size(size_bytes: int) -> str:
    """Such as "512 B" or "1.5 MiB"."""
    for unit, shift in (("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)):
        if size_bytes >> shift:
            return f"{size_bytes / (1 << shift):.1f} {unit}"
    return f"{size_bytes} B"


def placed(database: int, prefix: str) -> str:
    """Name a database, or a prefix in it."""
    return f"prefix {prefix!r} of database {database}" if prefix else f"database {database}"
