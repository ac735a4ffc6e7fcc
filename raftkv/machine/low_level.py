"""A *low-level* machine is a user's own `StateMachine`. raftkv sees its state only through its callbacks."""

import hashlib
from typing import NamedTuple

from raftkv.errors import MemberFailed
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.interface import StateMachine
from raftkv.machine.lineage import Lineage
from raftkv.machine.user_code import is_custom, user_code_of


class Fingerprint(NamedTuple):
    """A `state_hash`, and a hash of the code that has computed it. Other code may hash the same state differently."""

    code: str
    state: str


def is_low_level(machine: StateMachine) -> bool:
    """Whether the user has written the callbacks, instead of building on `Machine` or the Redis machine."""
    return is_custom(machine) and declared_machine(machine) is None and not Lineage(machine).has_base


def has_incremental_snapshots(machine: StateMachine) -> bool:
    """Whether writes may continue between the slices of a snapshot."""
    return machine.has_incremental_snapshots or not is_low_level(machine)


def fingerprint_of(machine: StateMachine, options: str = "") -> Fingerprint | None:
    """Return None unless the machine is low-level, and has a working `state_hash`. `options` count as code."""
    if not is_low_level(machine):
        return None
    try:
        return Fingerprint(_code_hash(machine) + options, hashlib.sha256(machine.state_hash()).hexdigest())
    except Exception:  # the consistency check reports it
        return None


def check_restored(machine: StateMachine, expected: Fingerprint) -> None:
    """Raise MemberFailed if the code that has taken a snapshot has restored another state from it."""
    if expected.code == _code_hash(machine) and fingerprint_of(machine) != expected:
        raise MemberFailed(
            f"after restore(), the machine {machine.name!r} has another state_hash() than when it took the snapshot."
            " The snapshot is unchanged. What to do: let restore() replace the whole state in self, let snapshot()"
            " yield all of it, and let state_hash() depend on nothing else"
        )


def _code_hash(machine: StateMachine) -> str:
    code = user_code_of(machine)
    return "" if code is None else code.full_hash
