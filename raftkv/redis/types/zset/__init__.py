"""Sorted sets and geospatial indexes. Begin with `value.py`, then `commands.py`, `ranges.py` and `geo.py`."""
