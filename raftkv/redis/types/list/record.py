"""The record of the list type."""

from typing import Final

from raftkv.commands.documentation import CommandDocs
from raftkv.redis.types.codec import CollectionCodec
from raftkv.redis.types.data_type import DataType, SizeSample
from raftkv.redis.types.list import commands
from raftkv.redis.types.list.rdb import ListRdb
from raftkv.redis.types.list.value import List

LIST: Final = DataType(
    codec=CollectionCodec(List),
    rdb=ListRdb(),
    commands=(commands.command,),
    docs=CommandDocs.read(__package__, "commands.txt"),
    acl=("list",),
    events="l",
    size_sample=SizeSample(b"lrange 0 4"),
)
