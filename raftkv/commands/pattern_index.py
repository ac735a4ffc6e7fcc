"""An index of glob patterns, which finds those that match a name.

Applications that subscribe to thousands of patterns give each its own prefix, as in ``user:17:*``. So patterns are
grouped by the text before their first special character, and a name is compared only with those of its prefixes.
"""

import re
from collections import Counter
from collections.abc import Callable
from typing import Final

from raftkv.commands.glob import must_search, steady_matcher

_SPECIAL: Final = re.compile(rb"[*?\[\\]")

_BYTES_PER_UNIT: Final = 512
_SEARCHED_BYTES_PER_UNIT: Final = 10

_Matchers = dict[bytes, Callable[[bytes], bool] | None]
"""Pattern -> its matcher. None: no name has been compared with it, and the translation takes a hundred times longer."""


class PatternIndex:
    """A set of patterns. slow: how many of them `must_search`."""

    __slots__ = ("_by_prefix", "_lengths", "slow")

    def __init__(self) -> None:
        self.slow = 0
        self._by_prefix: dict[bytes, _Matchers] = {}
        self._lengths: Counter[int] = Counter()
        """Length of a prefix -> how many patterns have such a prefix."""

    def add(self, pattern: bytes) -> None:
        """Add a pattern that is not in the index."""
        prefix = _prefix(pattern)
        self._by_prefix.setdefault(prefix, {})[pattern] = None
        self._lengths[len(prefix)] += 1
        self.slow += must_search(pattern)

    def remove(self, pattern: bytes) -> None:
        prefix = _prefix(pattern)
        del self._by_prefix[prefix][pattern]
        if not self._by_prefix[prefix]:
            del self._by_prefix[prefix]
        self._lengths[len(prefix)] -= 1
        if not self._lengths[len(prefix)]:
            del self._lengths[len(prefix)]
        self.slow -= must_search(pattern)

    def matching(self, name: bytes) -> list[bytes]:
        found = []
        for matchers in self._candidates(name):
            for pattern, fits in matchers.items():
                if (fits or _translated(matchers, pattern))(name):
                    found.append(pattern)
        return found

    def cost(self, name: bytes) -> int:
        """Return the cost units of `matching`, which are about microseconds. They depend only on the patterns and the
        name, so they are the same on all members."""
        steps = len(self._lengths) + sum(map(len, self._candidates(name)))
        return steps * (1 + len(name) // _BYTES_PER_UNIT) // 2 + self.slow * len(name) // _SEARCHED_BYTES_PER_UNIT

    def _candidates(self, name: bytes) -> list[_Matchers]:
        find, size = self._by_prefix.get, len(name)
        return [found for length in self._lengths if length <= size and (found := find(name[:length]))]


def _prefix(pattern: bytes) -> bytes:
    return _SPECIAL.split(pattern, maxsplit=1)[0]


def _translated(matchers: _Matchers, pattern: bytes) -> Callable[[bytes], bool]:
    fits = matchers[pattern] = steady_matcher(pattern)
    return fits
