"""One `@effect` method of a `Machine` class, and the checks of its options at import."""

import inspect
import logging
from collections.abc import Callable, Container, Mapping
from functools import cached_property
from typing import Any, Final

from raftkv.machine.declared.annotations import annotations_of, bare_signature, without_metadata
from raftkv.machine.declared.decorators import EffectMark
from raftkv.machine.declared.effect_arguments import EffectArguments
from raftkv.machine.declared.signatures import DeclarationError, without_none

ERROR: Final = "error"
"""The parameter of a failure write that gets the class name of the exception."""

_log: Final = logging.getLogger("raftkv.machine")


class DeclaredEffect:
    def __init__(self, name: str, mark: EffectMark, method: Callable[..., Any]) -> None:
        self.name = name
        self.mark = mark
        self.method = method
        self.signature = bare_signature(method)
        self.wants_id = "effect_id" in self.signature.parameters

    @cached_property
    def parameters(self) -> EffectArguments:
        """Read at the first use, because the annotations may name later classes."""
        return EffectArguments(self.method)

    def check_options(self, writes: Mapping[str, Callable[..., Any]], where: str) -> None:
        """Refuse invalid or contradictory options of the effect.

        `writes`: the methods that can record a result, by name. Raises DeclarationError.
        """
        mark = self.mark
        for option, value in (("timeout_ms", mark.timeout_ms), ("max_attempts", mark.max_attempts)):
            if value is not None and not (type(value) is int and 1 <= value < 2**63):
                raise DeclarationError(f"{where}: {option} must be a positive 64-bit integer, not {value!r}")
        is_async = inspect.iscoroutinefunction(inspect.unwrap(self.method, stop=inspect.iscoroutinefunction))
        if mark.timeout_ms is not None and not is_async:
            raise DeclarationError(
                f"{where}: timeout_ms can only cancel an async method. Make it async, and call blocking code with"
                " raftkv.offload"
            )
        if mark.on_failure is not None and mark.max_attempts is None:
            raise DeclarationError(f"{where}: on_failure needs max_attempts and durable=True, or it would never run")
        if mark.max_attempts is not None and not mark.durable:
            raise DeclarationError(f"{where}: max_attempts needs durable=True, because other effects are never retried")
        if mark.on_failure is not None:
            if not isinstance(mark.on_failure, str) or mark.on_failure not in writes:
                raise DeclarationError(
                    f"{where}: on_failure must be the name of a @write method without wait_until, not"
                    f" {mark.on_failure!r}"
                )
            self._check_failure_write(writes[mark.on_failure], where)

    def _check_failure_write(self, write: Callable[..., Any], where: str) -> None:
        wanted = _typed_parameters(write)
        try:
            offered = {each.name: each for each in _typed_parameters(self.method, {each.name for each in wanted})}
        except NameError as error:
            raise DeclarationError(f"{where}: {error}; for on_failure, define its types at module level") from error
        for each in wanted:
            if mismatch := _mismatch(each, offered.get(each.name), is_last=each is wanted[-1]):
                raise DeclarationError(f"{where}: the parameter {each.name!r} of {self.mark.on_failure} {mismatch}")


def _mismatch(wanted: inspect.Parameter, offered: inspect.Parameter | None, *, is_last: bool) -> str:
    """Say why a parameter of a failure write cannot get the effect's parameter of the same name, if it cannot."""
    if wanted.name == ERROR:
        if offered is not None:
            return "is ambiguous, because the effect has one, too. Rename that of the effect"
        offered = inspect.Parameter(ERROR, inspect.Parameter.KEYWORD_ONLY, annotation=str)
    if offered is None:
        return f"is neither a parameter of the effect nor `{ERROR}: str`"
    if {wanted.kind, offered.kind} & {wanted.VAR_POSITIONAL, wanted.VAR_KEYWORD}:
        return "must be a single argument in both methods. Use a list"
    if offered.annotation is offered.empty:
        return "needs the same annotation in the effect"
    if without_none(wanted.annotation) != without_none(offered.annotation):
        return f"must have the type {inspect.formatannotation(offered.annotation)}"
    can_get_none = wanted.default is None and (is_last or wanted.kind is wanted.KEYWORD_ONLY)
    if _may_be_none(offered) and not can_get_none:
        return "may get None, so make it keyword-only, with the default None"
    return ""


def warn_of_unsendable_none(write: Callable[..., Any], where: str) -> None:
    """A command has no null argument. So None is sent by leaving the argument out."""
    for each in _typed_parameters(write):
        if _may_be_none(each) and each.default is not None and each.kind is not each.VAR_POSITIONAL:
            text = "%s: raftkv.then cannot pass None for %r. Make it keyword-only, with the default None"
            _log.warning(text, where, each.name)


def _may_be_none(parameter: inspect.Parameter) -> bool:
    return parameter.default is None or without_none(parameter.annotation) != parameter.annotation


def _typed_parameters(method: Callable[..., Any], names: Container[str] | None = None) -> list[inspect.Parameter]:
    """Return those after `self`, with evaluated annotations. `names`: only these. Raises NameError."""
    _, *parameters = bare_signature(method).parameters.values()
    parameters = [each for each in parameters if names is None or each.name in names]
    kinds = annotations_of(method, (each.name for each in parameters))
    return [each.replace(annotation=without_metadata(kinds.get(each.name, each.empty))) for each in parameters]
