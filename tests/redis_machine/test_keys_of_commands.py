"""A command uses only the keys that the rules for users look at. Otherwise a user could read or change other keys.

``python -m tests.redis_machine.test_keys_of_commands 1000000 7`` executes a million random commands, made from seed
7. redis-server 7.0 has three commands that fail here (`_overlooked` in `raftkv/acl/rights.py`).
"""

import sys
from random import Random
from typing import Any, Final

import pytest

from raftkv.acl.rights import _option_for_other_keys, _overlooked
from raftkv.commands.command import Command
from raftkv.commands.keys import keys_of
from raftkv.commands.replies import Error
from raftkv.machine.interface import Context
from raftkv.redis.machine import RedisMachine
from raftkv.redis.registry import SPECS

FILLING: Final = """
    SET a 1 | SET get 5 | SET # hello | RPUSH l 1 2 3 | RPUSH by 3 1 2 | SADD s 1 2 3 | SADD limit a b | ZADD z 1 a 2 b
    ZADD 1 1 a 2 b | GEOADD 2 13.3 38.1 a 15.0 37.5 b | HSET h a 1 b 2 | XADD x 1-1 a 1 | XADD streams 1-1 a 1
    XGROUP CREATE x g 0 | XGROUP CREATE streams g 0 | XADD count 1-1 a 1
"""
KEYS: Final = b"a get # l by s limit z 1 2 h x streams count store new".split()
WORDS: Final = b"""
    0 1 2 3 -1 0-1 $ > * + - ( [ a b g m km u8 store get by limit nosort asc alpha streams group block count noack set
    incrby overflow sat ex px nx xx gt lt ch incr weights aggregate sum withscores withcoord storedist rev byscore bylex
    fromlonlat frommember byradius bybox left right rank maxlen minid ~ justid time retrycount force lastid mkstream
    and not keepttl persist replace db idx len withvalues match
""".split()
ANY_KEY: Final = frozenset({"keys", "scan", "randomkey", "flushall", "flushdb", "swapdb"})
"""These commands have no keys of their own. Only the rules for commands decide about them, as in Redis."""

COMMANDS: Final = [
    each
    for spec in SPECS
    for each in spec.subcommands or (spec,)
    if spec.name not in ANY_KEY and spec.group != "scripting"
]


class Watched(dict[bytes, Any]):
    """The keys of a database. Notes which of them are used."""

    def __init__(self, values: Any) -> None:
        super().__init__(values)
        self.used: set[object] = set()

    def get(self, key: bytes, default: Any = None) -> Any:
        self.used.add(key)
        return super().get(key, default)

    def pop(self, key: bytes, *default: Any) -> Any:
        self.used.add(key)
        return super().pop(key, *default)

    def __contains__(self, key: object) -> bool:
        self.used.add(key)
        return super().__contains__(key)

    def __getitem__(self, key: bytes) -> Any:
        self.used.add(key)
        return super().__getitem__(key)

    def __setitem__(self, key: bytes, value: Any) -> None:
        self.used.add(key)
        super().__setitem__(key, value)


def random_command(random: Random) -> tuple[Command, list[bytes]]:
    spec = random.choice(COMMANDS)
    name = spec.name.encode().split(b"|")
    more = max(0, abs(spec.arity) - len(name)) + random.choice((0, 0, 1, 1, 2, 3, 4, 5, 6)) * (spec.arity < 0)
    return spec, [*name, *(random.choice(KEYS if random.random() < 0.4 else WORDS) for _ in range(more))]


def find_way(rounds: int, seed: int) -> list[str]:
    """Return commands that have used other keys."""
    random, found = Random(seed), []
    for number in range(rounds):
        if number % 200 == 0:
            machine = RedisMachine()
            filling = [line.encode().split() for line in FILLING.replace("\n", "|").split("|") if line.strip()]
            machine.handle_write(Context(index=1, term=1, time_ms=1, seed=1), filling)
        spec, argv = random_command(random)
        database = machine.keyspace.databases[0]
        database.values = watched = Watched(database.values)
        context = Context(index=number + 2, term=1, time_ms=1, seed=number, version=machine.version)
        [reply] = machine.handle_write(context, [list(argv)])
        if isinstance(reply, Error) and not reply.text.startswith("WRONGTYPE"):
            continue
        if spec.name.startswith("sort") and _option_for_other_keys(argv):
            continue  # needs the right to read all keys
        allowed = {*(key for key, _ in keys_of(spec, argv) or ()), *_overlooked(spec.name, argv)}
        if watched.used - allowed:
            found.append(f"{argv} uses {watched.used - allowed}")
    return found


@pytest.mark.slow
def test_commands_use_only_the_keys_that_rules_look_at() -> None:
    assert find_way(rounds=5000, seed=1) == []


if __name__ == "__main__":
    sys.exit("\n".join(find_way(int(sys.argv[1]), int(sys.argv[2]))))
