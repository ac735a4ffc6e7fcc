"""Match names against glob patterns exactly as Redis does, for KEYS and SCAN.

A pattern becomes a regular expression that cannot backtrack. Each part between two stars is searched lazily inside an
atomic group. This is correct because in a glob the leftmost match of a part is always as good as a later one. So the
cost is at most the length of the pattern times the length of the name. The simple way would be exponential in the
number of stars.

Some oddities of Redis are visible to clients, so they are the same here:

- A character class without a closing bracket ends with the pattern.
- A range may include the closing bracket: [a-] goes from a to ].
- Ranges compare bytes as signed numbers.
- Only an empty pattern matches an empty name. (Callers treat a single * as "no pattern".)
"""

import re
from collections.abc import Callable, Collection, Iterator
from functools import lru_cache, partial
from typing import Final

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error

PATTERN_BYTES_MAX: Final = 8 * 1024
"""The longest allowed pattern. Redis has no limit. Here a pattern of some megabytes would stop the member, because the
translation takes some microseconds per byte. Translations are also kept in memory."""

_STAR, _ANY, _CLASS, _ESCAPE = b"*?[\\"
"""The special characters as numbers: `in` finds a number in a name ten times as fast as a byte string."""

_TOO_LONG: Final = Error("ERR pattern is too long")

_PART_BYTES_MAX: Final = 32
"""The matcher tries a part between two stars at each byte of a name. With a longer part than this, the cost of a
malicious pattern and name can reach the product of their lengths. So `matching` checks it first."""

_LONG_NAME: Final = 1024
"""In longer names, the parts of a pattern without other special characters are searched one by one. For short names,
the regular expression is quicker."""

_TRIES_MAX: Final = 500_000_000
"""How many bytes one command may compare in the worst case: a few seconds of work."""


def matching(pattern: bytes, names: Collection[bytes]) -> list[bytes]:
    """Return the `names` that match. Raises Refused if the pattern and the names could take too much work."""
    beginning, size = pattern[:-1], len(pattern) - 1
    if 0 < size < PATTERN_BYTES_MAX and _STAR not in beginning and _is_literal(pattern):
        if pattern[-1] != _STAR:
            return [pattern] if pattern in names else []
        return [name for name in names if name[:size] == beginning]  # most patterns are like this
    fits = glob_matcher(pattern)
    if may_be_slow(pattern) and _longest_part(pattern) * sum(map(len, names)) > _TRIES_MAX:
        raise Refused(_TOO_LONG, is_limit=True)
    return list(filter(fits, names))


def may_be_slow(pattern: bytes) -> bool:
    """Whether the cost of comparing a name can reach the product of the lengths of pattern and name."""
    return len(pattern) > _PART_BYTES_MAX and _longest_part(pattern) > _PART_BYTES_MAX and not _is_literal(pattern)


def must_search(pattern: bytes) -> bool:
    """Whether a part with wildcards follows a star. It is then tried at each byte of a name, which takes up to 100
    microseconds for a name of 1 KiB."""
    return not _is_literal(pattern) and any(pattern.split(b"*")[1:])


def steady_matcher(pattern: bytes) -> Callable[[bytes], bool]:
    """Like `glob_matcher`, but a long name takes hardly longer than a short one, unless the pattern `must_search`."""
    parts = pattern.split(b"*")
    return partial(_has_parts, parts) if _is_literal(pattern) and any(parts[1:]) else glob_matcher(pattern)


def has_wildcard(pattern: bytes) -> bool:
    """Whether `pattern` may match more than one name."""
    return _STAR in pattern or _ANY in pattern or _CLASS in pattern


def _longest_part(pattern: bytes) -> int:
    """Return the length of the longest part between two stars."""
    return max(map(len, pattern.split(b"*")[1:-1]), default=0)


def _is_literal(pattern: bytes) -> bool:
    """Whether the pattern has no special characters except stars."""
    return _ANY not in pattern and _CLASS not in pattern and _ESCAPE not in pattern


@lru_cache(maxsize=256)
def glob_matcher(pattern: bytes) -> Callable[[bytes], bool]:
    """Return a function that tells whether a name matches the whole `pattern`. Raises Refused if the pattern is too
    long."""
    if len(pattern) > PATTERN_BYTES_MAX:
        raise Refused(_TOO_LONG, is_limit=True)
    if not pattern:
        return lambda key: not key
    if _longest_part(pattern) > _PART_BYTES_MAX and not may_be_slow(pattern):
        return partial(_has_parts, pattern.split(b"*"))
    fits = re.compile(_expression(pattern), re.DOTALL).fullmatch
    if _STAR not in pattern or not _is_literal(pattern):
        return lambda key: bool(key) and fits(key) is not None
    parts = pattern.split(b"*")

    def matches(key: bytes) -> bool:
        if len(key) >= _LONG_NAME:
            return _has_parts(parts, key)
        return bool(key) and fits(key) is not None

    return matches


def _has_parts(parts: list[bytes], key: bytes) -> bool:
    """Whether the key begins with the first part, ends with the last part, and has the others in between, in order."""
    at, end = len(parts[0]), len(key) - len(parts[-1])
    if at > end or not (key.startswith(parts[0]) and key.endswith(parts[-1])):
        return False
    for part in parts[1:-1]:
        at = key.find(part, at, end)
        if at < 0:
            return False
        at += len(part)
    return True


def _expression(pattern: bytes) -> bytes:
    """Translate a pattern into a regular expression."""
    parts = [b""]
    for piece in _pieces(pattern):
        if piece == b"*":
            parts.append(b"")
        else:
            parts[-1] += piece
    if len(parts) == 1:
        return parts[0]
    head, *middle, tail = parts
    # The last part must match the end of the key, so it needs no search. Any bytes may come before it.
    return head + b"".join(b"(?>.*?" + part + b")" for part in middle if part) + b".*" + tail


def _pieces(pattern: bytes) -> Iterator[bytes]:
    """Yield a regular expression for each element of the pattern. It matches exactly one byte, except for b"*"."""
    at = 0
    while at < len(pattern):
        byte = pattern[at : at + 1]
        if byte == b"*":
            yield b"*"
        elif byte == b"?":
            yield b"."
        elif byte == b"[":
            members, at = _class(pattern, at + 1)
            yield _any_of(members)
        else:
            if byte == b"\\" and at + 1 < len(pattern):
                at += 1
            yield re.escape(pattern[at : at + 1])
        at += 1


def _class(pattern: bytes, at: int) -> tuple[set[int], int]:
    """Read the character class that begins at `at`. Return the bytes that it matches, and the position of its last
    character."""
    inverted = pattern[at : at + 1] == b"^"
    at += inverted
    members: set[int] = set()
    while at < len(pattern) and pattern[at] != ord("]"):
        if pattern[at] == ord("\\") and at + 1 < len(pattern):
            at += 1
            members.add(pattern[at])
        elif pattern[at + 1 : at + 2] == b"-" and at + 2 < len(pattern):
            low, high = sorted((_signed(pattern[at]), _signed(pattern[at + 2])))
            members.update(number & 0xFF for number in range(low, high + 1))
            at += 2
        else:
            members.add(pattern[at])
        at += 1
    return (set(range(256)) - members if inverted else members), at


def _signed(byte: int) -> int:
    return byte - 256 if byte > 127 else byte


def _any_of(members: set[int]) -> bytes:
    """Return a character class that matches `members`. It is written in ranges, because a list of all bytes would make
    the translation of long patterns slow."""
    if not members:
        return b"(?!)"
    firsts = [byte for byte in sorted(members) if byte - 1 not in members]
    lasts = [byte for byte in sorted(members) if byte + 1 not in members]
    ranges = [b"\\x%02x-\\x%02x" % pair for pair in zip(firsts, lasts, strict=True)]
    return b"[" + b"".join(ranges) + b"]"
