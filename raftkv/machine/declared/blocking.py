"""Blocking commands of a declared machine: ``@write(wait_until=condition)``.

The *condition* is a method that only reads, and takes some of the command's arguments. Clients with the same condition
and arguments form one queue at the leader (`replica/parts/blocking/queue.py`). The leader evaluates the condition once
per queue, and again after each entry that changes what it has read (`dependencies.py`). If it holds, the next entry
names the first clients. The leader then evaluates it again for each of them, and executes the command only if it
still holds.

A client that wants to wait always joins its queue, even if the condition holds already. A first try as an ordinary
write would overtake the queue, and could not tell a false condition from a command that returns None.
"""

import inspect
import typing
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final

import msgspec

from raftkv.commands.refusals import Refused
from raftkv.machine.declared.annotations import bare_signature, without_metadata
from raftkv.machine.declared.dependencies import Dependencies
from raftkv.machine.declared.signatures import DeclarationError, Signature, is_union
from raftkv.machine.waiting import KeylessWaiting, Waiter

TIMEOUT: Final = "timeout_ms"


class Condition:
    """What one command waits for."""

    def __init__(self, cls: type, declared: Callable[..., object], command: Signature, where: str) -> None:
        """`where` names the command's method in errors. Raises DeclarationError."""
        if not inspect.isfunction(declared) or inspect.iscoroutinefunction(declared):
            raise DeclarationError(f"{where}: wait_until must be a method that is not async, not {declared!r}")
        self._function = _overridden(cls, declared)
        self._command = command
        self._names = list(bare_signature(self._function).parameters)[1:]
        parameters = command.parameters.parameters
        for name in self._names:
            if name not in parameters:
                raise DeclarationError(f"{where} has no parameter {name!r}, which its condition takes")
        self._defaults = {name: each.default for name, each in parameters.items() if each.default is not each.empty}
        self._positional = [name for name, each in parameters.items() if each.kind < each.VAR_POSITIONAL]
        self._rest = next((name for name, each in parameters.items() if each.kind is each.VAR_POSITIONAL), None)
        timeout = parameters.get(TIMEOUT)
        if timeout is None or without_metadata(timeout.annotation) is not int or timeout.kind is timeout.VAR_POSITIONAL:
            raise DeclarationError(f"{where} blocks, so it needs a parameter such as {TIMEOUT}: int | None = None")
        if not is_union(command.returns) or type(None) not in typing.get_args(command.returns):
            raise DeclarationError(f"{where} replies null at its timeout, so it needs a result such as -> bool | None")

    def holds(self, machine: object, /, *arguments: Any, **options: Any) -> bool:
        """Takes the arguments of the command's method."""
        values = self._by_name(arguments, options)
        return bool(self._function(machine, **{name: values[name] for name in self._names}))

    def timeout_ms(self, argv: list[bytes]) -> int | None:
        """Return the timeout argument of a blocking call. See `Command.wait_ms`."""
        if not self._command.fits(len(argv)):
            return None  # as an ordinary write, it gets the usual error
        timeout_ms: int | None = self._by_name(*self._command.convert(argv))[TIMEOUT]
        if timeout_ms is not None and timeout_ms < 0:
            raise Refused("timeout is negative")
        return timeout_ms

    def queue_of(self, argv: list[bytes]) -> bytes:
        """Return a name that is equal for commands that wait for the same thing. Only this process uses it."""
        values = self._by_name(*self._command.convert(argv))
        return msgspec.msgpack.encode([id(self._function), *(values[name] for name in self._names)])

    def _by_name(self, arguments: Sequence[Any], options: dict[str, Any]) -> Mapping[str, Any]:
        """`inspect.Signature.bind` would take longer than most conditions."""
        values = self._defaults | options
        values.update(zip(self._positional, arguments, strict=False))
        if self._rest is not None:
            values[self._rest] = tuple(arguments[len(self._positional) :])
        return values


def _overridden(cls: type, function: Callable[..., object]) -> Callable[..., object]:
    """Return the method of `cls` that overrides `function`, or else `function`."""
    name = function.__name__
    is_method = any(vars(base).get(name) is function for base in cls.__mro__)
    return getattr(cls, name) if is_method else function


class ConditionWaiting(KeylessWaiting):
    """Blocks each client until the condition of its command holds, or its timeout ends.

    `conditions`: by the command's name. `is_ready`: whether a command would get a reply in the present state. It
    reads through the proxy of `dependencies`.
    """

    def __init__(
        self, conditions: Mapping[bytes, Condition], is_ready: Callable[[list[bytes]], bool], dependencies: Dependencies
    ) -> None:
        self._conditions = conditions
        self._is_ready = is_ready
        self._dependencies = dependencies

    def awaited_keys(self, command: list[bytes]) -> list[bytes]:
        return [self._conditions[command[0].lower()].queue_of(command)]

    def can_serve(self, waiter: Waiter) -> bool:
        self._dependencies.reads.clear()
        if self._is_ready(waiter.command):
            return True
        self._dependencies.sleep(*self.awaited_keys(waiter.command))
        return False

    def on_queue_added(self, key: bytes) -> None:
        self._dependencies.add(key)

    def on_queue_removed(self, key: bytes) -> None:
        self._dependencies.remove(key)

    def queues_to_check(self) -> Collection[bytes]:
        self._dependencies.check_attributes()
        return self._dependencies.awake
