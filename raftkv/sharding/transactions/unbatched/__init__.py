"""The protocol of release 0.4.0: the client's member runs a two-phase commit for each transaction.

It serves until `GroupTable.cluster_version` switches to rounds, and old logs replay with it. After the switch, only
reads use it, when a group or the sequencer does not answer. Both protocols share locks, commit records and the fence,
so their transactions may overlap.

Only `entries.py`, `apply.py` and `batches.py` of the parent package import this one. All other code uses `AnyPrepare`
and `AnyDecision`.
"""
