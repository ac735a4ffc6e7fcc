"""An extension that finds hashes by the value of a field. docs/guides/extensions.md#add-an-index explains it.

raftkv dev --temp --extension examples.lookup:lookup
"""

import msgspec

import raftkv

lookup = raftkv.Extension("lookup")


@lookup.view
class ByValue(raftkv.View):
    def __init__(self, keys: raftkv.KeyReader, prefix: bytes, field: bytes) -> None:
        self.prefixes = (prefix,)
        self.keys, self.field = keys, field
        self.value_of: dict[bytes, bytes] = {}
        self.keys_with: dict[bytes, set[bytes]] = {}

    def update(self, key: bytes) -> None:
        if (old := self.value_of.pop(key, None)) is not None:
            self.keys_with[old].remove(key)
            if not self.keys_with[old]:
                del self.keys_with[old]
        if found := self.keys.hash(key, [self.field]):
            new = self.value_of[key] = found[self.field]
            self.keys_with.setdefault(new, set()).add(key)

    def query(self, request: bytes) -> raftkv.Steps[bytes]:
        yield
        return msgspec.msgpack.encode(self.keys_with.get(request, ()))


@lookup.procedure(writes=True)
def index(client: raftkv.ClientHandle, prefix: bytes, field: bytes) -> raftkv.Steps[None]:
    """Indexes one field of the hashes with a prefix."""
    client.check_prefixes([prefix])
    yield from client.change_catalog(lambda catalog: catalog.update({prefix: field}))


@lookup.procedure
def find(client: raftkv.ClientHandle, prefix: bytes, value: bytes) -> raftkv.Steps[list[bytes]]:
    """Returns the keys whose indexed field has this value."""
    client.check_prefixes([prefix])
    catalog = yield from client.catalog()
    if prefix not in catalog:
        raise raftkv.Refused("this prefix has no index")
    shards = yield from client.query(prefix, catalog[prefix], value)
    return sorted(key for shard in shards for key in msgspec.msgpack.decode(shard))
