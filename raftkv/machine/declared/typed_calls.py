"""Turn a call of a declared method into a command, and its reply into the method's return type.

    invoke(Locks.acquire, "printer", "alice", ttl_ms=500)    ->    lock.acquire printer alice TTL_MS 500

This is the inverse of `signatures.py` and `returned_values.py`.
"""

import inspect
from collections.abc import Callable, Generator, Mapping, Sequence
from typing import Any, Concatenate, cast, get_args, get_origin

from raftkv.machine.declared.argument_types import argument_type
from raftkv.machine.declared.signatures import DECLARE, SIGNATURE, Signature, is_flag
from raftkv.machine.declared.typed_replies import AmbiguousReply, typed_reply

type Declared[**P, R] = Callable[Concatenate[Any, P], R]
"""The function of a command. Its first parameter is the machine, or the database of an extension."""

type DeclaredSteps[**P, R] = Callable[Concatenate[Any, P], Generator[Any, Any, R]]
"""The function of a procedure that is a generator. Its result is what the generator returns."""


class TypedCall[R]:
    """One call. `argv` is its command. Raises TypeError if the arguments do not fit the function."""

    def __init__(self, function: Callable[..., R], arguments: Sequence[Any], options: Mapping[str, Any]) -> None:
        if hasattr(function, DECLARE) and not hasattr(function, SIGNATURE):
            getattr(function, DECLARE)()
        signature = getattr(function, SIGNATURE, None)
        if signature is None or inspect.ismethod(function):
            raise TypeError(
                f"{function!r} is not a command: pass a method of a machine's class, such as Counter.incr, or a"
                " function of an extension"
            )
        self._signature: Signature = signature
        try:
            bound = self._signature.parameters.bind(*arguments, **options)
            self.argv = [self._signature.name.encode(), *_encode_all(bound)]
        except TypeError as error:
            raise TypeError(f"{function.__qualname__}(): {error}") from None

    def result(self, reply: Any) -> R:
        """Convert the command's reply. Raises TypeError if it does not have the declared type."""
        try:
            returns = _result_type(self._signature)
            if returns is type(None):  # also without an annotation
                return cast(R, None if reply == b"OK" else reply)
            return cast(R, typed_reply(reply, returns))
        except NameError as error:
            problem = f"has an unknown type: {error}. Import its types at module level"
        except AmbiguousReply:
            problem = (
                f"fits several alternatives of {inspect.formatannotation(returns)}. Let them differ in the names of"
                " their fields, or in a field with a Literal type"
            )
        except ValueError:
            problem = (
                f"is not of type {inspect.formatannotation(returns)}. Check the annotation, and the version that the"
                " members run"
            )
        raise TypeError(f"'{self._signature.name}' was executed, but its reply {reply!r:.200} {problem}")


def _result_type(signature: Signature) -> Any:
    returns = signature.returns
    if signature.is_of_procedure and get_origin(returns) is Generator:
        return (*get_args(returns), None, None, None)[2] or type(None)
    return returns


def _encode_all(bound: inspect.BoundArguments) -> list[bytes]:
    given = bound.arguments
    argv: list[bytes] = []
    omitted: list[inspect.Parameter] = []
    for name, parameter in bound.signature.parameters.items():
        encoded = _encode_parameter(parameter, given[name]) if name in given else []
        if encoded:
            # Arguments are recognized by position, so only the last ones can be left out.
            argv += [_encode_default(each, name) for each in omitted]
            argv += encoded
            omitted.clear()
        elif parameter.kind is not parameter.KEYWORD_ONLY:
            omitted.append(parameter)
    return argv


def _encode_parameter(parameter: inspect.Parameter, value: Any) -> list[bytes]:
    if value is None and parameter.default is None:
        return []
    if parameter.kind is parameter.VAR_POSITIONAL:
        return [_encode(parameter, each) for each in value]
    encoded = _encode(parameter, value)
    if parameter.kind is not parameter.KEYWORD_ONLY:
        return [encoded]
    token = parameter.name.upper().encode()
    if is_flag(parameter, parameter.annotation):
        return [token] if value else []
    return [token, encoded]


def _encode_default(parameter: inspect.Parameter, following: str) -> bytes:
    if parameter.default is None:
        raise TypeError(f"{parameter.name!r} needs a value if {following!r} has one, because None cannot be sent")
    return _encode(parameter, parameter.default)


def _encode(parameter: inspect.Parameter, value: Any) -> bytes:
    _, accepted, encode, *_ = argument_type(parameter.annotation)
    if not isinstance(value, accepted):
        raise TypeError(f"{parameter.name!r} must be {accepted[0].__name__}, not {type(value).__name__}")
    return encode(value)
