"""The record of the stream type."""

from typing import Final

from raftkv.commands.documentation import CommandDocs
from raftkv.redis.types.data_type import DataType, SizeSample
from raftkv.redis.types.stream import commands, deleting, delivery, group_commands, reading
from raftkv.redis.types.stream.codec import StreamCodec
from raftkv.redis.types.stream.rdb import StreamRdb

STREAM: Final = DataType(
    codec=StreamCodec(),
    rdb=StreamRdb(),
    commands=(commands.command, deleting.command, delivery.command, group_commands.command, reading.command),
    docs=CommandDocs.read(__package__, "commands.txt"),
    acl=("stream",),
    events="t",
    size_sample=SizeSample(b"xrange - + COUNT 5"),
)
