"""`raftkv.Machine`: a class with decorated methods and annotated fields becomes a state machine.

Begin with `machine.py`.

    declaration.py     reads the class body: `decorators.py`, `fields.py`, `signatures.py`
    annotations.py     evaluates the annotations that they need
    executor.py        executes commands, and undoes a write that fails
    state.py           fields and Maps. `values.py` says what they may hold
    snapshots.py       saves and restores them
    effects.py         `@effect`. `timers.py`, `blocking.py` and `migrations.py` have the other kinds of methods
    typed_calls.py     calls a method from a client, with its types
"""
