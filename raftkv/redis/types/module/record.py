"""The one record for the types of all extensions. Their commands are made in `redis/extensions/`."""

from typing import Final

from raftkv.commands.documentation import CommandDocs
from raftkv.redis.types.codec import CollectionCodec
from raftkv.redis.types.data_type import DataType
from raftkv.redis.types.module.rdb import ModuleRdb
from raftkv.redis.types.module.value import MODULE, ModuleValue

_CODEC: Final = CollectionCodec(ModuleValue)
_CODEC.type_name = MODULE


def module_type(rdb: ModuleRdb) -> DataType:
    return DataType(codec=_CODEC, rdb=rdb, commands=(), docs=CommandDocs(""), acl=(), events="d", size_sample=None)
