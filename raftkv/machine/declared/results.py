"""`then`: a durable effect returns the write that records its result. `replica/effect_results.py` logs that write.

An effect runs only at the leader, outside of any entry, so it cannot store a result, such as a payment's receipt, in
the replicated state itself.
"""

import inspect
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error, unknown_command, wrong_arity
from raftkv.machine.declared.machine import Machine, declared_machine
from raftkv.machine.declared.signatures import SIGNATURE
from raftkv.machine.declared.typed_calls import TypedCall
from raftkv.machine.interface import Effect, StateMachine


class ResultNotRecorded(Exception):
    """The write that an effect has returned was refused, or has raised an exception. Or it has returned none,
    although it has called `then`."""


class ThenWatch:
    """Tells whether the present task, or code that it has offloaded, calls `then` from now on."""

    def __init__(self) -> None:
        self.was_called = False
        _watch.set(self)

    def require_no_call(self) -> None:
        """Raise ResultNotRecorded if an effect that has returned no write has called `then`."""
        if self.was_called:
            raise ResultNotRecorded(
                "the effect has called raftkv.then, but has not returned its value. Return that of one call"
            )


_watch: Final = ContextVar[ThenWatch | None]("raftkv.then", default=None)


@dataclass(frozen=True)
class Then:
    """What `then` returns, for the annotation of an effect. `argv` is the write's command."""

    argv: list[bytes]


def then[**P](command: Callable[P, object], /, *arguments: P.args, **options: P.kwargs) -> Then:
    """Record the result of a durable effect: ``return raftkv.then(self.paid, number, receipt)``.

    `command` is a `@write` method. It takes effect in the same step that completes the effect, so exactly
    once. If it is refused or raises, the effect has failed, and runs again. The same holds if the effect does not
    return this value.

    Raises TypeError if the arguments do not fit, or if `command` is a read or a blocking command.
    """
    if not (inspect.ismethod(command) and isinstance(command.__self__, Machine) and hasattr(command, SIGNATURE)):
        raise TypeError("then() takes a @write method of the machine, and then its arguments: then(self.paid, number)")
    argv = TypedCall(command.__func__, arguments, options).argv
    if refusal := result_refusal(command.__self__, argv):
        raise TypeError(refusal.text.removeprefix("ERR "))
    if (watch := _watch.get()) is not None:
        watch.was_called = True
    return Then(argv)


def write_in(returned: object, effect: Effect) -> list[bytes] | None:
    """Return the command in the return value of an effect, if it has one. Raises TypeError."""
    if not isinstance(returned, Then):
        return None
    if not effect.durable:
        raise TypeError(
            f"the effect {effect.name!r} has run, but its result was not recorded: then() needs durable=True"
        )
    return returned.argv


def result_refusal(machine: StateMachine, argv: list[bytes]) -> Error | None:
    """Why this command cannot record a result. Only an error of a `Machine`'s plain write is certain to have changed
    nothing, and is known to the members that want no replies."""
    if declared_machine(machine) is None:
        return Error("ERR only a raftkv.Machine can record the result of an effect")
    spec = machine.commands.get(argv[0].lower()) if argv else None
    if spec is None:
        return unknown_command(argv)
    if spec.kind is not Kind.WRITE or "blocking" in spec.flags:
        return Error(f"ERR {spec.name!r} cannot record a result: use a @write method without wait_until")
    return None if spec.takes(len(argv)) else wrong_arity(spec.name)
