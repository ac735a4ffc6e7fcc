"""How `raftkv import` turns a large value into many commands, each with a part of it."""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from raftkv.redis.rdb.fields import FieldReader

Arguments = list[bytes]

DeadlineOf = Callable[[int], int | None]
"""Changes the date at which a key or a field expires. None: it has expired, and is left out."""


class LargeValue(NamedTuple):
    """The value of the key `name` begins at `start` in the RDB file `data`. A command has about `part_bytes` and
    `part_args` at most."""

    name: bytes
    data: bytes
    start: int
    type_number: int
    deadline_of: DeadlineOf
    part_bytes: int
    part_args: int

    def reader(self) -> FieldReader:
        return FieldReader(self.data, at=self.start)

    def is_full(self, args: Arguments, size_bytes: int) -> bool:
        return size_bytes >= self.part_bytes or len(args) >= self.part_args


ImportCommands = Callable[[LargeValue], Iterator[Arguments]]


def added_by(command: bytes, read_item: Callable[[FieldReader], Arguments]) -> ImportCommands:
    """Return the importer for a value that is a count and that many items. `read_item` returns the arguments that add
    the next one."""

    def commands(value: LargeValue) -> Iterator[Arguments]:
        reader = value.reader()
        left = reader.length()
        while left:
            reader = FieldReader(value.data, at=reader.at)  # a reader limits how much it unpacks
            args, size = [command, value.name], 0
            while left and not value.is_full(args, size):
                new = read_item(reader)
                args += new
                size += sum(map(len, new))
                left -= 1
            if len(args) > 2:
                yield args

    return commands
