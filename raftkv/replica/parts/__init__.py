"""The capabilities that a replica could do without, such as eviction, effects and load shedding.

Begin with `replica/part.py`, the interface, and `stalls.py`, a small example. `Replica` lists all parts.
"""
