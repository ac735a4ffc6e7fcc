"""The extension of `examples/lookup.py`, with procedures and a view that tests can steer."""

import msgspec

import raftkv
from examples.lookup import ByValue, lookup
from raftkv.redis.extensions.views import keeper, live, queries

STEERED = "tests.support.views:steered"
steered = raftkv.Extension("lookup", version=2, previous=lookup)


@steered.view
class Steered(ByValue):
    """The request ``endless`` never ends, and ``bug`` raises an exception."""

    def __init__(self, keys, prefix, field):
        super().__init__(keys, prefix, field)
        self.slices = 0

    def update(self, key):
        super().update(key)
        return (None for _ in range(2))

    def query(self, request):
        assert request != b"bug"
        while request == b"endless":
            self.slices += 1
            yield
        return (yield from super().query(request))

    def size_bytes(self):
        return 1_000_000


@steered.procedure(writes=True)
def drop(client: raftkv.ClientHandle, prefix: bytes, value: bytes | None = None) -> raftkv.Steps[None]:
    """Drops an index, after the keys with this value."""
    catalog = yield from client.catalog()
    if value is not None:
        client.check_prefixes([prefix])
        shards = yield from client.query(prefix, catalog[prefix], value)
        yield from client.call("UNLINK", *(key for shard in shards for key in msgspec.msgpack.decode(shard)))
    yield from client.change_catalog(lambda entries: entries.pop(prefix))


@steered.procedure
def names(client: raftkv.ClientHandle) -> raftkv.Steps[list[bytes]]:
    return sorted((yield from client.catalog()))


@steered.procedure
def send(client: raftkv.ClientHandle, command: str, *words: bytes) -> raftkv.Steps[object]:
    return (yield from client.call(command, *words))


def use_shortest_slices(monkeypatch) -> None:
    """The clock of an in-memory cluster stands still during a turn, so work would otherwise never be interrupted."""
    monkeypatch.setattr(keeper, "WORK_NS", 0)
    monkeypatch.setattr(queries, "SLICE_NS", 0)
    monkeypatch.setattr(queries, "ROUND_NS", 0)
    monkeypatch.setattr(live, "PAGE_KEYS", 4)


def views_at(cluster, member: int) -> list[live.LiveView]:
    databases = cluster.replicas[member].machine_info.extensions.views._databases
    return [slot.live for each in databases.values() for slot in each.slots.values() if slot.live is not None]
