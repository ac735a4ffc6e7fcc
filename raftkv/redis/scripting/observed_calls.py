"""Reports the calls of a script to the statistics and to the observers of keys.

Members differ in what they report, so these wrappers must take no steps and change no reply.
"""

from __future__ import annotations

from raftkv.commands.replies import Error, Reply
from raftkv.redis.engine.database import Database, Handler
from raftkv.redis.lookups import FREQUENT, counting
from raftkv.redis.scripting.calls import ScriptCommand


def reporting(name: bytes, command: ScriptCommand, *, is_counted: bool, is_observed: bool) -> Handler:
    handler = command.handler
    if is_counted and command.spec is not None:
        handler = counting(command.spec, handler)
    if is_counted:
        handler = _counted(name, handler)
    return _observed(handler) if is_observed else handler


def _counted(name: bytes, handler: Handler) -> Handler:
    is_frequent_read = name.lower().decode() in FREQUENT  # `counting` leaves these out

    def call(db: Database, argv: list[bytes]) -> Reply:
        meter = db.keyspace.meter
        figures = meter.known.get(name) or meter.figures_of(argv)
        meter.script_calls[figures] += 1
        if is_frequent_read:
            if db.peek_stored(argv[1]) is None:
                meter.keys_missing += 1
            else:
                meter.keys_found += 1
        try:
            reply = handler(db, argv)
        except Exception:
            meter.script_failures[figures] += 1
            raise
        if reply.__class__ is Error:
            meter.script_failures[figures] += 1
        return reply

    return call


def _observed(handler: Handler) -> Handler:
    def call(db: Database, argv: list[bytes]) -> Reply:
        keyspace = db.keyspace
        if keyspace.observers is not None:
            keyspace.observers.on_command(db.number, argv, not keyspace.is_scripting)
        return handler(db, argv)

    return call
