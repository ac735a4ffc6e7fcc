"""Extensions and declared machines with one bug each. Most of the extensions' bugs show only if the key has data."""

import array
import itertools
import os
import random
import time

import raftkv


def on_a_field(name, compute):
    """An extension that stores `compute(db, key)` in a hash field that exists and is large enough."""
    extension = raftkv.Extension(name)

    @extension.write
    def change(db: raftkv.DatabaseHandle, key: bytes, field: bytes, least: int) -> None:
        if not 0 < least <= int(db.call("HGET", key, field) or 0):
            raise raftkv.Refused("too small")
        db.call("HSET", key, "result", compute(db, key))

    return extension


_numbers = itertools.count()

sound = on_a_field("sound", lambda db, key: db.random.random() + db.date_ms)
clock = on_a_field("clock", lambda db, key: time.time())
chance = on_a_field("chance", lambda db, key: random.random())
salted = on_a_field("salted", lambda db, key: hash(key))
environment = on_a_field("environment", lambda db, key: os.environ.get("HOME", ""))
counter = on_a_field("counter", lambda db, key: next(_numbers))
set_order = on_a_field("order", lambda db, key: b",".join(set(db.call("HKEYS", key))))
raising = on_a_field("raising", lambda db, key: {}[key])
half_done = on_a_field("half", lambda db, key: db.call("HINCRBY", key, "calls", 1) + db.call("LLEN", key))

reading = raftkv.Extension("reading")


@reading.read
def distinct(db: raftkv.DatabaseHandle, key: bytes) -> list[bytes]:
    return list(set(db.call("LRANGE", key, 0, -1)))


encoding = raftkv.Extension("encoding")


@encoding.type
class Tags(set):
    def to_chunks(self):
        return list(self)

    @classmethod
    def from_chunks(cls, chunks, version):
        return cls(chunks)


@encoding.write
def tag(db: raftkv.DatabaseHandle, key: bytes, name: bytes) -> None:
    db.put(key, Tags({name, *(db.get(key, Tags) or ())}))


guarded = raftkv.Extension("guarded")


@guarded.write
def stamp(db: raftkv.DatabaseHandle, key: bytes, word: str) -> None:
    if word != "please":
        raise raftkv.Refused("say please")
    db.call("SET", key, time.time())


class Notes(raftkv.Machine):
    notes: raftkv.Map[str, float]

    @raftkv.write
    def note(self, name: str) -> None:
        self.notes[name] = 1.0


class ClockInVersion2(Notes):
    version = 2

    def note(self, name: str) -> None:
        self.notes[name] = time.time() if self.context.version >= 2 else 1.0


class ClockInMigration(Notes):
    version = 2

    @raftkv.migrate(version=2)
    def stamp(self) -> None:
        self.notes["migrated"] = time.time()


class StateInArray(Notes):
    def __init__(self):
        self._calls = array.array("q", [0])

    def note(self, name: str) -> None:
        self._calls[0] += 1

    @raftkv.read
    def calls(self) -> int:
        return self._calls[0]


class ChanceInSetup(Notes):
    @raftkv.read
    def draw(self) -> float:
        return random.random()

    def setup(self):
        self.notes["first"] = random.random()


class UndeclaredState(Notes):
    def __init__(self):
        self._numbers = itertools.count()

    def note(self, name: str) -> None:
        self.notes[name] = next(self._numbers)


class SetInEffect(Notes):
    def note(self, name: str) -> None:
        super().note(name)
        self.tell(list(set(self.notes)))

    @raftkv.effect
    def tell(self, names): ...
