"""Route commands and run scripts with whichever raftkv is on the path, for `test_placement_against_release.py`."""

import pickle
import sys
from inspect import signature
from types import SimpleNamespace

import raftkv
from raftkv.commands import slots
from raftkv.commands.slots import DatabaseOwner
from raftkv.machine.interface import Context
from raftkv.redis.machine import RedisMachine
from raftkv.sharding.placement import Placement
from raftkv.sharding.scripts.calls import lacks_script
from raftkv.wire.resp_encode import encode

VERSION = 15
CROSSES_SLOTS = {"crosses_slots": True} if "crosses_slots" in signature(Placement).parameters else {}
"""Only releases have this argument."""

SHARDED = "sharded" if hasattr(slots, "SHARDED") else "spread"
"""The word in the names of this checkout."""


def routes(placement, store, commands, databases):
    of_each = placement.routes_of(commands, databases)
    alone = [placement.route_of(argv, databases.get(at, 0)) for at, argv in enumerate(commands)]
    common = placement.group_of_plain(commands, databases)
    assert common is None or set(alone) == {common}, commands
    return repr([of_each, alone, lacks_script(store, SimpleNamespace(commands=commands, databases=databases))])


def play(cached_script, cases):
    """A case has the owner of database 0, batches to route, and scripts to run in group 1."""
    machine = RedisMachine()
    keyspace, context = machine.keyspace, Context(index=1, term=1, time_ms=1, seed=1, version=VERSION)
    machine.handle_write(context, [[b"SCRIPT", b"LOAD", cached_script]])
    for runs, prefixes, batches, scripts in cases:
        owner = DatabaseOwner(getattr(slots, SHARDED.upper()), 1, runs, prefixes)
        owners = {0: owner, 1: DatabaseOwner(2, 1)}
        placement = Placement(owners, 3, keyspace.registry.routing_keys, **CROSSES_SLOTS)
        for commands, databases in batches:
            yield routes(placement, keyspace.scripts, commands, databases)
        keyspace.group = 1
        setattr(keyspace, SHARDED, {0: owner})
        for argv in scripts:
            keyspace.missed_keys = []
            [reply] = machine.handle_write(context, [argv])
            yield encode(reply, True), keyspace.budget.units, keyspace.missed_keys


if __name__ == "__main__":
    results = list(play(*pickle.load(sys.stdin.buffer)))
    pickle.dump((raftkv.__file__, results), sys.stdout.buffer)
