"""The class decorators that declare a renamed or a removed field.

A renamed field keeps its first name in snapshots, values and digests. So a rename converts no data, and old and new
members can run side by side.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Any, Final

from raftkv.machine.declared.declaration_error import DeclarationError

_RENAMED: Final = "__raftkv_renamed__"
_REMOVED: Final = "__raftkv_removed__"


def renamed[Class: type](name: str, /, *, to: str) -> Callable[[Class], Class]:
    """Declare that a field of this machine or stored class has a new name. On a machine, it may also be an option
    or a durable effect. The data keeps the old name, so keep the declaration."""
    return _declaring(_RENAMED, name, to)


def removed[Class: type](name: str, /, *, migrated_in: int = 0) -> Callable[[Class], Class]:
    """Declare that a field of this machine or stored class is gone, and that its stored values may be dropped.
    On a machine, it may also be an option or a durable effect, whose pending calls are dropped.

    migrated_in: the version whose migration has moved the values elsewhere. Older data is refused.
    """
    return _declaring(_REMOVED, name, migrated_in)


def _declaring[Class: type](attribute: str, name: str, value: object) -> Callable[[Class], Class]:
    if not isinstance(name, str):
        raise DeclarationError(f"give the name of the field as a string, not {name!r}")

    def decorate(cls: Class) -> Class:
        if not isinstance(cls, type):
            raise DeclarationError(f"declare the change of {name!r} above the class, not above {cls!r}")
        if name in _declared(cls, _RENAMED) or name in _declared(cls, _REMOVED):
            raise DeclarationError(f"{cls.__name__}: {name!r} is already declared as renamed or removed")
        setattr(cls, attribute, (*vars(cls).get(attribute, ()), (name, value)))
        return cls

    return decorate


def _declared(cls: type, attribute: str) -> dict[str, Any]:
    return dict(pair for base in cls.__mro__ for pair in vars(base).get(attribute, ()))


def copy_declarations(source: type, target: type) -> None:
    for attribute in (_RENAMED, _REMOVED):
        setattr(target, attribute, tuple(_declared(source, attribute).items()))


def stored_name(cls: type, name: str) -> str:
    """Return the name before all declared renames."""
    earlier = {new: old for old, new in _declared(cls, _RENAMED).items()}
    while name in earlier:
        name = earlier.pop(name)
    return name


def removed_names(cls: type) -> Mapping[str, int]:
    """Return stored name -> `migrated_in`."""
    return {stored_name(cls, name): version for name, version in _declared(cls, _REMOVED).items()}


def check_declarations(cls: type, names: Collection[str]) -> None:
    """Check the names that a class declares as renamed or removed against its present names.

    `names`: all that the class has. Raises DeclarationError.
    """
    renames = _declared(cls, _RENAMED)
    gone = [*renames, *_declared(cls, _REMOVED)]
    for name in gone:
        if name in names:
            raise DeclarationError(f"{cls.__name__} declares {name!r} as renamed or removed, so it cannot use the name")
    for old, new in renames.items():
        if new not in names and new not in gone:
            raise DeclarationError(f"{cls.__name__} declares that {old!r} is renamed to {new!r}, which it lacks")
        if list(renames.values()).count(new) > 1:
            raise DeclarationError(f"{cls.__name__} renames two fields to {new!r}")


def how_to_keep(cls: type, name: str) -> str:
    """Return advice on how to keep a field whose name is that of a constant."""
    field = name.lower() if name != name.lower() else f"{name}_value"
    return f'call the field {field}, and put @raftkv.renamed("{name}", to="{field}") above the class {cls.__name__}'


def how_to_declare(cls: type, name: str, added: Collection[str] = ()) -> str:
    new_name = next(iter(added)) if len(added) == 1 else "NEW_NAME"
    return (
        f'put @raftkv.renamed("{name}", to="{new_name}") above the class {cls.__name__}, or, to drop it,'
        f' @raftkv.removed("{name}")'
    )
