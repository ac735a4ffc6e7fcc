"""The record of the set type."""

from typing import Final

from raftkv.commands.documentation import CommandDocs
from raftkv.redis.types.codec import CollectionCodec
from raftkv.redis.types.data_type import DataType, SizeSample
from raftkv.redis.types.set import algebra, commands, expiry_commands
from raftkv.redis.types.set.expiring import FIRST_PIECE, ExpiringSet
from raftkv.redis.types.set.rdb import SetRdb
from raftkv.redis.types.set.value import Set

SET: Final = DataType(
    codec=CollectionCodec(Set, variants={FIRST_PIECE: ExpiringSet}),
    rdb=SetRdb(),
    commands=(commands.command, algebra.command, expiry_commands.command),
    docs=CommandDocs.read(__package__, "commands.txt"),
    acl=("set",),
    events="s",
    size_sample=SizeSample(b"sscan 0 COUNT 5"),
)
