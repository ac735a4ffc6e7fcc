"""Lets a member run without an active extension, as long as no key and no log entry needs it.

Once no member loads the extension, the log deactivates it (`replica/system/schemas.py`). Until then, placeholders for
its commands stop the member, because it would otherwise skip a write that the others execute.
"""

from collections.abc import Iterable
from functools import cache

from raftkv.commands.replies import Reply, printable, unknown_command
from raftkv.commands.specs import Spec, Specs
from raftkv.machine.extensions import missing_command, missing_extension
from raftkv.machine.schemas.schema import CodeSchema, CommandShape
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.extension_settings import SettingRange
from raftkv.redis.extensions.extension import Definition
from raftkv.redis.types.module.value import MODULE, ModuleValue


@cache
def placeholder(schema: CodeSchema) -> Definition:
    return Definition(
        name=schema.extension,
        version=(schema.version, 0),
        commands={},
        types={},
        specs=tuple(_spec(schema, each) for each in schema.commands),
        procedures={},
        view=None,
        module=(schema.extension, schema.version),
        settings={name: SettingRange(default, maximum) for name, default, maximum in schema.settings},
        migrations={},
    )


def _spec(schema: CodeSchema, shape: CommandShape) -> Spec:
    writes, first_key, last_key, key_step, *_ = (*shape.routing, 1)
    flags, access = ("write", "RW access update") if writes else ("readonly", "RO access")
    command = Specs(MODULE, acl=" ".join((schema.extension, *shape.categories)), in_redis=False)

    @command(shape.name, shape.arity, f"{flags} module", keys=f"{access} at {first_key} to {last_key} by {key_step}")
    def refuse(db: Database, argv: list[bytes]) -> Reply:
        if db.keyspace.entry is None:
            return unknown_command(argv)
        raise missing_command(schema, shape.name)

    return command.specs[0]


def check_no_keys(keyspace: Keyspace, missing: Iterable[CodeSchema]) -> None:
    """Check that no key has a type of the missing extensions. Raises WrongMachine."""
    owners = {each.name: schema for schema in missing for each in schema.types}
    for database in keyspace.with_hidden if owners else ():
        for key, value in database.values.items():
            if type(value) is ModuleValue and value.type_name in owners:
                raise missing_extension(
                    owners[value.type_name],
                    f"first delete all keys of the type {value.type_name}, such as {printable(key)!a}",
                )
