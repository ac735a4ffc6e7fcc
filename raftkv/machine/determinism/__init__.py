"""Refuses user code that would make members differ, or lose data at a restart. No check runs inside a log entry, so
none can change an entry's result (docs/decisions/state-machines.md#determinism-checks).

mistakes.py       what is forbidden, and the messages
own_code.py       tells the user's modules from libraries
scan.py           finds mistakes in the source
load_check.py     which code is scanned, and which is refused when it is loaded
trial.py          executes a write of a `Machine`, watches it, and rolls it back
trap.py           finds the forbidden calls of a trial
outside_data.py   finds and undoes a trial's changes outside of fields

`replica/write_trials.py` chooses the commands that the leader tries.
"""
