"""A machine with one Map, and writes to it without a command."""

import raftkv
from raftkv.machine.declared.machine import executor_of
from raftkv.machine.interface import Context


def machine_of(value, key=int, **more):
    body = {"__module__": __name__, "__annotations__": {"rows": raftkv.Map[key, value]}}
    return type("Shop", (raftkv.Machine,), body | more)()


def entry():
    return Context(index=1, term=1, time_ms=1, seed=1)


def write(machine, function):
    reply = executor_of(machine).run_as_write(machine, context := entry(), "write", lambda _: function(machine.rows))
    return reply, context


def store(machine, row):
    """Store a row under the key 1, and return the entry's context."""
    return write(machine, lambda rows: rows.update({1: row}))[1]
