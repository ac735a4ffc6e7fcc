"""The keyspace of the Redis machine, and what all data types share.

Begin with `database.py`, which handlers use, and `values.py`, the base classes of values. `versions.py` lists the
versions of the machine, and `limits.py` bounds the work of commands.
"""
