"""Reads the annotations of users' classes and functions.

Python evaluates all annotations of a class or function together, so one name that only type checkers know would make
the others unreadable. Here, each one is evaluated alone, from its text, and only if it is asked for. Quotes make no
difference, and an alias means its value.
"""

import annotationlib
import builtins
import functools
import inspect
import re
import sys
import typing
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from types import FunctionType, GenericAlias, SimpleNamespace
from typing import Annotated, Any, ClassVar, Final, Literal, TypeAliasType, TypeVar

_FIRST_NAME: Final = re.compile(r"[\w.]+(?=\[|$)")


def annotations_of(owner: Any, names: Iterable[str] | None = None, *, as_written: bool = False) -> dict[str, Any]:
    """Return the types that a function, or a class and its bases, give to these names. Raises NameError.

    names: None for all. A name without an annotation is left out.
    as_written: keep aliases and `Annotated`. Otherwise only an `Annotated` inside of an alias stays.
    """
    if names is None and isinstance(owner, type):  # a stored class, which msgspec reads in this way
        kinds = typing.get_type_hints(owner, include_extras=as_written)
    else:
        scopes = _scopes_of(owner)
        wanted = scopes if names is None else [name for name in names if name in scopes]
        kinds = {name: scopes[name].evaluated(name, as_written=as_written) for name in wanted}
    return kinds if as_written else {name: _without_aliases(kind) for name, kind in kinds.items()}


def annotation_if_defined(owner: Any, name: str, default: Any = Any) -> Any:
    """Return one type of `annotations_of`. `default`: there is none, or only type checkers can read it."""
    with suppress(NameError, TypeError, AttributeError, ImportError):
        return annotations_of(owner, [name]).get(name, default)
    return default


def annotation_texts(owner: Any) -> dict[str, str]:
    """Return name -> its annotation as text, for a function or a class without its bases."""
    return annotationlib.annotations_to_string(_Scope(owner).written)


def qualifiers_of(cls: type, names: Iterable[str]) -> dict[str, Any]:
    """Return `Final` or `ClassVar` for those of the names that have one. Raises NameError."""
    scopes = _scopes_of(cls)
    outermost = {name: scopes[name].outermost(name) for name in names if name in scopes}
    return {name: kind for name, kind in outermost.items() if kind is Final or kind is ClassVar}


def bare_signature(function: Any, *, follow_wrapped: bool = True) -> inspect.Signature:
    """Like `inspect.signature`, for a caller that needs no annotations."""
    if follow_wrapped:
        function = inspect.unwrap(function, stop=lambda each: hasattr(each, "__signature__") or inspect.ismethod(each))
    if type(function) is FunctionType and not hasattr(function, "__signature__"):
        function = _without_globals(function)
    return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)


# ---- aliases


def aliased(kind: Any) -> Any:
    """Return the value of a `type` alias, with its arguments filled in. None: this is no alias. Raises NameError."""
    alias = typing.get_origin(kind) or kind
    if not isinstance(alias, TypeAliasType):
        return None
    value = type(None) if alias.__value__ is None else alias.__value__
    return substituted(value, type_arguments(kind))


def is_generic_alias(kind: Any) -> bool:
    return isinstance(typing.get_origin(kind), TypeAliasType)


def is_recursive_alias(kind: Any) -> bool:
    alias = typing.get_origin(kind) or kind
    return isinstance(alias, TypeAliasType) and alias in _aliases_in(alias.__value__, set())


def _aliases_in(kind: Any, seen: set[TypeAliasType]) -> Iterator[TypeAliasType]:
    alias = typing.get_origin(kind) or kind
    if isinstance(alias, TypeAliasType) and alias not in seen:
        seen.add(alias)
        yield alias
        yield from _aliases_in(alias.__value__, seen)
    for argument in typing.get_args(kind):
        yield from _aliases_in(argument, seen)


def _without_aliases(kind: Any) -> Any:
    """A recursive alias has no finite value, and stays."""
    if (value := aliased(kind)) is not None:
        return kind if is_recursive_alias(kind) else _without_aliases(value)
    return _with_each_argument(kind, _without_aliases)


def without_metadata(kind: Any) -> Any:
    """Return a type without `Annotated`, at all levels."""
    if typing.get_origin(kind) is Annotated:
        return without_metadata(kind.__origin__)
    return _with_each_argument(kind, without_metadata)


def type_arguments(kind: Any) -> dict[TypeVar, Any]:
    """Return what the parameters of a generic class or alias stand for, such as {T: int} for `Box[int]`."""
    parameters = getattr(typing.get_origin(kind), "__parameters__", ())
    defaults = {each: each.__default__ for each in parameters if isinstance(each, TypeVar) and each.has_default()}
    return defaults | dict(zip(parameters, typing.get_args(kind), strict=False))


def substituted(kind: Any, arguments: Mapping[TypeVar, Any]) -> Any:
    if isinstance(kind, TypeVar):
        return type(None) if (argument := arguments.get(kind, kind)) is None else argument
    return _with_each_argument(kind, functools.partial(substituted, arguments=arguments)) if arguments else kind


def _with_each_argument(kind: Any, change: Callable[[Any], Any]) -> Any:
    origin = typing.get_origin(kind)
    before = () if origin in (None, Literal) else getattr(kind, "__args__", ())
    after = tuple(map(change, before))
    if all(new is old for new, old in zip(after, before, strict=True)):
        return kind
    if origin is typing.Union:
        return typing.Union[after]  # noqa: UP007
    return GenericAlias(origin, after) if isinstance(kind, GenericAlias) else kind.copy_with(after)


# ---- evaluation


def _scopes_of(owner: Any) -> dict[str, _Scope]:
    """Return where each name is annotated. A subclass overrides its bases."""
    owners = reversed(owner.__mro__) if isinstance(owner, type) else [owner]
    return {name: scope for scope in map(_Scope, owners) for name in scope.written}


class _Scope:
    """The annotations of one function or class body, and the names that they can use."""

    def __init__(self, owner: Any) -> None:
        self._owner = owner if getattr(owner, "__annotate__", None) else inspect.unwrap(owner)
        self._annotate: Any = getattr(self._owner, "__annotate__", None)
        texts = self._texts()
        self.written = {} if owner is None else texts or self._values()
        self._globals = self._annotate.__globals__ if texts and self._annotate else _globals_of(self._owner)

    def _texts(self) -> dict[str, Any] | None:
        """Return the annotations as source text.

        None: there is no code for them, or one has no text, such as an f-string. annotationlib first runs the code,
        which without its globals imports and calls nothing.
        """
        with suppress(Exception):
            return annotationlib.call_annotate_function(_without_globals(self._annotate), annotationlib.Format.STRING)
        return None

    def _values(self) -> dict[str, Any]:
        return annotationlib.get_annotations(self._owner, format=annotationlib.Format.FORWARDREF)

    def evaluated(self, name: str, *, as_written: bool = False) -> Any:
        written = self.written[name]
        if self._annotate and "(" in str(written):  # the text of an argument, such as a lambda, may be incomplete
            written = self._values()[name]
        kind = self._evaluate(written, as_written=as_written)
        if typing.get_origin(written) is Annotated and "ForwardRef(" in repr(written.__metadata__):
            raise NameError(f"the annotation of {name!r} uses a name that is not defined")
        return kind

    def outermost(self, name: str) -> Any:
        """Return `ClassVar` for `ClassVar[Client]`, even if `Client` is not defined."""
        first = isinstance(written := self.written[name], str) and _FIRST_NAME.match(written)
        kind = self._evaluate(first[0]) if first and not first[0].endswith("Annotated") else self.evaluated(name)
        return typing.get_origin(kind) or kind

    def _evaluate(self, written: Any, *, as_written: bool = False) -> Any:
        holder = SimpleNamespace(__annotations__={"": written})
        return typing.get_type_hints(holder, *self._namespaces, include_extras=as_written)[""]

    @functools.cached_property
    def _namespaces(self) -> tuple[dict[str, Any], dict[str, Any]]:
        """A method or field hides no outer name, so a class may have a command `list`, or a field `date: date`."""
        owner, annotate, outer = self._owner, self._annotate, self._globals
        enclosing = {each.__name__: each for each in getattr(owner, "__type_params__", ())}
        if type(annotate) is FunctionType:
            for name, cell in zip(annotate.__code__.co_freevars, annotate.__closure__ or (), strict=True):
                with suppress(ValueError):  # the cell is empty
                    enclosing[name] = cell.cell_contents
        members = vars(owner) if isinstance(owner, type) else enclosing.get("__classdict__", {})
        hidden = {name for name in members if name.islower() and (name in outer or name in vars(builtins))}
        return outer, enclosing | {name: each for name, each in members.items() if name not in hidden}


def _globals_of(owner: Any) -> dict[str, Any]:
    module = sys.modules.get(getattr(owner, "__module__", ""), builtins)
    return getattr(inspect.unwrap(owner), "__globals__", vars(module))


def _without_globals(function: FunctionType) -> FunctionType:
    """Return a copy that has no annotations either."""
    return FunctionType(
        function.__code__, {}, None, function.__defaults__, function.__closure__, function.__kwdefaults__
    )
