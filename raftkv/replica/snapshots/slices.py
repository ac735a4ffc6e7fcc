"""What a snapshot consists of: the slices of the system machine, and then those of the machine."""

import itertools
from collections.abc import Iterable, Iterator
from typing import Final

from raftkv.errors import StorageCorrupt
from raftkv.machine.interface import StateMachine
from raftkv.machine.low_level import check_restored
from raftkv.machine.return_values import call_for_change
from raftkv.replica.system.machine import SystemMachine

SYSTEM_MACHINE: Final = 1
MACHINE: Final = 2

Slices = Iterator[tuple[int, bytes]]


def all_slices(system_machine: Iterator[bytes], machine: Iterator[bytes]) -> Slices:
    """Both states as of now, in slices. The first slices are made at once, so that everything is of the same moment."""
    parts = [(SYSTEM_MACHINE, system_machine, next(system_machine, None)), (MACHINE, machine, next(machine, None))]

    def rest() -> Slices:
        try:
            for kind, slices, first in parts:
                if first is not None:
                    yield kind, first
                    for data in slices:
                        yield kind, data
        finally:
            for _, slices, _ in parts:
                close = getattr(slices, "close", None)
                if close is not None:
                    close()

    return rest()


def restore(index: int, slices: Slices, system_machine: SystemMachine, machine: StateMachine) -> None:
    """Replace the state of both machines by that of the snapshot at entry `index`. Raises StorageCorrupt and
    MemberFailed; the states are then unusable."""
    parts = itertools.groupby(slices, key=lambda part: part[0])
    kind, own = next(parts, (0, iter(())))
    if kind != SYSTEM_MACHINE:
        raise StorageCorrupt(f"the snapshot at entry {index} holds no state of the system machine")
    fingerprint = system_machine.restore(_data(own))
    kind, own = next(parts, (MACHINE, iter(())))  # a machine with an empty state may have yielded no slice
    if kind != MACHINE:
        raise StorageCorrupt(f"the snapshot at entry {index} holds no state of the machine")
    call_for_change(machine, "restore", _data(own))
    if next(parts, None) is not None:
        raise StorageCorrupt(f"the snapshot at entry {index} holds more than this version knows")
    if fingerprint is not None:
        check_restored(machine, fingerprint)


def _data(parts: Iterable[tuple[int, bytes]]) -> Iterator[bytes]:
    return (data for _, data in parts)
