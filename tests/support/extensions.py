"""Extensions for tests, and a rolling restart that loads them."""

from dataclasses import dataclass, field
from typing import Any

import raftkv
from examples.bloom import DEFAULT_CAPACITY, Filter, bloom, exists
from raftkv.machine.interface import Context
from raftkv.server.machine_loading import make_machine
from raftkv.settings import Settings
from tests.support.cluster import Cluster

STOCK = "examples.stock:stock"
BLOOM = "examples.bloom:bloom"
BLOOM_2 = f"{__name__}:bloom_2"
PROBE = f"{__name__}:probe"

bloom_2 = raftkv.Extension("bloom", version=2, previous=bloom)


@bloom_2.write(name="bloom.add")
def add_lowercase(db: raftkv.DatabaseHandle, key: bytes, item: bytes, *more: bytes) -> int:
    """Sets other bits than version 1, so a replay with the wrong version shows."""
    seen = db.get(key, Filter) or Filter.empty(DEFAULT_CAPACITY)
    for each in (item, *more):
        seen.add(each.lower())
    db.put(key, seen)
    return 1 + len(more)


@bloom_2.read
def blocks(db: raftkv.DatabaseHandle, key: bytes) -> int:
    return len(db.get(key, Filter).blocks)


without_previous = raftkv.Extension("bloom", version=2)
without_previous.read(blocks)

edited = raftkv.Extension("bloom")
edited.read(blocks)

replacing_more = raftkv.Extension("bloom", version=2, previous=bloom)
replacing_more.write(name="bloom.add")(add_lowercase)
replacing_more.read(blocks)
replacing_more.read(exists)

probe = raftkv.Extension("probe")


@probe.type
@dataclass
class Notes:
    lines: list[str] = field(default_factory=list)


@probe.write(name="probe.write")
@probe.write(name="probe.free", memory="frees")
@probe.read(name="probe.read")
def call(db: raftkv.DatabaseHandle, key: bytes, command: str, *arguments: bytes) -> str:
    return repr(db.call(command, *arguments))


@probe.write
def note(db: raftkv.DatabaseHandle, key: str, line: str, *, times: int = 1) -> list[str]:
    notes = db.get(key, Notes) or Notes()
    notes.lines += [line] * times
    db.put(key, notes)
    return notes.lines


@probe.write
def draw(db: raftkv.DatabaseHandle, source_key: bytes, target_key: bytes) -> None:
    db.call("RPUSH", target_key, db.call("SRANDMEMBER", source_key), db.random.random(), db.date_ms)


@probe.read
def count(db: raftkv.DatabaseHandle, *keys: bytes) -> int:
    return db.call("EXISTS", *keys)


@probe.write
@probe.read(name="probe.failread")
def fail(db: raftkv.DatabaseHandle, key: bytes, how: str) -> Any:
    match how:
        case "recursion":
            return fail(db, key, how)
        case "memory":
            return bytearray(2**60)
        case "exit":
            raise SystemExit
        case "field":
            return db.put(key, Notes([1]))
        case "reply":
            return {1, 2}
    raise KeyError(how)


def restart_with(cluster: Cluster, extensions: str, *members: int) -> None:
    """Restart these members one by one. A leader leads again."""
    cluster._flags["extension"] = extensions
    for member in members:
        was_leader = cluster.replicas[member].node.leader_id == member
        cluster.restart(member)
        if was_leader:
            cluster.replicas[member].node.campaign()
        cluster.advance(3000 if was_leader else 600, 50)


def reply_at_version(version, line, *extensions):
    """Execute a command in an entry of this version of the Redis machine."""
    machine = make_machine(Settings(), extensions=extensions)
    loaded = machine.inspection_part.extensions
    loaded.activate(loaded.newest)
    context = Context(index=1, term=1, time_ms=1, seed=1, version=version)
    return machine.handle_write(context, [line.encode().split()])[0]
