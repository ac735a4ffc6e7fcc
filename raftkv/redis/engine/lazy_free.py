"""Frees the memory of large containers little by little.

To free ten million members at once takes a second, and the member sends neither replies nor heartbeats in that time. A
large value may end in many ways: DEL, a SET over it, FLUSHALL, its deadline. In each case the finalizer of its owner
puts the container with its members here. Each log entry then frees some members. So does each tick of the clock,
because a member whose memory is full accepts no entries, and would stay full.

Commands can make and discard values faster than that, even within one entry. So while containers wait, the process may
not grow: whatever it allocates is first made up for here (`keep_pace`). That work is proportional to the allocation,
and deleting alone never causes it.

There is one list for the whole process, because a finalizer does not know its machine. The list is not part of the
state.
"""

import atexit
from collections.abc import Callable, Iterable, Iterator, MutableMapping
from sys import getrefcount
from typing import Any, Final, Protocol

LARGE_MEMBERS: Final = 4096
"""A smaller container is freed at once, which takes at most a quarter of a millisecond."""

FREED_MEMBERS_MAX: Final = 4096
"""One step frees at most this many members."""

GROWTH_BYTES_MIN: Final = 4 * 1024 * 1024
GROWTH_SHARE: Final = 32
"""While containers wait, memory may grow by GROWTH_BYTES_MIN, or by one part in this many, because it is estimated."""

UNPACED_CONTAINERS_MAX: Final = 4
"""Where memory cannot be measured, each container after so many frees as many members as it brings. One value has up to
this many containers."""


class _Cuttable(Protocol):
    """A compiled order (`types/order.py`), or what is left of a table (`tables.py`)."""

    def __len__(self) -> int: ...
    def cut(self, first: int, behind: int, /) -> None: ...


class _Values:
    """The values of a database. Thousands of collections below LARGE_MEMBERS are too much work for one step."""

    def __init__(self, values: MutableMapping[bytes, Any], members_of: Callable[[Any], int]) -> None:
        self._values, self._members_of = values, members_of
        self._items = iter(values.items())
        self._left = len(values)

    def __len__(self) -> int:
        return self._left

    def free(self, budget: int) -> int:
        """Free about so many members. Return how much of the budget that has taken."""
        spent = 0
        for key, value in self._items:
            self._left -= 1
            spent += 1
            if type(value) is not bytes:
                spent += self._members_of(value)
                self._values[key] = b""
            if spent >= budget:
                break
        if not self._left and isinstance(self._values, dict):
            free_later(self._values)
        return min(spent, budget)


waiting: Final[list[dict[Any, Any] | list[Any] | _Cuttable | _Values]] = []
"""The containers that are still to be freed."""

freed = 0
"""How many containers were freed here."""


class _Pace:
    """Limits how far memory may grow while containers wait to be freed.

    live_bytes: measures the memory of all objects. `runtime/memory.py` sets it if compiled code can do that.
    bytes_max, containers: the bound for that measure, and how many containers have come, since nothing was waiting.
    """

    live_bytes: Callable[[], int] | None = None
    bytes_max: int | None = None
    containers = 0
    is_freeing = False


pace: Final = _Pace()


def keep_pace(members: int = 0) -> None:
    """Make up for what was allocated since containers began to wait. `members`: the size of one that is about to join
    them."""
    if pace.is_freeing:  # the container is a part of one that has been waiting
        return
    if not waiting:
        pace.bytes_max, pace.containers = None, 0
    if pace.live_bytes is None:
        pace.containers += members > 0
        if pace.containers > UNPACED_CONTAINERS_MAX:
            _free(members)
        return
    while (bytes_max := pace.bytes_max) is not None and pace.live_bytes() > bytes_max:
        _free(FREED_MEMBERS_MAX)
    if pace.bytes_max is None and (members or waiting):
        live_bytes = pace.live_bytes()
        pace.bytes_max = live_bytes + max(GROWTH_BYTES_MIN, live_bytes // GROWTH_SHARE)


def free_later(container: dict[Any, Any] | list[Any] | _Cuttable) -> None:
    """Take over a container that nobody else refers to. A small one is freed at once."""
    if len(container) > LARGE_MEMBERS:
        keep_pace(len(container))
        waiting.append(container)


def free_values_later(values: MutableMapping[bytes, Any], members_of: Callable[[Any], int]) -> None:
    """Like `free_later`, for a dict or a table whose values have members of their own."""
    rest = _Values(values, members_of)
    rest.free(LARGE_MEMBERS)
    if rest:
        keep_pace(len(rest))
        waiting.append(rest)


def free_parts_later(parts: list[list[Any]]) -> None:
    """Like `free_later`, for a container that consists of many lists. Lists that somebody else also uses are left
    alone."""
    if len(parts) > 1:
        ending = not_shared(parts)
        if (members := sum(map(len, ending))) > LARGE_MEMBERS:
            keep_pace(members)
            waiting.extend(ending)


def not_shared[T](parts: Iterable[T]) -> list[T]:
    """Return the items of a container that nothing else refers to."""
    return [part for part, references in _references(parts) if references == _ALONE]


def _references[T](parts: Iterable[T]) -> list[tuple[T, int]]:
    return [(part, getrefcount(part)) for part in parts]


_ALONE: Final = _references([object()])[0][1]
"""The reference count of an item that nobody else uses. It is measured, because it differs between versions of
Python."""


def free_some() -> bool:
    """Free some of the waiting members. Return whether more are left."""
    if waiting:
        keep_pace()
        _free(FREED_MEMBERS_MAX)
    return bool(waiting)


def _free(budget: int) -> None:
    pace.is_freeing = True
    try:
        _free_members(budget)
    finally:
        pace.is_freeing = False
    if not waiting:
        pace.bytes_max = None


def _free_members(budget: int) -> None:
    global freed
    while waiting and budget:
        try:
            container = waiting.pop()  # its members may put their own containers here
        except IndexError:  # an embedded member in another thread took it
            break
        part = min(budget, len(container))
        if isinstance(container, list):
            del container[len(container) - part :]
        elif isinstance(container, dict):
            for _ in range(part):
                container.popitem()
        elif isinstance(container, _Values):
            part = container.free(budget)
        else:
            container.cut(len(container) - part, len(container))
        budget -= part
        if container:
            waiting.append(container)
        else:
            freed += 1


def release_in_slices(nested: object) -> Iterator[None]:
    """Drop a reference to nested lists and dicts, such as a long reply. If it is the last one, they are freed one by
    one. Nothing is modified."""
    held = [nested]
    del nested
    visited = 0
    while held:
        container = held.pop()
        items = list(container.values()) if isinstance(container, dict) else container
        if not isinstance(items, list):
            continue
        for start in range(0, len(items), FREED_MEMBERS_MAX):
            some = items[start : start + FREED_MEMBERS_MAX]
            held += [item for item in some if type(item) is list or type(item) is dict]
            visited += len(some)
            if visited >= FREED_MEMBERS_MAX:
                visited = 0
                yield


@atexit.register
def _free_all() -> None:
    """Free everything before Python ends. Later, the finalizers of the members would not find this module."""
    while free_some():
        pass


def members_waiting() -> int:
    """Return how many members are still to be freed."""
    return sum(map(len, waiting))
