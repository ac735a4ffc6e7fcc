"""What happens to the state of a `Machine` at the entry that records its schema."""

from __future__ import annotations

import copy

from raftkv.machine.declared.machine import Machine, executor_of
from raftkv.machine.declared.snapshots import restored
from raftkv.machine.schemas.schema import CodeSchema


def apply_schema(machine: Machine, recorded: CodeSchema | None) -> None:
    """Raises SchemaChanged."""
    executor = executor_of(machine)
    form, declaration = executor.stored_form, executor.declaration
    before = copy.copy(form)
    form.follow(recorded)
    for name, change in form.retyped.items():
        if executor.maps(machine)[name]:
            raise change
    if form.recorded_defaults <= before.recorded_defaults:
        return
    # So far, a new field has had this member's default. The recorded one is that of the leader, or of earlier code.
    if before.has_record:
        executor.stored_form = before  # leaves out the new fields that were never assigned
        slices = list(Machine.snapshot(machine))
        executor.stored_form = form
        Machine.restore(machine, iter(slices))
    elif not machine.time_ms:  # a new cluster
        for name, value in form.loaded_plain({}).items():
            if getattr(machine, name) is declaration.first_values[name]:
                object.__setattr__(machine, name, restored(machine, name, value, declaration.fields[name]))
