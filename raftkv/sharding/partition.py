"""Divides many commands of a sharded database among the groups at once.

These functions know only *simple* commands, which have one key or can be split by their keys (`CommandKeys.key_steps`).
With `CommandKeys.route_steps`, they also know scripts whose keys are in one group. For any other, they return None.
"""

from collections import defaultdict
from collections.abc import Sequence
from itertools import islice, pairwise

from raftkv.commands.slots import SlotTables, group_in
from raftkv.compiled import has_compiled
from raftkv.redis.used_keys import COUNTED, KeySteps, simple_keys_of

Place = int | tuple[list[bytes], list[int]]
"""The group of a command. If it is split: the command, and the group of each key."""

Pieces = dict[int, tuple[list[list[bytes]], list[bytes]]]
"""Group -> its commands, and their keys."""


def _places(commands: list[list[bytes]], steps: KeySteps, tables: SlotTables) -> list[Place] | None:
    places: list[Place] = []
    for argv in commands:
        if not (keys := simple_keys_of(argv, steps)):
            return None
        groups = [group_in(tables, key) for key in keys]
        if len(set(groups)) == 1:
            places.append(groups[0])
        elif steps[argv[0]] == COUNTED:
            return None
        else:
            places.append((argv, groups))
    return places


@has_compiled
def groups_of_commands[T](
    commands: list[list[bytes]], steps: KeySteps, tables: SlotTables, several: T
) -> list[int | T] | None:
    """Return the group of each command, or `several`."""
    places = _places(commands, steps, tables)
    return None if places is None else [place if isinstance(place, int) else several for place in places]


@has_compiled
def groups_of_clients(
    commands: list[list[bytes]], steps: KeySteps, tables: SlotTables, counts: list[int], parts_max: int
) -> list[int | frozenset[int] | None] | None:
    """Return for each client its group, or the groups of its transaction. A pipeline that has at most `parts_max` parts
    is no transaction, and gets None (`pipelines.py`). `counts`: how many commands each client has sent."""
    if (places := _places(commands, steps, tables)) is None:
        return None
    remaining = iter(places)
    return [_groups_of_client(list(islice(remaining, count)), parts_max) for count in counts]


def _groups_of_client(places: list[Place], parts_max: int) -> int | frozenset[int] | None:
    groups = frozenset(group for place in places for group in ([place] if isinstance(place, int) else place[1]))
    if len(groups) == 1:
        return min(groups)
    parts = 1 + sum(place != before or not isinstance(place, int) for before, place in pairwise(places))
    return groups if len(places) == 1 or parts > parts_max else None


@has_compiled
def partition(commands: list[list[bytes]], steps: KeySteps, tables: SlotTables) -> tuple[list[Place], Pieces] | None:
    if (places := _places(commands, steps, tables)) is None:
        return None
    pieces: Pieces = {}
    for argv, place in zip(commands, places, strict=True):
        of_groups = {place: argv} if isinstance(place, int) else split(argv, steps[argv[0]], place[1])
        for group, piece in of_groups.items():
            own, keys = pieces.setdefault(group, ([], []))
            own.append(piece)
            keys += simple_keys_of(piece, steps)
    return places, pieces


def split(argv: list[bytes], step: int, groups: Sequence[int]) -> dict[int, list[bytes]]:
    """Return the same command for each group, with only its keys. `groups`: that of each key. `step`: see
    `CommandKeys.split_step`."""
    pieces: defaultdict[int, list[bytes]] = defaultdict(lambda: argv[:1])
    for group, start in zip(groups, range(1, len(argv), step), strict=True):
        pieces[group] += argv[start : start + step]
    return pieces
