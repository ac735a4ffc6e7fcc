"""Checks the change digests of each entry, and folds them into one number: the *chain*.

Members have the same chain as long as their user code has made the same changes. After the first difference, their
chains differ for good. Snapshots carry the value. It is 0 until user code changes something in a finalized cluster.

The check precedes everything that an entry causes: replies, effects and snapshots. So the state of a replay is always
one that was acknowledged.
"""

from collections.abc import Callable, Mapping
from hashlib import blake2b
from typing import Final

import msgspec

from raftkv.errors import ReplayDiffers
from raftkv.machine.digests import EFFECTS_OF
from raftkv.machine.interface import Context

Digests = dict[str, int]
"""Command -> the checksum of what its calls in one entry have changed."""

_encode: Final = msgspec.msgpack.Encoder().encode


def differing_commands(first: Mapping[str, int], second: Mapping[str, int]) -> list[str]:
    return [command for command in {**first, **second} if first.get(command) != second.get(command)]


def _refuse(difference: ReplayDiffers) -> None:
    raise difference


class ChangeChain:
    def __init__(self) -> None:
        self.value = 0
        self.since = 0
        """The chain has had its value at least since this entry."""

        self.last_index = 0
        """The newest entry that ran user code since this member started."""

        self.expected: Digests | None = None
        """The recorded digests of the next entry, if it has any. Set by whoever replays it."""

        self.on_difference: Callable[[ReplayDiffers], None] = _refuse
        """Raises, or returns to accept the new result."""

        self.on_extending: Callable[[Context, Digests], None] = lambda _context, _digests: None
        self.checked = self.unchecked = 0
        """How many entries had recorded digests, and how many changed something without having any."""

    def on_restored(self, index: int, value: int) -> None:
        self.value, self.since = value, index

    def on_executed(self, context: Context, *, is_finalized: bool) -> None:
        """The entry has run user code, or was expected to. Raises ReplayDiffers."""
        self.last_index = context.index
        digests = {command: digest for command, digest in context.digests.items() if digest}
        self._check(context, digests)
        if not is_finalized:
            return
        self.on_extending(context, digests)
        if digests:
            link = _encode((self.value, context.index, sorted(digests.items())))
            self.value = int.from_bytes(blake2b(link, digest_size=7).digest())
        self.since = context.index

    def _check(self, context: Context, digests: Digests) -> None:
        expected, self.expected = self.expected, None
        if expected is None:
            self.unchecked += bool(digests)
            return
        self.checked += 1
        if digests == expected:
            return
        commands = differing_commands(expected, digests)
        self.on_difference(ReplayDiffers(context.index, commands))
        if any(command.startswith(EFFECTS_OF) for command in commands):
            context.effects.clear()  # old entries never cause new effects
