"""Reports the calls of a script to the statistics, the observers of keys, the queues of blocked clients, and caches.

Members differ in what they report, so these wrappers must take no steps and change no reply.
"""

from raftkv.commands.command import Command, Kind
from raftkv.commands.replies import Error, Reply
from raftkv.redis.engine.database import Database, Handler
from raftkv.redis.lookups import counting, reads_one_key
from raftkv.redis.scripting.calls import ScriptCommand


def reporting(
    name: bytes, command: ScriptCommand, *, is_counted: bool, is_observed: bool, is_awaited: bool, is_tracked: bool
) -> Handler:
    handler = _counted(name, command) if is_counted else command.handler
    if is_tracked and command.spec is not None:
        handler = _noting_reads(command.spec, handler)
    if is_awaited and command.spec is not None and command.spec.kind is Kind.WRITE:
        handler = _noting_awaited(command.spec, handler)
    return _observed(handler) if is_observed else handler


def _counted(name: bytes, command: ScriptCommand) -> Handler:
    handler, spec = command.handler, command.spec
    has_one_lookup = spec is not None and reads_one_key(spec)
    if spec is not None and not has_one_lookup:
        handler = counting(spec, handler)

    def call(db: Database, argv: list[bytes]) -> Reply:
        meter = db.keyspace.meter
        figures = meter.known.get(name) or meter.figures_of(argv)
        if not figures.script_calls:
            meter.called_by_scripts.append(figures)
        figures.script_calls += 1
        if has_one_lookup:
            if db.peek_stored(argv[1]) is None:
                meter.keys_missing += 1
            else:
                meter.keys_found += 1
        try:
            reply = handler(db, argv)
        except Exception:
            figures.script_failures += 1
            raise
        if type(reply) is Error:
            figures.script_failures += 1
        return reply

    return call


def _observed(handler: Handler) -> Handler:
    def call(db: Database, argv: list[bytes]) -> Reply:
        keyspace = db.keyspace
        if keyspace.observers is not None:
            keyspace.observers.on_command(db.number, argv, not keyspace.is_scripting)
        return handler(db, argv)

    return call


def _noting_reads(spec: Command, handler: Handler) -> Handler:
    def call(db: Database, argv: list[bytes]) -> Reply:
        caller = db.keyspace.host.runner.caller
        if caller.reads is not None and "readonly" in spec.meant(argv).flags:
            caller.reads.add(caller.keys.named_keys(argv))
        return handler(db, argv)

    return call


def _noting_awaited(spec: Command, handler: Handler) -> Handler:
    """Wrap a handler so that it notes the awaited keys that a script may write. If a command has several keys, any
    argument counts as one."""
    has_keys = any(each.key_specs for each in (spec, *spec.subcommands))
    stop = 2 if spec.keys == (1, 1, 1) and len(spec.key_specs) == 1 else None

    def call(db: Database, argv: list[bytes]) -> Reply:
        writes = db.keyspace.script_writes
        if not has_keys:
            writes.is_all = True
        for key in argv[1:stop]:
            if key in writes.awaited:
                writes.keys[key] = None
        return handler(db, argv)

    return call
