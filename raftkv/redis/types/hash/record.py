"""The record of the hash type."""

from typing import Final

from raftkv.commands.documentation import CommandDocs
from raftkv.redis.types.codec import CollectionCodec
from raftkv.redis.types.data_type import DataType, SizeSample
from raftkv.redis.types.hash import commands, expiry_commands
from raftkv.redis.types.hash.expiring import FIRST_PIECES, ExpiringHash
from raftkv.redis.types.hash.rdb import HashRdb
from raftkv.redis.types.hash.value import Hash

HASH: Final = DataType(
    codec=CollectionCodec(Hash, variants=dict.fromkeys(FIRST_PIECES.values(), ExpiringHash)),
    rdb=HashRdb(),
    commands=(commands.command, expiry_commands.command),
    docs=CommandDocs.read(__package__, "commands.txt"),
    acl=("hash",),
    events="h",
    size_sample=SizeSample(b"hscan 0 COUNT 5", strings_per_member=2),
)
