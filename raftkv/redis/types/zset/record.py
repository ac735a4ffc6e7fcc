"""The record of the sorted set type, which includes geospatial indexes."""

from typing import Final

from raftkv.commands.documentation import CommandDocs
from raftkv.redis.types.codec import CollectionCodec
from raftkv.redis.types.data_type import DataType, SizeSample
from raftkv.redis.types.zset import algebra, commands, geo, geo_search, moving, ranges
from raftkv.redis.types.zset.rdb import SortedSetRdb
from raftkv.redis.types.zset.value import SortedSet

ZSET: Final = DataType(
    codec=CollectionCodec(SortedSet),
    rdb=SortedSetRdb(),
    commands=(commands.command, algebra.command, geo.command, geo_search.command, moving.command, ranges.command),
    docs=CommandDocs.read(__package__, "commands.txt"),
    acl=("sortedset", "geo"),
    events="z",
    size_sample=SizeSample(b"zrange 0 4"),
)
