"""The Redis commands that belong to no single data type. The others are in `redis/types/`.

Begin with `keys.py`. All handlers read their arguments with `arguments.py`, and estimate their work with `costs.py`.
"""
