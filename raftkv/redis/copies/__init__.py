"""Executes a command whose keys are in several groups on copies of these keys, with its ordinary handler.

needs.py     which part of each key a command needs. Pops and moves need only a few elements
copying.py   a group makes the copies
scratch.py   one member executes the command on them, and notes what it has changed
effects.py   each group applies the changes of its keys

`sharding/transactions/` locks the keys meanwhile.
"""
