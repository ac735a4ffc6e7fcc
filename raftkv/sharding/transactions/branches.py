"""Cuts commands into one branch for each group that has their keys, and joins the replies."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from random import Random
from typing import cast

import msgspec

from raftkv.commands.keys import hash_slot
from raftkv.commands.replies import Reply
from raftkv.machine.internal_commands import WatchStamp, as_sent
from raftkv.redis.engine.locks import KeySet
from raftkv.sharding.merging import merge
from raftkv.sharding.partition import Place, partition, split
from raftkv.sharding.placement import Placement
from raftkv.wire.resp_values import elements_of, error_in


class GroupCommands(msgspec.Struct):
    """What one group gets."""

    used: KeySet
    commands: list[list[bytes]] = []
    watched: list[WatchStamp] = []


class Branches:
    def __init__(self, database: int, placement: Placement) -> None:
        self.of_group: defaultdict[int, GroupCommands] = defaultdict(lambda: GroupCommands(KeySet(database)))
        self._by_slot = placement.spread.get(database, ())
        self._keys = placement.keys
        self._database = database
        self._places: list[Place] = []

    def add_to_each(self, argv: list[bytes], groups: list[int]) -> None:
        for group in groups:
            self.of_group[group].commands.append(argv)
        self._places.append((argv, groups))

    def add_all(self, commands: list[list[bytes]], watched: list[WatchStamp]) -> None:
        """The database is spread. Each command has one slot, or can be split."""
        for stamp in watched:
            own = self.of_group[self._by_slot[hash_slot(stamp[1])]]
            own.watched.append(stamp)
            own.used.keys.append(stamp[1])
        if (simple := partition(commands, self._keys.key_steps, self._by_slot)) is None:
            for argv in commands:
                self._add(argv)
            return
        self._places, pieces = simple
        for group, (own_commands, keys) in pieces.items():
            own = self.of_group[group]
            own.commands += own_commands
            own.used.keys += keys

    def _add(self, argv: list[bytes]) -> None:
        if argv[0] in self._keys.with_one_key and len(argv) > 1:  # hot in pipelines that also have other commands
            own = self.of_group[group := self._by_slot[hash_slot(argv[1])]]
            own.commands.append(argv)
            own.used.keys.append(argv[1])
            self._places.append(group)
            return
        used = KeySet(self._database)
        self._keys.add_keys_of(as_sent(argv), used)
        groups = [*map(self._by_slot.__getitem__, used.slots or map(hash_slot, used.keys))] or [self._by_slot[0]]
        if len(set(groups)) == 1:
            own = self.of_group[groups[0]]
            own.commands.append(argv)
            own.used.keys += used.keys
            own.used.slots += used.slots
            self._places.append(groups[0])
            return
        step = self._keys.split_step(argv)
        for group, piece in split(argv, step, groups).items():
            self.of_group[group].commands.append(piece)
            self.of_group[group].used.keys += piece[1::step]
        self._places.append((argv, groups))

    def joined(self, replies: Mapping[int, Reply], chance: Random) -> list[Reply]:
        """Return one reply for each command. `replies`: group -> the array with the replies to its commands."""
        arrays = {group: elements_of(reply) for group, reply in replies.items()}
        left = {group: iter(array) for group, array in arrays.items()}
        if sum(map(len, arrays.values())) == len(self._places) and len(arrays) > 1:  # hot: no command is split
            return [*map(next, map(left.__getitem__, cast(list[int], self._places)))]
        return [
            next(left[place]) if isinstance(place, int) else self._joined(*place, left, chance)
            for place in self._places
        ]

    def _joined(
        self, argv: list[bytes], groups: list[int], left: Mapping[int, Iterator[Reply]], chance: Random
    ) -> Reply:
        replies = {group: next(left[group]) for group in dict.fromkeys(groups)}
        for reply in replies.values():
            if (error := error_in(reply)) is not None:
                return error
        return merge(self._keys.spec_of(argv), replies, chance, groups)
