"""The record of the string type, which includes bitmaps and HyperLogLogs."""

from typing import Final

from raftkv.commands.documentation import CommandDocs
from raftkv.redis.types.data_type import DataType
from raftkv.redis.types.string import bitmaps, commands, comparing, hyperloglog, increx, lcs
from raftkv.redis.types.string.codec import StringCodec
from raftkv.redis.types.string.rdb import StringRdb

STRING: Final = DataType(
    codec=StringCodec(),
    rdb=StringRdb(),
    commands=(commands.command, bitmaps.command, comparing.command, hyperloglog.command, increx.command, lcs.command),
    docs=CommandDocs.read(__package__, "commands.txt"),
    acl=("string", "bitmap", "hyperloglog"),
    events="$",
    size_sample=None,
)
