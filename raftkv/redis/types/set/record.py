"""The record of the set type."""

from __future__ import annotations

from typing import Final

from raftkv.commands.documentation import CommandDocs
from raftkv.redis.types.codec import CollectionCodec
from raftkv.redis.types.data_type import DataType, SizeSample
from raftkv.redis.types.set import algebra, commands
from raftkv.redis.types.set.rdb import SetRdb
from raftkv.redis.types.set.value import Set

SET: Final = DataType(
    codec=CollectionCodec(Set),
    rdb=SetRdb(),
    commands=(commands.command, algebra.command),
    docs=CommandDocs.read(__package__, "commands.txt"),
    acl=("set",),
    events="s",
    size_sample=SizeSample(b"sscan 0 COUNT 5"),
)
