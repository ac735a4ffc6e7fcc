"""A *low-level* machine is a user's own `StateMachine`. raftkv sees its state only through its callbacks."""

from __future__ import annotations

from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.interface import StateMachine
from raftkv.machine.lineage import Lineage
from raftkv.machine.user_code import is_custom


def is_low_level(machine: StateMachine) -> bool:
    """Whether the user has written the callbacks, instead of building on `Machine` or the Redis machine."""
    return is_custom(machine) and declared_machine(machine) is None and not Lineage(machine).has_base
