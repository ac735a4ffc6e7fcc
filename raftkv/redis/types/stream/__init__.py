"""Streams. Begin with `value.py`, whose entries are in `node.py`, and `commands.py`, which adds them.

`reading.py` and `deleting.py` have further commands. `groups.py` has the consumer groups, and `delivery.py` and
`group_commands.py` have their commands.
"""
