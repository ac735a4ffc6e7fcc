"""Recovery when a group has lost data: all of it, or the end of its log (`raftkv recover`).

entries.py     the log entries, and their order
apply.py       executes them
reconcile.py   makes a group's keys match a slot map that its own moves have not produced
watcher.py     the leader proposes the entries that need no operator
fence.py       a member refuses all keys, because its group no longer belongs to the cluster
"""
