"""Apply entries with whichever raftkv is on the path, for `test_against_releases.py`. Reads and writes a pickle.

It must run with every release, so it imports nothing from `tests`, and looks for what they have named differently.
"""

import inspect
import pickle
import runpy
import sys
from importlib import import_module
from pathlib import Path

import raftkv
from raftkv.wire.resp_encode import encode

EXTENSIONS_SINCE = 13
IS_FIRST_RELEASE = Path(raftkv.__file__).with_name("machines").is_dir()
Context = import_module("raftkv.machines.interface" if IS_FIRST_RELEASE else "raftkv.machine.interface").Context
CONTEXT_FIELDS = set(inspect.signature(Context).parameters)


def make_machine(name, version):
    if IS_FIRST_RELEASE:
        return import_module("raftkv.machines.redis.machine").RedisMachine()
    loading, settings = import_module("raftkv.server.machine_loading"), import_module("raftkv.settings").Settings()
    if name == "ledger":
        ledger = runpy.run_path(str(Path(__file__).parents[1] / "support/released_ledger.py"), run_name="ledger")
        return loading.ready(ledger["Ledger"](), settings)
    machine = loading.make_machine(settings)
    if version >= EXTENSIONS_SINCE:
        extensions = machine.inspection_part.extensions
        extensions.activate({name: versions for name, versions in extensions.newest.items() if versions[0] == 1})
    return machine


def cost_of(machine):
    """Return the cost units of the last entry. None: this machine counts none."""
    budget = getattr(getattr(machine, "keyspace", None) or getattr(machine, "space", None), "budget", None)
    return getattr(budget, "units", getattr(budget, "steps", None))


def play(name, version, entries):
    """Yield the reply and the cost of each entry, and a snapshot in place of each None."""
    machine = make_machine(name, version)
    for index, entry in enumerate(entries, 1):
        if entry is None:
            yield [bytes(chunk) for chunk in machine.snapshot()]
            continue
        argv, fields = entry
        fields = {"index": index, "term": 1, "seed": index, "version": version} | fields
        context = Context(**{field: value for field, value in fields.items() if field in CONTEXT_FIELDS})
        [reply] = machine.handle_write(context, [argv])
        yield encode(reply, True), cost_of(machine)


if __name__ == "__main__":
    results = list(play(*pickle.load(sys.stdin.buffer)))
    pickle.dump((raftkv.__file__, results), sys.stdout.buffer)
