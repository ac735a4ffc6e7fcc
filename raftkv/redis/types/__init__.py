"""The data types, one in each folder. Begin with `data_type.py`, and then `set/`, a small example.

In a folder, `value.py` has the type, `commands.py` its commands, and `rdb.py` its form in Redis's files. `record.py`
joins them in a `DataType`.
"""
