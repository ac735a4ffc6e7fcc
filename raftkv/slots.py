"""A metaclass for objects with many attributes.

CPython stores at most 29 attributes in an ordinary object. With more, it looks them up in a dict, and reading an
attribute or calling a method takes several times as long. Slots have no such limit.
"""

from typing import Any


class AutoSlots(type):
    """Gives a class and its subclasses a slot for each attribute that their methods assign to `self`. Instances still
    accept other attributes."""

    def __new__(cls, name: str, bases: tuple[type, ...], namespace: dict[str, Any]) -> AutoSlots:
        # A slot would hide a property or a default of the same name.
        taken = {*namespace, *(each for base in bases for each in dir(base))}
        wanted = (*namespace.get("__static_attributes__", ()), "__dict__", "__weakref__")
        slots = [each for each in wanted if each not in taken]
        return super().__new__(cls, name, bases, namespace | {"__slots__": slots})
