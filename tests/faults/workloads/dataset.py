"""Database 0 gets keys of all types. A client turns each key into what another one was at first, so values of all
types change while they are copied. After each fault, all keys are compared with what the client has left.
"""

import threading
import time
from dataclasses import dataclass
from typing import NamedTuple

from raftkv.commands.keys import hash_slot
from tests.faults.connection import Command, failed
from tests.faults.workloads.base import PAUSE_S, Workload
from tests.import_export.content import DAY_MS, PIPELINE, about_keys, ask_all, commands_of, fill
from tests.integration.cluster import Client

PREFIXES = (b"key:", b"hll:", b"large ")


def commands_for(number: int) -> list[Command]:
    """Like `commands_of`, but the first field of some hashes expires."""
    expiring = [("HPEXPIRE", f"key:{number}", DAY_MS - number, "FIELDS", 1, "field 0")] if number % 21 == 1 else []
    return commands_of(number) + expiring


class Key(NamedTuple):
    """ends_ms: the dates at which the key and its first field end, or a negative number."""

    digest: int
    ends_ms: tuple[int, ...]


def _own_names(client: Client) -> set[bytes]:
    found = set()
    cursor = b"0"
    while True:
        cursor, names = client("SCAN", cursor, "COUNT", 10_000)
        found.update(name for name in names if name.startswith(PREFIXES))
        if cursor == b"0":
            return found


def read_keys(client: Client) -> dict[bytes, Key]:
    """Read slot by slot, because a pipeline is slow if it often switches shards."""
    found = {}
    names = sorted(_own_names(client), key=hash_slot)
    for page in (names[at : at + PIPELINE] for at in range(0, len(names), PIPELINE)):
        about = about_keys(client, 0, page)
        hashes = [name for name in page if about[0, name][0] == b"hash"]
        replies = ask_all(client, [("HPEXPIRETIME", name, "FIELDS", 1, "field 0") for name in hashes])
        fields = dict(zip(hashes, replies, strict=True))
        for (_, name), (kind, end_ms, *rest) in about.items():
            found[name] = Key(hash(repr((kind, rest))), (end_ms, *fields.get(name, ())))
    return found


DATE_ERROR_MS = 100
"""Each group turns its running time into dates by itself."""


def assert_kept(expected: dict[bytes, Key], found: dict[bytes, Key], later_ms_max: float) -> None:
    assert expected.keys() == found.keys(), f"lost or new: {list(expected.keys() ^ found.keys())[:5]}"
    for name, key in expected.items():
        assert key.digest == found[name].digest, f"{name!r} has another value"
        for old, new in zip(key.ends_ms, found[name].ends_ms, strict=True):
            is_kept = new == old if old < 0 else old - DATE_ERROR_MS <= new <= old + later_ms_max
            assert is_kept, f"{name!r} ended at {old}, and ends at {new}"


@dataclass
class Dataset(Workload):
    """Keys of all types. They keep their values, and no key or field expires earlier than before."""

    keys: int = 2000

    def prepare(self):
        self._began_s = time.monotonic()
        with self.bed.admin() as client:
            for first in range(0, self.keys, PIPELINE):
                numbers = range(self.keys)[first : first + PIPELINE]
                ask_all(client, [command for number in numbers for command in commands_for(number)])
            fill(client, 0)
            self._first = read_keys(client)
        self._expected = dict(self._first)
        self._lock = threading.Lock()

    def clients(self):
        [connection] = self.bed.connect(1, roams=True)
        return [self._replace_keys(connection, self.bed.new_random())]

    def _replace_keys(self, connection, random):
        for number in random.sample(range(self.keys), self.keys):
            with self._lock:
                self._replace(connection, number, random.randrange(self.keys))
            if number % 20 == 0:
                connection.hang_up()
            yield PAUSE_S
        while True:
            assert connection.ask("EXISTS", f"key:{random.randrange(self.keys)}") != 0, "a key is lost"
            yield PAUSE_S

    def _replace(self, connection, number, model):
        name, other = f"key:{number}", f"key:{model}"
        of_other = [argv for argv in commands_for(model) if other in argv]
        commands = [tuple(name if word == other else word for word in argv) for argv in of_other]
        self.bed.wait(f"{name} is replaced", lambda: not failed(connection.transact(("DEL", name), *commands)))
        self._expected[name.encode()] = self._first[other.encode()]
        self.bed.count("keys replaced")

    def after_fault(self):
        self.check()

    def check(self):
        with self._lock, self.bed.admin() as client:
            found = read_keys(client)
            assert_kept(self._expected, found, later_ms_max=1000 * (time.monotonic() - self._began_s))
        self.bed.log(f"{len(found)} keys are as expected")
