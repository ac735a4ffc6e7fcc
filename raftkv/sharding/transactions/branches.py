"""Cuts commands into one branch for each group that has their keys, and joins the replies.

A command whose keys are in several groups is split if it can be. Any other is executed on copies (`executor.py`).
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from random import Random
from typing import cast

import msgspec
from msgspec.structs import replace

from raftkv.commands.replies import Error, Reply
from raftkv.commands.slots import DatabaseOwner
from raftkv.machine.envelope import unwrap
from raftkv.machine.internal_commands import COPY_KEYS, CommandNeeds, KeyNeed, WatchStamp
from raftkv.redis.copies.needs import by_stream, needs_of
from raftkv.redis.engine.locks import KeySet, Locks
from raftkv.replica.system.stored_replies import unpack
from raftkv.sharding.merging import merge, merge_streams
from raftkv.sharding.partition import Place, partition, split
from raftkv.sharding.placement import Placement
from raftkv.sharding.table import NEVER_MOVED
from raftkv.sharding.transactions.executor import Executor
from raftkv.wire.resp_values import elements_of, error_in, value_of


class GroupCommands(msgspec.Struct):
    """What one group gets."""

    used: KeySet
    commands: list[list[bytes]] = []
    watched: list[WatchStamp] = []


class _Combined(msgspec.Struct):
    """A command that has become one command in each of `groups`, which may repeat. `combine` takes their replies."""

    groups: list[int]
    combine: Callable[[list[Reply]], Reply]


class Branches:
    """The commands of one request, divided by group. has_copies: whether the sequencer executes a command on copies."""

    def __init__(self, database: int, placement: Placement, executor: Executor, *, resp3: bool) -> None:
        self.has_copies = False
        self._executor = executor
        self._resp3 = resp3
        self.of_group: defaultdict[int, GroupCommands] = defaultdict(lambda: GroupCommands(KeySet(database)))
        self._owner = placement.sharded.get(database, NEVER_MOVED)
        self._keys = placement.keys
        self._database = database
        self._places: list[Place | _Combined] = []

    def add_to_each(self, argv: list[bytes], groups: list[int]) -> None:
        for group in groups:
            self.of_group[group].commands.append(argv)
        self._places.append((argv, groups))

    def add_all(self, commands: list[list[bytes]], watched: list[WatchStamp], *, is_exec: bool) -> None:
        """Divide commands and watches of a sharded database among its groups. `is_exec`: whether the commands are a
        client's transaction."""
        for stamp in watched:
            own = self.of_group[self._owner.group_of(stamp[1])]
            own.watched.append(stamp)
            own.used.keys.append(stamp[1])
        if (simple := partition(commands, self._keys.key_steps, self._owner.tables)) is None:
            on_copies = self._writes_on_copies(commands, is_exec=is_exec)
            for position, argv in enumerate(commands):
                if position in on_copies:
                    self._add_on_copies(position, argv)
                else:
                    self._add(argv)
            return
        places, pieces = simple
        self._places += places
        for group, (own_commands, keys) in pieces.items():
            own = self.of_group[group]
            own.commands += own_commands
            own.used.keys += keys

    def _used_by(self, command: list[bytes]) -> KeySet:
        used = KeySet(self._database)
        self._keys.add_keys_of(command, used, self._owner)
        return used

    def _append(self, group: int, command: list[bytes], keys: Iterable[bytes]) -> None:
        own = self.of_group[group]
        own.commands.append(command)
        own.used.keys += keys

    def _add(self, command: list[bytes]) -> None:
        used = self._used_by(command)
        groups = [*map(self._owner.group_of, used.keys or [b""])]
        if len(set(groups)) == 1:
            self._append(groups[0], command, used.keys)
            self.of_group[groups[0]].used.slots += used.slots
            self._places.append(groups[0])
        elif step := self._keys.split_step(command):
            with_keys, rest = self._keys.cut_after_keys(command)
            for group, piece in split(with_keys, step, groups).items():
                self._append(group, piece + rest, piece[1::step])
            self._places.append((command, groups))
        elif reads := by_stream(command):
            for group, (key, piece) in zip(groups, reads, strict=True):
                self._append(group, piece, [key])
            self._places.append(_Combined(groups, partial(merge_streams, resp3=self._resp3)))
        else:
            of_groups = split([COPY_KEYS, *used.keys], 1, groups)
            for group, (_, *keys) in of_groups.items():
                self._append(group, [COPY_KEYS, b"%d" % self._executor.bytes_max, *keys], keys)
            self._places.append(_Combined([*of_groups], self._executor.reader(command, self._database)))

    def _writes_on_copies(self, commands: list[list[bytes]], *, is_exec: bool) -> set[int]:
        """Return the positions of the commands that the sequencer executes, and of the earlier writes to their keys.

        It executes the writes that cannot be split. In a transaction that writes, it also executes such reads, because
        the client's member would meet their limits only after the commit.
        """
        positions = set[int]()
        copied = Locks()
        are_reads = [unwrap(command)[0].lower() in self._keys.only_reading for command in commands]
        takes_reads = is_exec and not all(are_reads)
        for position, command in reversed([*enumerate(commands)]):
            argv, is_read = unwrap(command), are_reads[position]
            if (not copied and argv[0] in self._keys.key_steps) or (is_read and (not takes_reads or by_stream(argv))):
                continue
            used = self._used_by(command)
            crosses = not self._keys.split_step(argv) and len({*map(self._owner.group_of, used.keys)}) > 1
            if crosses or (not is_read and copied.overlap(used, {self._database: self._owner})):
                positions.add(position)
                copied.add(KeySet(self._database, used.keys))
        return positions

    def _add_on_copies(self, position: int, command: list[bytes]) -> None:
        self.has_copies = True
        of_groups = defaultdict[int, dict[bytes, KeyNeed]](dict)
        resolved = self._keys.resolve(command)
        for key, need in (needs_of(resolved) or {b"": KeyNeed()}).items():
            of_groups[self._owner.group_of(key)][key] = need
        for group, needs in of_groups.items():
            marked = replace(resolved.envelope, needs=msgspec.msgpack.encode(CommandNeeds(position, needs)))
            self._append(group, marked.encode(), needs)
        combine = partial(_reply_in_effects, command, self._owner, [*of_groups], resp3=self._resp3)
        self._places.append(_Combined([*of_groups], combine))

    def joined(self, replies: Mapping[int, Reply], chance: Random) -> list[Reply]:
        """Return one reply for each command. `replies`: group -> the array with the replies to its commands."""
        arrays = {group: elements_of(reply) for group, reply in replies.items()}
        left = {group: iter(array) for group, array in arrays.items()}
        if sum(map(len, arrays.values())) == len(self._places) and len(arrays) > 1:  # hot: no command is split
            return [*map(next, map(left.__getitem__, cast(list[int], self._places)))]
        return [
            next(left[place]) if isinstance(place, int) else self._joined(place, left, chance) for place in self._places
        ]

    def _joined(
        self, place: tuple[list[bytes], list[int]] | _Combined, left: Mapping[int, Iterator[Reply]], chance: Random
    ) -> Reply:
        asked = place.groups if isinstance(place, _Combined) else dict.fromkeys(place[1])
        replies = [next(left[group]) for group in asked]
        for reply in replies:
            if (error := error_in(reply)) is not None:
                return error
        if isinstance(place, _Combined):
            return place.combine(replies)
        argv, groups = place
        return merge(self._keys.spec_of(argv), dict(zip(asked, replies, strict=True)), chance, groups)


def _reply_in_effects(
    command: list[bytes], owner: DatabaseOwner, groups: list[int], replies: list[Reply], *, resp3: bool
) -> Reply:
    """Return the reply of a write on copies. As a method, it would make a reference cycle (`server/collector.py`)."""
    left = {group: iter(elements_of(reply)) for group, reply in zip(groups, replies, strict=True)}
    reply = unpack(b"".join(value_of(next(own)) for own in left.values()))
    if isinstance(reply, Error) or not (reads := by_stream(command)):
        return reply
    return merge_streams([next(left[owner.group_of(key)]) for key, _ in reads], resp3=resp3)
