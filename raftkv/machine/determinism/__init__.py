"""Refuses user code that would make members differ, or lose data at a restart. No check runs while an entry is
applied, so none can change an entry's result (docs/decisions/state-machines.md#determinism-checks).

mistakes.py         what is forbidden, and the messages
own_code.py         tells the user's modules from libraries
scan.py             finds mistakes in the source
imports.py          resolves lazy imports first, and gives set literals one order
set_order.py        where the order of a set matters
load_check.py       which code is scanned, and which is refused when it is loaded
watched_writes.py   the writes of a `Machine`, with their findings and samples
data_guard.py       refuses a write that changes data outside of fields
outside_data.py     finds and undoes such changes
decoding_guard.py   refuses a value whose `__post_init__` is not deterministic

Only data format 12 needs `trial.py`, `trap.py` and `replica/write_trials.py`.
"""
