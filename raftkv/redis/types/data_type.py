"""The record of a data type. Each folder here has one, in its `record.py`. CONTRIBUTING.md has the recipe."""

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from raftkv.commands.command import Command, Kind
from raftkv.commands.documentation import CommandDocs
from raftkv.commands.specs import Spec, Specs
from raftkv.redis.engine.notifier import IN_ALL
from raftkv.redis.rdb.forms import RdbCodec
from raftkv.redis.types.codec import ChunkCodec


class SizeSample(NamedTuple):
    """A read that returns some members, without its key. Its reply has `strings_per_member` items for each."""

    command: bytes
    strings_per_member: int = 1


class DataType(msgspec.Struct, frozen=True, kw_only=True, eq=False):
    """All that raftkv knows of a type. No field has a default, and an incomplete record raises TypeError."""

    codec: ChunkCodec
    """For snapshots, slot moves, export, and the merging of backups. It also has the name and class of the values."""

    rdb: RdbCodec
    """For DUMP, RESTORE, import, export and `restore --into`."""

    commands: tuple[Specs, ...]

    docs: CommandDocs
    """One block for each command and subcommand."""

    acl: tuple[str, ...]
    """ACL categories. Each command must be in one of them."""

    events: str
    """The class of the keyspace notifications of its writes, which also go to the change stream. Redis's modules
    use "d"."""

    size_sample: SizeSample | None
    """For MEMORY USAGE in scripts, which needs the same result on all members, and cannot use `Collection.size_bytes`.
    None: the length of a value is its size in bytes."""

    def __post_init__(self) -> None:
        if problems := list(self._problems()):
            raise TypeError(f"the data type {self.name!r} is incomplete: {'; '.join(problems)}")
        for spec in self._with_subcommands():
            msgspec.structs.force_setattr(spec, "type_docs", self.docs)

    @property
    def name(self) -> str:
        """The reply of TYPE."""
        return self.codec.type_name

    @property
    def specs(self) -> list[Spec]:
        return [spec for each in self.commands for spec in each.commands]

    def _with_subcommands(self) -> list[Command]:
        return [each for spec in self.specs for each in (spec, *spec.subcommands)]

    def _problems(self) -> Iterator[str]:
        specs = self._with_subcommands()
        names = {spec.name for spec in specs}
        if not self.rdb.forms():
            yield "it has no RDB form"
        if self.events not in set(IN_ALL):
            yield f"`events` must be one of the letters {IN_ALL}"
        if self.size_sample and self.size_sample.command.split()[0].decode() not in names:
            yield "`size_sample` is none of its commands"
        yield from (f"{name} has no documentation" for name in sorted(names - self.docs.blocks.keys()))
        yield from (f"{name} is documented, but is no command" for name in sorted(self.docs.blocks.keys() - names))
        categories = {f"@{name}" for name in self.acl}
        for spec in (each for each in specs if not each.subcommands):
            if categories.isdisjoint(spec.categories):
                yield f"{spec.name} is in none of its ACL categories"
            if spec.kind is Kind.WRITE and not spec.key_specs:
                yield f"{spec.name} does not declare its keys"
