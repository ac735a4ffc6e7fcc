"""The schema of a `Machine` class, and the form in which its snapshots, digests and durable effects hold its data."""

from __future__ import annotations

import inspect
import typing
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from typing import Any

from msgspec.inspect import AnyType, ListType, TupleType, Type, type_info
from msgspec.inspect import Field as FieldInfo

from raftkv.errors import SchemaChanged
from raftkv.machine.construction import signature_of
from raftkv.machine.declared.decorators import EffectMark, marked_methods
from raftkv.machine.declared.returned_values import ReplyTypes
from raftkv.machine.declared.signatures import DeclarationError
from raftkv.machine.declared.state import Item
from raftkv.machine.schemas.codec import Codec
from raftkv.machine.schemas.comparison import Comparison, undeclared, warn_unrecorded
from raftkv.machine.schemas.declarations import check_declarations, removed_names, stored_name
from raftkv.machine.schemas.layouts import ClassLayout, classes_in, parts_of
from raftkv.machine.schemas.schema import CodeSchema, FieldShape
from raftkv.machine.schemas.shapes import class_shape, shape_of


class UnreadableState(SchemaChanged, DeclarationError):
    """A snapshot does not fit the class. Programs for earlier releases catch it as a DeclarationError."""


class StoredForm:
    def __init__(self, cls: Any, fields: Mapping[str, Any], first_values: Mapping[str, Any]) -> None:
        """The last two are from `declared_fields`. Raises DeclarationError."""
        effects = {
            name: method
            for name, (mark, method) in marked_methods(cls).items()
            if isinstance(mark, EffectMark) and mark.durable
        }
        check_declarations(cls, [*fields, *effects, *signature_of(cls).parameters])
        self._cls = cls
        self.names = {name: stored_name(cls, name) for name in (*fields, *effects)}
        self.attributes = {stored: name for name, stored in self.names.items()}
        self._has_renames = any(name != stored for name, stored in self.names.items())
        self.removed = removed_names(cls)
        self._effects = sorted(self.names[name] for name in effects)
        self._plain = ClassLayout(cls, {})
        self._types: dict[str, Type] = {}
        """Those of Maps and of the arguments of effects."""

        for name, kind in fields.items():
            if name in first_values:
                field = FieldInfo(name, name, type_info(kind), required=False, default=first_values[name])
                self._plain.fields[self.names[name]] = field
            else:
                self._types[self.names[name]] = type_info(dict[typing.get_args(kind)])  # type: ignore[misc]
        for name, method in effects.items():
            self._types |= {_argument(self.names[name], at): info for at, info in _class_arguments(method)}
        self.reply_types = ReplyTypes.ALL
        self.follow(None)

    def schema(self, version: int) -> CodeSchema:
        types = tuple(FieldShape(name, shape_of(info)) for name, info in sorted(self._types.items()))
        return CodeSchema("", version, class_shape(self._plain), types, effects=tuple(self._effects))

    def follow(self, recorded: CodeSchema | None) -> None:
        """Encode by this schema from now on. Raises SchemaChanged.

        A missing Map is left to `Machine.restore`, which sees whether it is empty."""
        comparison = Comparison(recorded.version if recorded else 0)
        if recorded is not None and recorded.state is not None:
            comparison.check_class(recorded.state, self._plain)
            comparison.check_names(self._cls, "durable effect", recorded.effects, self._effects)
            for each in recorded.types:
                if each.name in self._types:
                    comparison.check(each.shape, self._types[each.name], f"{self._cls.__name__}.{each.name}")
                elif each.name in self.removed:
                    comparison.check_names(self._cls, "Map", [each.name], ())
        types = [*self._types.values(), *(each.type for each in self._plain.fields.values())]
        self.codec = Codec(types, comparison.changed)
        self._recorded = recorded
        self.codec.on_dropped = cache(_warn_of_dropped) if recorded is None else _refuse_dropped

    @property
    def has_record(self) -> bool:
        return self._recorded is not None

    def is_recorded(self, map_name: str) -> bool:
        return self._recorded is None or any(each.name == map_name for each in self._recorded.types)

    def stored_plain(self, machine: object) -> dict[str, Any]:
        return self.codec.stored_fields(machine, self._plain)

    def stored_changes(self, changes: dict[Item, Any]) -> object:
        """Return `UndoLog.net_changes` in stored form, sorted by field and key."""
        if self._has_renames:
            changes = {(self.names[field], *key): value for (field, *key), value in changes.items()}
        ordered = [*changes.items()]
        ordered.sort()
        return self.codec.stored(ordered) if self.codec.converts_writes else ordered

    def loaded_plain(self, stored: dict[str, Any]) -> dict[str, Any]:
        """Return attribute -> its data."""
        loaded: dict[str, Any] = self.codec.loaded_fields(stored, self._plain)
        return loaded

    def loaded_items(self, name: str, items: list[Any]) -> Any:
        """`name`: the stored name of a Map."""
        info = ListType(TupleType(parts_of(self._types[name])))
        self.codec.loaded(items[:1], info)  # a sample for `on_dropped`
        return self.codec.loaded(items, info) if self.codec.converts_reads else items

    def loaded_arguments(self, effect: str, arguments: tuple[Any, ...]) -> tuple[Any, ...]:
        if not self.codec.converts_reads:
            return arguments
        types = (self._types.get(_argument(effect, at), AnyType()) for at in range(len(arguments)))
        return tuple(map(self.codec.loaded, arguments, types))


def _warn_of_dropped(cls: type, name: str) -> None:
    warn_unrecorded(undeclared(cls, "field", name))


def _refuse_dropped(cls: type, name: str) -> None:
    """A snapshot has a field that is not recorded yet only if it was assigned."""
    raise undeclared(cls, "field", name)


def _argument(effect: str, position: int) -> str:
    return f"{effect}, argument {position + 1}"


def _class_arguments(method: Callable[..., Any]) -> Iterator[tuple[int, Type]]:
    """Yield the position and type of each parameter whose annotation has a class with fields."""
    for position, name in enumerate(list(inspect.signature(method).parameters)[1:]):
        with suppress(NameError, TypeError):  # an annotation that only type checkers can read
            info = type_info(typing.get_type_hints(method).get(name, Any))
            if any(classes_in(info)):
                yield position, info
