"""The loop with which tools find a member that takes their command, and the clock of tools.

    for address in members.attempts(patience_s):        # with trio: async for
        try:
            return ask(address)
        except Moved as error:
            members.prefer(error.leader)
        except Unreachable:
            pass
    raise NotDone(...)                                  # the time is over

The caller decides which errors are worth a retry. The loop decides whom to ask next, when to pause, and when to stop.
"""

import math
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple, Self


class ToolClock(NamedTuple):
    """A monotonic clock in seconds. Tests pass one that does not wait."""

    now_s: Callable[[], float] = time.monotonic
    sleep: Callable[[float], object] = time.sleep


SYSTEM_CLOCK: Final = ToolClock()


class MemberRotation:
    """Asks the known members in turn, and pauses before it asks one again.

    addresses: the first one is being asked. The next series of attempts begins there, too."""

    def __init__(self, addresses: Iterable[str], pause_s: float, clock: ToolClock = SYSTEM_CLOCK) -> None:
        self.addresses = deque(dict.fromkeys(addresses))
        self._pause_s, self._clock = pause_s, clock
        self._patience_s = self._deadline_s = math.inf
        self._asked_since_pause: set[str] = set()
        self._preferred = ""

    def attempts(self, patience_s: float = math.inf) -> Self:
        """Begin a series. It has at least one attempt, and ends after `patience_s` without progress."""
        self._patience_s = patience_s
        self._asked_since_pause.clear()
        self._preferred = ""
        self.note_progress()
        return self

    def learn(self, addresses: Iterable[str]) -> None:
        for address in addresses:
            if address not in self.addresses:
                self.addresses.append(address)

    def prefer(self, address: str) -> None:
        """Ask this member next."""
        self.learn([address])
        self._preferred = address

    def note_progress(self) -> None:
        self._deadline_s = self._clock.now_s() + self._patience_s

    def _advance(self) -> float | None:
        """Put the next member first. Return how long to pause before asking it. None: the time is over."""
        if self._asked_since_pause:
            if self._clock.now_s() >= self._deadline_s:
                return None
            steps = self.addresses.index(self._preferred) if self._preferred else 1
            self.addresses.rotate(-steps)
            self._preferred = ""
        address = self.addresses[0]
        if address in self._asked_since_pause:
            self._asked_since_pause = {address}
            return self._pause_s
        self._asked_since_pause.add(address)
        return 0

    def __iter__(self) -> Iterator[str]:
        while (pause_s := self._advance()) is not None:
            if pause_s:
                self._clock.sleep(pause_s)
            yield self.addresses[0]

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> str:
        import trio  # the command line starts faster without it

        if not self.addresses:
            await trio.sleep(self._patience_s)
            raise StopAsyncIteration
        pause_s = self._advance()
        if pause_s is None:
            raise StopAsyncIteration
        await trio.sleep(pause_s)
        return self.addresses[0]
