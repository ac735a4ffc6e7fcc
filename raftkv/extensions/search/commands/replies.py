"""The reply shapes that FT.SEARCH, FT.AGGREGATE and FT.INFO share. RESP2 clients get each dict as a flat list."""

from typing import Final

_INTEGER_MAX: Final = 2**63


def number_text(number: float) -> bytes:
    """Integers keep all their digits, because many are timestamps."""
    if abs(number) < _INTEGER_MAX and number == int(number):
        return b"%d" % number
    return b"%.12g" % number


def results_reply(total: int, results: list[object], resp3: bool) -> object:
    if not resp3:
        return [total, *results]
    return {b"attributes": [], b"format": b"STRING", b"results": results, b"total_results": total, b"warning": []}
