"""What programs and settings files for earlier versions call by another name. raftkv itself uses only the new names.

If you rename something that users write, add its old name here.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import wraps
from operator import attrgetter
from typing import Any, Final

SETTINGS: Final[Mapping[str, tuple[str, str]]] = {
    "client-output-buffer-bytes-max": ("client.pubsub_buffer_limit", "{} 0 0"),
}
"""Old setting, as a flag spells it -> (new setting, its value as text). ``{}`` stands for the value of the old one."""

COMMAND_LINE: Final[Mapping[str, str]] = {"group": "shard", "groups": "shards", "nodes": "members"}
"""Old command or option, without dashes -> the new one."""

HEARTBEAT_INTERVAL_MS: Final = 50
FRAME_BYTES_MAX: Final = 64 * 1024 * 1024
"""The defaults of version 0.1.0 that are lower than today's. Other settings must fit them (`config.py`)."""

MODULES: Final[Mapping[str, tuple[str, ...]]] = {
    "raftkv.machines.declared": ("raftkv.machine.declared.machine",),
    "raftkv.machines.digests": ("raftkv.machine.digests",),
    "raftkv.machines.fields": ("raftkv.machine.declared.fields",),
    "raftkv.machines.interface": ("raftkv.machine.interface", "raftkv.commands.command"),
    "raftkv.machines.marks": ("raftkv.machine.declared.decorators",),
    "raftkv.machines.numbers": ("raftkv.commands.numbers",),
    "raftkv.machines.redis": (),
    "raftkv.machines.redis.machine": ("raftkv.redis.machine",),
    "raftkv.machines.register": ("raftkv.machine.register",),
    "raftkv.machines.replies": ("raftkv.commands.replies",),
    "raftkv.machines.returned": ("raftkv.machine.declared.returned_values",),
    "raftkv.machines.signatures": ("raftkv.machine.declared.signatures",),
    "raftkv.machines.state": ("raftkv.machine.declared.state",),
    "raftkv.machines.strict": ("raftkv.machine.strict",),
    "raftkv.machines.values": ("raftkv.machine.declared.values",),
}
"""Old module -> the modules that have its names today. All of them are in `raftkv.machines` (`machines.py`)."""

NAMES: Final[Mapping[str, str]] = {
    "raftkv.Refusal": "raftkv.commands.refusals.Refused",
    "raftkv.errors.NoLeader": "raftkv.errors.NoLeaderFound",
    "raftkv.machines.digests.Hash": "raftkv.machine.digests.Hasher",
    "raftkv.machines.interface.NO_SCOPES": "raftkv.machine.interface.IN_DATABASE_0",
    "raftkv.machines.replies.Map": "raftkv.commands.replies.MapReply",
    "raftkv.machines.replies.Walk": "raftkv.commands.replies.LazyItems",
    "raftkv.machines.replies.own": "raftkv.commands.replies.as_replies",
    "raftkv.machines.replies.shown": "raftkv.commands.replies.printable",
    "raftkv.machines.signatures.Refusal": "raftkv.commands.refusals.Refused",
}
"""Old class, function or constant -> the new one."""


def find(module: str, name: str) -> Any:
    """Return what `name` in `module` is today. Python calls this for names that the module does not have. Raises
    AttributeError."""
    from importlib import import_module

    new = NAMES.get(f"{module}.{name}")
    for place in [f"{each}.{name}" for each in MODULES.get(module, ())] if new is None else [new]:
        owner, _, attribute = place.rpartition(".")
        with suppress(AttributeError):
            return getattr(import_module(owner), attribute)
    raise AttributeError(f"module {module!r} has no attribute {name!r}")


def in_command_line(word: str) -> str:
    """Return today's spelling of a command or an option."""
    name = word.removeprefix("--")
    return word.removesuffix(name) + COMMAND_LINE.get(name, name)


def attribute(name: str) -> Any:
    """For a class body: the attribute `name` by its old name."""
    return property(attrgetter(name), doc=f"An alias of `{name}`, for backward compatibility.")


def keep_attributes(old_owner: type, *new_owners: type) -> None:
    """Give a class back the public methods and values that have moved to other classes. Subclasses may override and
    call them."""
    for owner in new_owners:
        for name, value in vars(owner).items():
            if not name.startswith("_"):
                setattr(old_owner, name, value)


def pass_on(old_owner: type, part: str, contract: type) -> None:
    """Give a class back the methods of `contract`, which have moved to the object in its attribute `part`. Each calls
    this object. Subclasses may override and call them."""

    def passing_on(method: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(method)
        def passed_on(self: object, *arguments: Any, **named: Any) -> Any:
            return getattr(getattr(self, part) or contract(), method.__name__)(*arguments, **named)

        return passed_on

    for name, value in vars(contract).items():
        if callable(value) and not name.startswith("_"):
            setattr(old_owner, name, passing_on(value))
