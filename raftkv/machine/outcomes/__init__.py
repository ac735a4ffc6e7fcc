"""The outcomes of a `Machine`'s writes. From data format 13 on, the leader executes a write before it enters the log,
and every member stores its changes (docs/decisions/state-machines.md#outcomes).

group.py      what an outcome consists of
draft.py      executes writes, collects their outcome, and rolls them back
changes.py    encodes changes in the recorded schema, decodes them, and stores them

`replica/outcomes/` puts outcomes into the log, and adds sessions and the results of effects.
"""
