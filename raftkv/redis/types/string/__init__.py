"""Strings, bitmaps and HyperLogLogs. Begin with `value.py` and `commands.py`. `rope.py` holds a long string."""
